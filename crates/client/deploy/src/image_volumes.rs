//! Keeps the volumes that only a service's image declares (see [`types::image_volume`]).
//!
//! `compose up` adds a label that makes every node give such a volume a lasting name, also below
//! the feature level at which that is the default. If a service still runs with anonymous volumes,
//! they are found while planning, and adopted under their new names just before its tasks are
//! replaced. See `design/volumes.md`.

pub(crate) mod inspect;
pub(crate) mod spec;

use std::collections::{BTreeMap, BTreeSet};

use compose::Dialect;
use docker_cli::spec::build::container_mut;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::{list, out};
use types::image_volume::{self, LABEL};
use types::{ServiceMode, host_path};
use wire::api::{ContainerSpec, ServiceSpec};
use wire::swarm::v1::LocalVolume;

use self::inspect::{
    AnonymousMount, Detail, InspectedTask, inspect_tasks, list_tasks_meant_to_run,
};
use self::spec::{SLOT, has_label, is_member, volume_at, wants_label};
use crate::adoption::{Adoption, Node, Origin, can_adopt};
use crate::joining;
use crate::plan::{Plan, decode_declared};
use crate::preserve::normalized;
use crate::volumes::Volumes;

/// The anonymous volumes in the tasks of deployed services, by service.
pub(crate) type Unnamed = BTreeMap<String, UnnamedVolumes>;

/// The anonymous volumes in the tasks of one service.
pub(crate) struct UnnamedVolumes {
    volumes: Vec<UnnamedVolume>,
    /// Whether the deploy fails if one of them cannot be adopted.
    must_be_kept: bool,
}

/// An anonymous volume on a node, and how it gets its name.
struct UnnamedVolume {
    node_id: String,
    adoption: Adoption,
}

/// Whether deployed tasks may have anonymous volumes that the next spec is meant to keep.
fn may_need_adoption(deployed: &ServiceSpec, next: &ServiceSpec) -> bool {
    let has_opted_in_again = !wants_label(deployed) && wants_label(next);
    !has_label(deployed) || has_opted_in_again
}

/// Lets an anonymous volume of the file continue with the data that the image's volume had at that
/// path, as it does under Docker Compose.
fn inherit_image_volumes(service: &str, container: &mut ContainerSpec, volumes: &Volumes) {
    let names = || volumes.0.iter().map(|volume| volume.name.as_str());
    for mount in &mut container.mounts {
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

impl Plan {
    /// Members of a set keep their image volumes in either dialect.
    fn keeps_image_volumes(&self, spec: &ServiceSpec) -> bool {
        self.options.dialect == Dialect::Compose || is_member(spec)
    }

    /// Lets the anonymous volumes of a project continue with the data of its image volumes.
    pub(crate) fn map_mounts_to_image_volumes(&mut self, volumes: &Volumes) -> Result<()> {
        for service in &mut self.stack.services {
            let task = service.spec.task.get_or_insert_default();
            inherit_image_volumes(&service.name, container_mut(task)?, volumes);
        }
        Ok(())
    }

    /// Finds the data that the services have in the volumes of their images.
    pub(crate) async fn find_image_volumes(&mut self, client: &Client) -> Result<()> {
        for service in &self.stack.services {
            if !self.keeps_image_volumes(&service.spec) {
                continue;
            }

            let Some(before) = self.services.get(&service.name) else {
                continue;
            };
            let next = &service.spec;
            let must_be_kept =
                before.spec.iter().all(|deployed| joining::must_keep_volumes(deployed, next));
            let may_adopt = before.spec.iter().all(|deployed| may_need_adoption(deployed, next));
            if !must_be_kept && !may_adopt {
                continue;
            }

            // Specs make the list large. Only a join needs them, to pass over the tasks that a
            // deployer cannot inspect, but that have no anonymous volumes.
            let detail = if must_be_kept { Detail::WithSpecs } else { Detail::Summary };
            let listed = list_tasks_meant_to_run(client, before, detail).await?;
            let tasks = inspect_tasks(client, listed).await;
            if must_be_kept {
                joining::check(&service.name, next, &tasks)?;
            }

            let volumes = plan_adoptions(next, tasks)?;
            self.unnamed.insert(service.name.clone(), UnnamedVolumes { volumes, must_be_kept });
        }
        Ok(())
    }

    /// Adds the label that keeps the image's volumes. The label alone never replaces the tasks of a
    /// deployed service, so a service that lacks it gets it once `spec` differs in another way.
    /// `is_final` says that `spec` is complete enough for that comparison with `before`.
    pub(crate) fn label_image_volumes(
        &self,
        before: Option<&ServiceSpec>,
        spec: &mut ServiceSpec,
        is_final: bool,
    ) -> Result<()> {
        let task = |spec: &ServiceSpec| normalized(spec).map(|spec| spec.task);
        let is_due = |before| {
            has_label(before)
                || (is_member(spec) && !is_member(before))
                || (is_final && (self.options.force || task(before) != task(spec)))
        };

        if self.keeps_image_volumes(spec) && wants_label(spec) && before.is_none_or(is_due) {
            let labels = &mut container_mut(spec.task.get_or_insert_default())?.labels;
            labels.insert(LABEL.to_owned(), true.to_string());
        }
        Ok(())
    }

    /// Passes the project's `x-backup` on to the image's volumes. This replaces no task.
    pub(crate) fn label_project_backup(&self, spec: &mut ServiceSpec) {
        if self.keeps_image_volumes(spec)
            && wants_label(spec)
            && let Some(backup) = self.stack.backup_label()
        {
            let labels = &mut spec.annotations.get_or_insert_default().labels;
            labels.insert(types::backup::PROJECT_LABEL.to_owned(), backup);
        }
    }

    /// Returns whether [`Self::name_image_volumes`] moves data for this spec.
    pub(crate) fn adopts_volumes(&self, service: &str, spec: &ServiceSpec) -> bool {
        has_label(spec) && self.unnamed.get(service).is_some_and(|found| !found.volumes.is_empty())
    }

    /// Gives names to the anonymous volumes of a service's tasks, just before `spec` replaces them.
    /// A running container keeps its directory when that is renamed.
    pub(crate) async fn name_image_volumes(
        &self,
        client: &Client,
        service: &str,
        spec: &ServiceSpec,
    ) -> Result<()> {
        let Some(UnnamedVolumes { volumes, must_be_kept }) = self.unnamed.get(service) else {
            return Ok(());
        };
        // The tasks are not replaced. Their nodes pass the data on when they are.
        if !has_label(spec) {
            return Ok(());
        }

        for UnnamedVolume { node_id, adoption } in volumes {
            match adopt(client, &self.stack.name, node_id, adoption).await {
                Ok(()) => {}
                Err(why) if *must_be_kept => return Err(joining::failed_adoption(service, &why)),
                Err(why) => out::note(&format!(
                    "warning: service {service} may start without the data in its image's volume: \
                     {why}"
                )),
            }
        }
        Ok(())
    }

    /// Says which services would lose the data in their image's volumes with a node.
    pub(crate) async fn warn_of_image_volumes(&self, client: &Client) {
        let volumes = Volumes::list(client).await.unwrap_or_default();
        for service in
            self.stack.services.iter().filter(|s| wants_label(&s.spec) && !is_member(&s.spec))
        {
            for warning in data_loss_warnings(service, &volumes) {
                out::note_with_hints(&warning);
            }
        }
    }
}

/// Moves an anonymous volume's data to its name, on a node that will mount it by that name.
async fn adopt(client: &Client, stack: &str, node_id: &str, adoption: &Adoption) -> Result<()> {
    let listed = list::nodes(client, vec![node_id.to_owned()]).await?;
    let known = listed.into_iter().flat_map(types::Node::try_from).next();
    let Some(known) = known.filter(can_adopt) else {
        let why = "its node needs swarmd with a local Docker Engine that is not rootless";
        return Err(CliError::Failed(why.to_owned()));
    };

    let node = Node::of(client, &known);
    node.create(stack, adoption).await?;
    node.fill(adoption).await?;
    node.pin(adoption).await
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

/// Returns the anonymous volumes that the tasks of `spec` would use, each with its new name.
fn plan_adoptions(spec: &ServiceSpec, tasks: Vec<InspectedTask>) -> Result<Vec<UnnamedVolume>> {
    let is_pinned = !decode_declared(spec)?.mode.is_global();

    let mut volumes = Vec::new();
    for task in tasks {
        for AnonymousMount { name, target } in task.mounts.into_iter().flatten() {
            if let Some(volume) = volume_at(spec, task.slot, &target) {
                let adoption = Adoption { volume, origin: Origin::Volume(name), is_pinned };
                volumes.push(UnnamedVolume { node_id: task.node_id.clone(), adoption });
            }
        }
    }
    Ok(volumes)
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
