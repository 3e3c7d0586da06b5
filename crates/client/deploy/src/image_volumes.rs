//! Keeps the volumes that only a service's image declares (see [`types::image_volume`]).
//!
//! The engine makes such a volume anonymous, so the next task would start without its data.
//! `compose up` adds a label that makes nodes give the volume a lasting name. If a service already
//! runs without the label, its anonymous volumes are found while planning, and adopted under their
//! new names just before its tasks are replaced. See `design/volumes.md`.

pub(crate) mod inspect;
pub(crate) mod spec;

use std::collections::BTreeMap;

use compose::Dialect;
use docker_cli::spec::build::container_mut;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::{list, out};
use types::image_volume::{self, LABEL};
use wire::api::{ContainerSpec, ServiceSpec};
use wire::swarm::v1::ImageVolume;

use self::inspect::{
    AnonymousMount, Detail, InspectedTask, inspect_tasks, list_tasks_meant_to_run,
};
use self::spec::{SLOT, has_label, is_member, volume_at, wants_label};
use crate::adoption::{Adoption, Node, Origin, can_adopt};
use crate::joining;
use crate::plan::{Plan, container, decode_declared};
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
        if !volumes.is_empty() && !has_label(spec) {
            out::note_with_hints(&format!(
                "warning: service {service} has data in a volume that only its image declares, and \
                 loses it when a task is restarted\nhint: deploy with --force-recreate to keep it"
            ));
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
        if self.options.dialect != Dialect::Compose {
            return;
        }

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

/// One warning for each path of a service that is in an image volume.
fn data_loss_warnings(service: &compose::Service, volumes: &Volumes) -> Vec<String> {
    let mounts = container(&service.spec).map_or(&[][..], |container| &container.mounts);
    let mut nodes_by_path = BTreeMap::<String, Vec<&str>>::new();
    let mut protected = BTreeMap::new();
    let mut has_peers = false;
    for volume in &volumes.0 {
        let Some(name) = image_volume::parse(&volume.name) else {
            continue;
        };
        let is_declared = mounts.iter().any(|mount| name.is_at(&mount.target));
        if name.service != service.name || is_declared {
            continue;
        }

        let path = name.target().unwrap_or_else(|| volume.name.clone());
        if let Some(details) = volume.image_volume.as_ref().filter(|details| details.is_protected) {
            // A replicated one shares all the protection of the volume around it.
            if details.holds_files && volume.mirror.is_none() {
                let warning = protection_warning(&service.name, &path, details, volumes);
                protected.insert(path, warning);
            }
        } else if let Some(copy) = volumes.copies(&volume.name).first().copied() {
            nodes_by_path.entry(path).or_default().push(&copy.hostname);
            has_peers |= volume.has_peers;
        }
    }

    let warning = |(path, mut nodes): (String, Vec<&str>)| {
        if has_peers {
            return format!(
                "warning: service {} waits for its node while {path} holds files, because other \
                 services may copy from it\nhint: if they form a cluster, give them all the same \
                 `x-members: NAME`",
                service.name
            );
        }

        nodes.sort_unstable();
        nodes.dedup();
        format!(
            "warning: service {} keeps {path} in a volume that only its image declares; if node {} \
             is lost, the task starts elsewhere without that data\nhint: to make the task wait for \
             its node, add the path to the service's volumes",
            service.name,
            nodes.join(" or ")
        )
    };
    nodes_by_path.into_iter().map(warning).chain(protected.into_values()).collect()
}

/// Says what the protection of an image volume lacks.
fn protection_warning(
    service: &str,
    path: &str,
    details: &ImageVolume,
    volumes: &Volumes,
) -> String {
    let mut hint = format!("in a new project, mount the volume for this data at {path}");
    let consequence = if volumes.is_replicated(&details.outer_volume) {
        "deploy with x-replicated: false, and then with a size that includes these files"
            .clone_into(&mut hint);
        "it is not replicated, so the task cannot fail over"
    } else if details.has_backups {
        "it is backed up and restored under its own name"
    } else {
        "the task waits for its node, and no backup has these files"
    };
    format!(
        "warning: service {service} keeps {path} in a volume that only its image declares; \
         {consequence}\nhint: {hint}"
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
    use wire::swarm::v1::{LocalVolume, MirrorStatus};

    use super::*;

    #[test]
    fn the_warning_says_what_the_protection_of_an_image_volume_lacks() {
        let warning = |has_backups: bool, mirror: Option<MirrorStatus>| {
            let outer = LocalVolume { name: "data".to_owned(), mirror, ..<_>::default() };
            let details =
                ImageVolume { outer_volume: outer.name.clone(), has_backups, ..<_>::default() };
            protection_warning("db", "/pg/data", &details, &Volumes(vec![outer]))
        };

        assert!(warning(false, None).contains("no backup has these files"));
        assert!(warning(true, None).contains("restored under its own name"));
        assert!(warning(true, Some(MirrorStatus::default())).contains("cannot fail over"));
    }
}
