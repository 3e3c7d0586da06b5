//! Keeps the volumes that only a service's image declares (see [`types::image_volume`]).
//!
//! `compose up` adds a label that makes every node give such a volume a lasting name, also below
//! the feature level at which that is the default. If a service still runs with anonymous volumes,
//! they are found while planning, and adopted under their new names just before its tasks are
//! replaced. See `design/volumes.md`.

pub(crate) mod inspect;
pub(crate) mod spec;

use std::collections::{BTreeMap, BTreeSet};

use compose::Stack;
use types::image_volume::{self, LABEL};
use types::{ServiceMode, host_path};
use wire::api::ServiceSpec;
use wire::swarm::v1::LocalVolume;

use self::inspect::{AnonymousMount, Detail, InspectedTask, inspect_tasks, tasks_meant_to_run};
use self::spec::{SLOT, has_label, is_member, volume_at, wants_label};
use crate::existing::Existing;
use crate::spec::{container_mut, decode_declared, normalized};
use crate::{Cluster, Options, Result, Volumes, joining};

/// The anonymous volumes in the tasks of deployed services, by service.
pub(crate) type Unnamed = BTreeMap<String, Vec<UnnamedVolume>>;

/// An anonymous volume on a node, and the name that it gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnnamedVolume {
    /// The ID of its node.
    pub node_id: String,
    /// The name that the engine has generated.
    pub anonymous: String,
    /// The new name.
    pub name: String,
    /// Whether it gets a claim.
    pub is_pinned: bool,
    /// Whether the deploy fails if the volume cannot be renamed.
    pub must_be_kept: bool,
}

/// Whether the deploy cares for the image volumes of a service. Members of a set keep theirs in
/// either dialect.
fn are_managed(options: Options, spec: &ServiceSpec) -> bool {
    options.is_compose() || is_member(spec)
}

/// Whether the deploy gives the image volumes of a service lasting names.
pub(crate) fn are_kept(options: Options, spec: &ServiceSpec) -> bool {
    are_managed(options, spec) && wants_label(spec)
}

/// Lets each anonymous volume of the files continue with the data that the image's volume had at
/// that path, as it does under Docker Compose.
pub(crate) fn inherit(stack: &mut Stack, volumes: &Volumes) -> Result<()> {
    let names = || volumes.0.iter().map(|volume| volume.name.as_str());

    for compose::Service { name: service, spec, .. } in &mut stack.services {
        let service = service.as_str();
        for mount in &mut container_mut(spec)?.mounts {
            let Some(prefix) = mount.source.strip_suffix(SLOT) else {
                continue;
            };

            let has_image_volume = names()
                .filter_map(image_volume::parse)
                .any(|name| name.service == service && name.is_at(&mount.target));
            let has_own_volume = names().any(|name| name.starts_with(prefix));
            if has_image_volume && !has_own_volume {
                mount.source = image_volume::name(service, SLOT, &mount.target);
            }
        }
    }
    Ok(())
}

/// Finds the data that deployed tasks have in anonymous volumes, and that their successors keep.
pub(crate) fn find_unnamed(
    stack: &Stack,
    existing: &Existing,
    options: Options,
    cluster: &dyn Cluster,
) -> Result<Unnamed> {
    let mut unnamed = Unnamed::new();
    for compose::Service { name, spec: next, .. } in &stack.services {
        let (Some(before), Some(deployed)) = (existing.services.get(name), existing.spec(name))
        else {
            continue;
        };

        let must_be_kept = joining::must_keep_volumes(deployed, next);
        let has_opted_in_again = !wants_label(deployed) && wants_label(next);
        let may_have_some = must_be_kept || has_opted_in_again || !has_label(deployed);
        if !may_have_some || !are_managed(options, next) {
            continue;
        }

        // Specs make the list large. Only a join needs them, to pass over the tasks that a deployer
        // cannot inspect, but that have no anonymous volumes.
        let detail = if must_be_kept { Detail::WithSpecs } else { Detail::Summary };
        let tasks = inspect_tasks(tasks_meant_to_run(before, detail, cluster)?, cluster);
        if must_be_kept {
            joining::check(name, next, &tasks)?;
        }
        unnamed.insert(name.clone(), choose_names(next, tasks, must_be_kept)?);
    }
    Ok(unnamed)
}

/// Returns the anonymous volumes that the tasks of `spec` would use, each with its new name.
fn choose_names(
    spec: &ServiceSpec,
    tasks: Vec<InspectedTask>,
    joins_set: bool,
) -> Result<Vec<UnnamedVolume>> {
    let is_pinned = !decode_declared(spec)?.mode.is_global();

    let mut volumes = Vec::new();
    for task in tasks {
        for AnonymousMount { name: anonymous, target } in task.mounts.into_iter().flatten() {
            if let Some(name) = volume_at(spec, task.slot, &target) {
                let node_id = task.node_id.clone();
                let is_lasting = !host_path::is_disposable(&target) && !joining::allows_loss(spec);
                let must_be_kept = joins_set || is_lasting;
                volumes.push(UnnamedVolume { node_id, anonymous, name, is_pinned, must_be_kept });
            }
        }
    }
    Ok(volumes)
}

/// Adds the label that keeps the image's volumes, if the service is new, has it or joins a set.
pub(crate) fn label_new(
    options: Options,
    deployed: Option<&ServiceSpec>,
    spec: &mut ServiceSpec,
) -> Result<()> {
    let is_due = deployed.is_none_or(|old| has_label(old) || (is_member(spec) && !is_member(old)));
    if is_due { add_label(options, spec) } else { Ok(()) }
}

/// Adds that label if the tasks are replaced anyway. The label alone never replaces them.
pub(crate) fn label_with_new_tasks(
    options: Options,
    deployed: &ServiceSpec,
    spec: &mut ServiceSpec,
) -> Result<()> {
    let task = |spec: &ServiceSpec| normalized(spec).map(|spec| spec.task);
    let is_due = !has_label(spec) && (options.force || task(deployed) != task(spec));
    if is_due { add_label(options, spec) } else { Ok(()) }
}

fn add_label(options: Options, spec: &mut ServiceSpec) -> Result<()> {
    if are_kept(options, spec) {
        container_mut(spec)?.labels.insert(LABEL.to_owned(), true.to_string());
    }
    Ok(())
}

/// Says which services would lose the data in their image's volumes with a node.
pub(crate) fn warnings(stack: &Stack, volumes: &Volumes) -> Vec<String> {
    let services = stack.services.iter();
    services
        .filter(|service| wants_label(&service.spec) && !is_member(&service.spec))
        .flat_map(|service| data_loss_warnings(service, volumes))
        .collect()
}

/// One warning for each path of a service that is in an image volume, and that would be lost with a
/// node or prevents a failover.
fn data_loss_warnings(service: &compose::Service, volumes: &Volumes) -> BTreeSet<String> {
    let has_replicas = normalized(&service.spec)
        .is_some_and(|spec| matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. }));
    let is_own = |volume: &&LocalVolume| {
        image_volume::parse(&volume.name).is_some_and(|name| name.service == service.name)
    };

    let warning = |volume: &LocalVolume| {
        let path = &volume.image_volume.as_ref()?.path;
        let risk = describe_risk(volume, has_replicas, volumes)?;
        Some(format!(
            "warning: service {} keeps {path} in a volume that only its image declares; {risk}",
            service.name
        ))
    };
    volumes.0.iter().filter(is_own).filter_map(warning).collect()
}

/// Says what the loss of its node would do to an image volume, unless its task just waits.
fn describe_risk(
    volume: &LocalVolume,
    has_replicas: bool,
    volumes: &Volumes,
) -> Option<&'static str> {
    let details = volume.image_volume.as_ref()?;
    if !details.holds_files || volume.mirror.is_some() {
        return None;
    }
    if volumes.is_replicated(&details.outer_volume) {
        return Some(
            "it is not replicated, so the task cannot fail over\nhint: deploy with x-replicated: \
             false, and then with a size that includes these files",
        );
    }

    let is_awaited = !has_replicas || details.is_protected;
    (!is_awaited && !host_path::is_disposable(&details.path)).then_some(
        "a replica whose node is lost starts elsewhere without that data\nhint: to make it wait \
         for its node, add the path to the service's volumes",
    )
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::{ImageVolume, MirrorStatus};

    use super::*;

    #[test]
    fn only_a_replica_that_fails_over_or_a_prevented_failover_is_a_risk() {
        let risk = |path: &str, has_replicas: bool, mirror: Option<MirrorStatus>| {
            let outer = LocalVolume { name: "data".to_owned(), mirror, ..LocalVolume::default() };
            let details = ImageVolume {
                path: path.to_owned(),
                outer_volume: outer.name.clone(),
                holds_files: true,
                ..ImageVolume::default()
            };
            let inner = LocalVolume { image_volume: Some(details), ..LocalVolume::default() };
            describe_risk(&inner, has_replicas, &Volumes(vec![outer]))
        };

        assert_eq!([risk("/pg/data", false, None), risk("/var/log", true, None)], [None; 2]);
        assert!(risk("/pg/data", true, None).unwrap().contains("without that data"));
        let replicated = Some(MirrorStatus::default());
        assert!(risk("/pg/data", false, replicated).unwrap().contains("cannot fail over"));
    }
}
