//! Recognizes a service with data that the files have renamed.
//!
//! Unless the deploy prunes, the old service would keep running beside its successor, on the same
//! volume. Only the client can tell, because the leader does not know what the files declare. An
//! orphan may also come from another file of the project, so it is never removed on a guess.
//! The leader itself refuses a second server of a well-known database.

use types::container::{ContainerSpec, Mount};
use types::image::{repository, short_name};
use types::{ServiceMode, ServiceSpec, host_path};

use crate::identity::without_identity;
use crate::planner::Draft;
use crate::spec::normalized;
use crate::{Error, Notes, Result, specs};

/// How much a new service resembles one that the files no longer declare.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Likeness {
    /// It has the same image and data, but may have another purpose, as a worker does.
    SameData,
    Renamed,
}

/// An orphan, and a service that the deploy starts on its data.
struct Succession {
    orphan: String,
    successor: String,
    likeness: Likeness,
}

/// Warns of the orphans that keep writing to the data of a new service, and fails if the new
/// service is a second instance of the orphan.
pub(crate) fn check(draft: &Draft<'_>, notes: &mut Notes) -> Result<()> {
    let options = draft.request.options;
    if options.prune {
        return Ok(());
    }

    let flag = if options.is_compose() { "--remove-orphans" } else { "--prune" };
    for Succession { orphan, successor, likeness } in successions(draft)? {
        if likeness == Likeness::Renamed {
            return Err(Error::Refused(format!(
                "service {successor} would run the same program on the same data as service \
                 {orphan}, which the files do not declare\nhint: if you have renamed it, add \
                 {flag}; to run both, declare both"
            )));
        }
        notes.warn(format!(
            "service {orphan} keeps running, and service {successor} writes to its data with the \
             same image; if you have renamed it, remove it now"
        ));
    }
    Ok(())
}

/// Returns the removed services that were renamed.
pub(crate) fn pruned(draft: &Draft<'_>) -> Result<Vec<String>> {
    let successions = successions(draft)?;
    let is_renamed = |name: &&String| {
        successions.iter().any(|succession| {
            succession.orphan == **name && succession.likeness == Likeness::Renamed
        })
    };
    Ok(draft.removed().filter(is_renamed).cloned().collect())
}

fn successions(draft: &Draft<'_>) -> Result<Vec<Succession>> {
    let orphans: Vec<_> = draft.orphans().filter_map(|name| started_spec(draft, name)).collect();
    if orphans.is_empty() {
        return Ok(Vec::new());
    }

    let mut successions = Vec::new();
    for service in &draft.stack.services {
        if started_spec(draft, &service.name).is_none()
            && let Some(new) = normalized(&specs::complete(draft, service, None)?)
        {
            let new = without_identity(new);
            successions.extend(orphans.iter().filter_map(|old| {
                Some(Succession {
                    likeness: likeness(old, &new)?,
                    orphan: old.annotations.name.clone(),
                    successor: service.name.clone(),
                })
            }));
        }
    }
    Ok(successions)
}

/// Returns the spec of a deployed service, unless it is stopped.
fn started_spec(draft: &Draft<'_>, name: &str) -> Option<ServiceSpec> {
    let spec = normalized(draft.existing.spec(name)?)?;
    spec.options.stopped.is_none().then(|| without_identity(spec))
}

/// Compares two services, and returns `None` if they are unrelated.
fn likeness(old_spec: &ServiceSpec, new_spec: &ServiceSpec) -> Option<Likeness> {
    let old = old_spec.task.container()?;
    let new = new_spec.task.container()?;
    let shares_data = written_mounts(old)
        .any(|mount| written_mounts(new).any(|other| is_same_source(mount, other)));
    if !shares_data || image_name(old) != image_name(new) {
        return None;
    }

    let is_renamed = has_same_settings(old, new)
        && has_same_addresses(old_spec, new_spec)
        && old.command == new.command
        && old.args == new.args
        && are_single_and_placed_alike(old_spec, new_spec);
    Some(if is_renamed { Likeness::Renamed } else { Likeness::SameData })
}

fn image_name(container: &ContainerSpec) -> String {
    repository(&short_name(&container.image)).to_owned()
}

/// Returns the writable mounts whose data another service can have.
fn written_mounts(container: &ContainerSpec) -> impl Iterator<Item = &Mount> {
    container.mounts.iter().filter(|mount| {
        let source = source_of(mount);
        let is_system = source.starts_with('/') && host_path::is_system(source);
        !mount.readonly && !source.is_empty() && !source.contains("{{") && !is_system
    })
}

fn source_of(mount: &Mount) -> &str {
    mount.host_path().unwrap_or(&mount.source)
}

fn subpath_of(mount: &Mount) -> &str {
    mount.volume.as_ref().map_or("", |volume| &volume.subpath)
}

fn is_same_source(left: &Mount, right: &Mount) -> bool {
    source_of(left) == source_of(right) && subpath_of(left) == subpath_of(right)
}

fn has_mount(container: &ContainerSpec, mount: &Mount) -> bool {
    container
        .mounts
        .iter()
        .any(|other| other.target == mount.target && is_same_source(other, mount))
}

fn has_same_settings(old: &ContainerSpec, new: &ContainerSpec) -> bool {
    short_name(&old.image) == short_name(&new.image)
        && old.env == new.env
        && old.dir == new.dir
        && old.user == new.user
        && old.hostname == new.hostname
        && old.configs == new.configs
        && old.secrets == new.secrets
        && old.mounts.len() == new.mounts.len()
        && old.mounts.iter().all(|mount| has_mount(new, mount))
}

fn has_same_addresses(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.endpoint.clone().unwrap_or_default() == new.endpoint.clone().unwrap_or_default()
        && old.options.routes == new.options.routes
}

/// Several replicas show that a program can share its data, and other nodes have other copies.
fn are_single_and_placed_alike(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let constraints =
        |spec: &ServiceSpec| spec.task.placement.clone().unwrap_or_default().constraints;

    old.mode == new.mode
        && matches!(old.mode, ServiceMode::Replicated { replicas: 1 } | ServiceMode::Global)
        && constraints(old) == constraints(new)
        && old.options.affinities == new.options.affinities
}
