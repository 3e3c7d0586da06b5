//! What a rollback does with an upgrade: another image that has started on a service's own data.
//!
//! The earlier image may not be able to read what the new one has written, so the service keeps its
//! container. A built image that has changed no existing file returns like any other.

use cluster_state::State;
use control::service::conversion::{may_be_half_converted, runs_steadily, tasks_on_image};
use control_base::lookup::service_named;
use types::release::{Member, MemberState, Release};
use types::{Service, ServiceSpec, TaskState};
use volume_claims::applications::has_kept_files;
use volume_claims::upgrades::{changes_image_on_data, is_upgrade, writes, written_places};

use super::image_of;

/// The start of the labels from which the leader derives routes.
const TRAEFIK_PREFIX: &str = "traefik.";

/// How far the upgrade of a member has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Upgrade {
    /// There is none, no task has run, or the new image has done nothing that cannot be undone.
    None,
    /// The new image may be converting the data now.
    Starting,
    /// The new image has run on the data, or has left it partly converted.
    Happened,
}

impl Upgrade {
    /// `has_converged` says whether the service has converged at some time during the release.
    pub(super) fn of(
        state: &State,
        release: &Release,
        member: &Member,
        service: &Service,
        has_converged: bool,
    ) -> Self {
        let changes_image = match &member.before {
            Some(before) => changes_image_on_data(state, before, &service.spec),
            None => is_upgrade(state, release, member),
        };
        if !changes_image || has_kept_files(state, service, image_of(&service.spec)) {
            return Self::None;
        }
        if member.state != MemberState::Deploying && may_be_half_converted(state, service) {
            return Self::Happened;
        }

        let has_worked =
            (has_converged && has_run(state, service)) || runs_steadily(state, service);
        if has_worked {
            let is_undone = shares_data_with_failed_twin(state, release, service);
            return if is_undone { Self::None } else { Self::Happened };
        }

        let may_have_started = tasks_on_image(state, service)
            .any(|task| task.node_id.is_some() && task.desired_state >= TaskState::Running);
        if member.state == MemberState::Deploying && may_have_started {
            Self::Starting
        } else {
            Self::None
        }
    }
}

/// Whether a task with the current image has run. Convergence does not prove that: a scheduled job,
/// or a service without replicas, converges without running anything.
fn has_run(state: &State, service: &Service) -> bool {
    let is_job = service.spec.mode.is_job();
    tasks_on_image(state, service).any(|task| {
        task.status.state >= TaskState::Running && !(is_job && task.status.has_failed())
    })
}

/// Returns whether all data of a service is also written by failed services with the same image
/// that are rolled back. A web server and its worker return together.
fn shares_data_with_failed_twin(state: &State, release: &Release, service: &Service) -> bool {
    let spec = &service.spec;
    let is_undone = |other: &&Member| {
        other.name != spec.annotations.name
            && !other.error.is_empty()
            && !other.runs_once
            && other.state != MemberState::KeptForData
            && !service_named(state, &other.name).is_some_and(|twin| {
                image_of(&twin.spec) == image_of(spec) && may_be_half_converted(state, twin)
            })
    };
    let twins: Vec<_> = release
        .members
        .iter()
        .filter(is_undone)
        .filter_map(|other| other.spec.as_deref())
        .filter(|other| image_of(other) == image_of(spec))
        .collect();

    !volume_claims::has_image_volumes(state, spec)
        && written_places(spec).iter().all(|place| twins.iter().any(|twin| writes(twin, place)))
}

/// Returns the spec of an upgraded service with the ports, routes and networks through which the
/// old version of the application reaches it.
pub(super) fn reachable_as_before(upgraded: &ServiceSpec, before: &ServiceSpec) -> ServiceSpec {
    let mut spec = upgraded.clone();
    spec.endpoint.clone_from(&before.endpoint);
    restore_labels(
        types::port_set::LABEL_PREFIX,
        &mut spec.annotations.labels,
        &before.annotations.labels,
    );

    // Autoscaling and the rollback on errors count the requests of the routes.
    if spec.options.routes != before.options.routes {
        spec.options.routes.clone_from(&before.options.routes);
        spec.options.autoscale = before.options.autoscale;
        spec.options.error_margin = before.options.error_margin;
    }
    restore_labels(TRAEFIK_PREFIX, &mut spec.annotations.labels, &before.annotations.labels);
    if let (Some(container), Some(old)) = (spec.task.container_mut(), before.task.container()) {
        restore_labels(TRAEFIK_PREFIX, &mut container.labels, &old.labels);
    }

    // The new networks and aliases stay, because the new container may need them.
    for old in &before.task.networks {
        let Some(network) = spec.task.networks.iter_mut().find(|new| new.target == old.target)
        else {
            spec.task.networks.push(old.clone());
            continue;
        };
        for alias in &old.aliases {
            if !network.aliases.contains(alias) {
                network.aliases.push(alias.clone());
            }
        }
    }
    spec
}

fn restore_labels(prefix: &str, labels: &mut types::Labels, before: &types::Labels) {
    labels.retain(|key, _| !key.starts_with(prefix));
    labels.extend(before.clone().into_iter().filter(|(key, _)| key.starts_with(prefix)));
}

#[cfg(test)]
mod tests {
    use test_state::specs::{EditSpec, service};
    use types::network::NetworkAttachmentConfig;

    use super::*;

    fn attached(spec: ServiceSpec, network: &str, aliases: &[&str]) -> ServiceSpec {
        let attachment = NetworkAttachmentConfig {
            target: network.to_owned(),
            aliases: aliases.iter().map(|alias| (*alias).to_owned()).collect(),
            ..NetworkAttachmentConfig::default()
        };
        spec.with(|spec| spec.task.networks.push(attachment))
    }

    #[test]
    fn an_upgraded_service_gets_its_old_routes_back_and_answers_to_its_old_and_new_names() {
        let old = service("db").with_route("old.test:80").with_label("traefik.enable", "true");
        let old = attached(attached(old, "back", &["db", "mysql"]), "tools", &[]);
        let new = service("db").with_image("db:2").with_route("new.test:80");
        let new = attached(new.with_label("traefik.port", "81"), "back", &["db", "maria"]);

        let expected = service("db").with_image("db:2").with_route("old.test:80");
        let expected = expected.with_label("traefik.enable", "true");
        let expected =
            attached(attached(expected, "back", &["db", "maria", "mysql"]), "tools", &[]);
        assert_eq!(reachable_as_before(&new, &old), expected);
    }
}
