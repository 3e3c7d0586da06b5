//! Derives the job of a one-off command from the plan for its service.

use control_base::stacks::UNAPPROVED_LABEL;
use types::backup::label as backup;
use types::claim::{COPIES_LABEL, Copies, EXCLUSIVE_LABEL, PIN_LABEL};
use types::container::{Healthcheck, Mount, MountKind};
use types::naming::STACK_LABEL;
use types::one_off::{self, ORIGIN_LABEL, OneOff};
use types::task::{RestartCondition, RestartPolicy};
use types::{ServiceMode, ServiceOptions, ServiceSpec, image_volume, shared_network};
use wire::api::{self, TaskState};
use wire::swarm::v1::volume_location::Status;

use crate::identity::without_identity;
use crate::planner::Draft;
use crate::spec::container;
use crate::{Cluster, Detail, Error, Result, Volumes, specs};

/// How the job of a one-off command differs from the service in the plan.
#[derive(Debug, Clone)]
pub struct OneOffOptions {
    /// The name of the job.
    pub name: String,
    /// When the job starts and when it is removed.
    pub kind: OneOff,
    /// Whether the command has a terminal.
    pub tty: bool,
    /// Whether the command has standard input.
    pub takes_input: bool,
    /// Whether the task waits for the dependencies of the service.
    pub waits_for_dependencies: bool,
    /// Whether the task has the network aliases of the service.
    pub keeps_aliases: bool,
    /// A further network alias.
    pub alias: Option<String>,
}

/// Returns the job that runs the only service of a draft once. Fails if a volume allows no second
/// writer.
pub(crate) fn job(
    draft: &Draft<'_>,
    options: &OneOffOptions,
    cluster: &dyn Cluster,
) -> Result<api::ServiceSpec> {
    let Some(service) = draft.stack.services.first() else {
        return Err(Error::Refused("the files have no service to run".to_owned()));
    };
    let deployed = draft.existing.services.get(&service.name);

    let service_spec = control::service::spec(Some(specs::complete(draft, service, deployed)?))
        .map_err(|error| Error::Refused(error.to_string()))?;
    let mut job = to_job(without_identity(service_spec), options);
    refuse_second_writer(draft, &job, cluster)?;

    let tasks = deployed.map(|deployed| cluster.tasks(deployed, Detail::Summary)).transpose()?;
    follow_data(&mut job, &draft.existing.volumes, &tasks.unwrap_or_default());
    Ok((&job).into())
}

/// Turns the spec of a service into that of a job that runs once, gets no requests, and owns
/// neither the data nor the backups of the service's replicas.
fn to_job(mut spec: ServiceSpec, options: &OneOffOptions) -> ServiceSpec {
    let origin = std::mem::replace(&mut spec.annotations.name, options.name.clone());

    // Labels make other tools, such as proxies, treat the job as the service.
    spec.annotations.labels.retain(|key, _| key == STACK_LABEL || key == UNAPPROVED_LABEL);
    spec.annotations.labels.insert(ORIGIN_LABEL.to_owned(), origin);

    spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    spec.update = None;
    spec.rollback = None;
    spec.task.restart =
        Some(RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() });

    let ServiceOptions { mut affinities, mut depends_on, snapshot, requires_snapshot, .. } =
        std::mem::take(&mut spec.options);
    // A service that keeps its own replicas apart would leave the job no node.
    let is_positive =
        |text: &String| constraint::affinity::parse(text).is_ok_and(|a| a.is_positive());
    affinities.retain(is_positive);
    if !options.waits_for_dependencies {
        depends_on.clear();
    }
    spec.options = ServiceOptions {
        affinities,
        depends_on,
        snapshot,
        requires_snapshot,
        ..ServiceOptions::default()
    };

    for network in spec.task.networks.iter_mut() {
        network.clear_static_addresses();
        if network.aliases.is_empty() {
            continue;
        }
        if !options.keeps_aliases {
            network.aliases.clear();
        }
        network.aliases.extend(options.alias.clone());
    }

    let is_owner = shared_network::is_owner(&spec);
    if let Some(container) = spec.task.container_mut() {
        container.tty = options.tty;
        container.open_stdin = options.takes_input;
        container.healthcheck =
            Some(Healthcheck { test: vec!["NONE".to_owned()], ..Healthcheck::default() });

        container.labels.remove(image_volume::LABEL);
        if is_owner {
            container.labels.remove(shared_network::LABEL);
        }
        container.labels.insert(one_off::LABEL.to_owned(), options.kind.as_str().to_owned());
        container.mounts.iter_mut().for_each(detach_from_replicas);
    }
    spec
}

/// Removes the backup settings of a mount. As under Docker Compose, an anonymous volume starts
/// empty, and is deleted with the container.
fn detach_from_replicas(mount: &mut Mount) {
    // `compose up` gives an anonymous volume a name with a template for the slot.
    let is_anonymous = mount.kind == MountKind::Volume && mount.source.contains("{{");
    if is_anonymous {
        mount.source.clear();
    }
    if let Some(volume) = &mut mount.volume {
        let labels = &mut volume.labels;
        labels.retain(|key, _| !is_anonymous && !backup::ALL.contains(&key.as_str()));
    }
}

fn mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.task
        .container()
        .into_iter()
        .flat_map(|container| &container.mounts)
        .filter(|mount| !mount.source.is_empty())
}

/// Refuses a job that would wait for ever for a running writer of an exclusive volume.
fn refuse_second_writer(draft: &Draft<'_>, job: &ServiceSpec, cluster: &dyn Cluster) -> Result<()> {
    let is_exclusive = |m: &&Mount| !m.readonly && m.volume_flag(EXCLUSIVE_LABEL) == Some(true);
    for Mount { source, .. } in mounts(job).filter(is_exclusive) {
        let known = draft.existing.volumes.0.iter().filter(|volume| volume.name == *source);
        let users = known.flat_map(|volume| &volume.services);

        for name in users.filter(|name| draft.removed().all(|removed| removed != *name)) {
            let Some(user) = cluster.service(name)? else {
                continue;
            };

            let mut user_mounts = user.spec.iter().filter_map(container).flat_map(|c| &c.mounts);
            let writes = user_mounts.any(|mount| mount.source == *source && !mount.readonly);
            if writes && cluster.tasks(&user, Detail::Summary)?.iter().any(is_wanted) {
                return Err(Error::Refused(format!(
                    "volume {source} is exclusive, and service {name} writes to it\nhint: stop \
                     that service first, run the command in it with exec, or mount the volume \
                     read-only with --volume NAME:PATH:ro"
                )));
            }
        }
    }
    Ok(())
}

/// Whether a task is meant to run and has not ended.
fn is_wanted(task: &api::Task) -> bool {
    let state = task.status.as_ref().map(api::TaskStatus::state);
    task.desired_state() <= TaskState::Complete && state <= Some(TaskState::Running)
}

/// Returns the newest placed task of the lowest slot, preferring tasks that are meant to run.
fn first_replica(tasks: &[api::Task]) -> Option<&api::Task> {
    tasks.iter().filter(|task| !task.node_id.is_empty()).min_by_key(|task| {
        let created = task.meta.as_ref().and_then(|meta| meta.created_at);
        let age = std::cmp::Reverse(created.map(|time| (time.seconds, time.nanos)));
        (!is_wanted(task), task.slot, age)
    })
}

/// Constrains a job to the node on which the first replica of its service has its data.
///
/// Claims alone do not suffice: a volume or host path may have none, or one that a task only
/// prefers. The job then must neither move that claim nor turn it into a pin.
fn follow_data(job: &mut ServiceSpec, volumes: &Volumes, tasks: &[api::Task]) {
    // A login that the user may not read cannot be copied, but the service's node has the image.
    let needs_same_node =
        mounts(job).next().is_some() || control_base::registry_login::is_hidden(job);
    if !needs_same_node {
        return;
    }

    // A pinned copy decides before a preferred one, and both before the node of a task.
    let first_copy = |mount: &Mount| {
        volumes.copies(&mount.source).into_iter().find(|copy| copy.slots.contains(&1))
    };
    let claimed_node = mounts(job)
        .filter_map(first_copy)
        .min_by_key(|copy| copy.status() != Status::Pinned)
        .map(|copy| &copy.node_id);
    let Some(node) = claimed_node.or(first_replica(tasks).map(|task| &task.node_id)) else {
        return;
    };
    // The job follows the primary anyway, and a constraint would prevent a failover.
    if !mounts(job).any(|mount| volumes.is_replicated(&mount.source)) {
        let placement = job.task.placement.get_or_insert_default();
        placement.constraints.push(format!("node.id=={node}"));
    }

    for mount in job.task.container_mut().into_iter().flat_map(|c| &mut c.mounts) {
        let mut copies = volumes.copies(&mount.source).into_iter();
        let is_unpinned_there = copies.any(|copy| {
            copy.node_id == *node && matches!(copy.status(), Status::Preferred | Status::Unclaimed)
        });
        let is_plain = mount.kind == MountKind::Volume && mount.host_path().is_none();

        if is_unpinned_there && is_plain && mount.copies() != Some(Copies::One) {
            let labels = &mut mount.volume.get_or_insert_default().labels;
            labels.remove(COPIES_LABEL);
            labels.insert(PIN_LABEL.to_owned(), false.to_string());
        }
    }
}

#[cfg(test)]
mod tests;
