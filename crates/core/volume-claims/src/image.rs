//! The claims of volumes that only an image declares (see [`types::image_volume`]).
//!
//! Such a volume is claimed once its node reports it. When a task has written to it, the task waits
//! for that node, like a task with a pinned volume. Temporary files, caches and logs do not count.
//! One of several replicas gives up a lost node: it starts elsewhere without the data, and the
//! claim follows it. Even a replica keeps waiting for files that are protected (see [`ImageData`]).

use cluster_state::{Action, Guard, State, Step};
use types::container::{Mount, MountKind};
use types::image_volume::{self, are_kept};
use types::{
    Availability, Claim, ClaimId, Entropy, NodeId, ServiceMode, ServiceSpec, Task, host_path,
};

use crate::binding::holders;
use crate::continuity::{is_plain_anonymous, mounts_of};
use crate::copies::FIRST_COPY;
use crate::image_data::{ImageData, asks_for_replication};
use crate::keeper::had_container;
use crate::mounts::{VolumeUse, follows_data};
use crate::unpinned::last_run;

/// Stands for the mount of an image volume, which no spec has.
static MOUNT: Mount = Mount {
    kind: MountKind::Volume,
    source: String::new(),
    target: String::new(),
    readonly: false,
    consistency: String::new(),
    bind: None,
    volume: None,
    tmpfs: None,
};

impl VolumeUse<'_> {
    /// Whether only the image declares the volume. Its `mount` then has no source and no options.
    pub fn is_image(&self) -> bool {
        self.mount.source.is_empty()
    }
}

/// Whether the tasks of a spec may have claims, for their mounts or for their image's volumes.
pub fn may_have_claims(spec: &ServiceSpec) -> bool {
    follows_data(spec) || (!spec.mode.is_global() && are_kept(spec))
}

/// Whether a spec asks to keep its image volumes, or has some that it keeps by default.
pub fn may_have_image_volumes(view: &State, spec: &ServiceSpec) -> bool {
    image_volume::are_asked_for(spec) || has_image_volumes(view, spec)
}

/// Whether a node has an image volume that the tasks of this spec would use.
pub fn has_image_volumes(view: &State, spec: &ServiceSpec) -> bool {
    if !are_kept(spec) {
        return false;
    }

    let prefix = image_volume::service_prefix(&spec.annotations.name);
    if spec.mode.is_global() {
        // The volumes of global services have no claims.
        return view
            .inventories()
            .iter()
            .flat_map(|inventory| reported_volumes(view, inventory.id, &prefix))
            .any(|name| is_mounted(spec, name));
    }
    view.claims_with_prefix(&prefix).any(|claim| is_mounted(spec, &claim.volume))
}

/// Whether a task of this spec may have written lasting files to one of its image volumes.
pub(crate) fn has_written_image_volumes(view: &State, spec: &ServiceSpec) -> bool {
    if spec.mode.is_global() {
        return has_image_volumes(view, spec);
    }

    let prefix = image_volume::service_prefix(&spec.annotations.name);
    let is_written =
        |claim: &Claim| is_mounted(spec, &claim.volume) && has_lasting_files(view, claim);
    are_kept(spec) && view.claims_with_prefix(&prefix).any(|claim| is_written(claim))
}

/// Returns the image volumes of a spec in which a node has found files, once for each such node.
pub fn filled_image_volumes<'a>(view: &'a State, spec: &ServiceSpec) -> Vec<&'a String> {
    if !are_kept(spec) {
        return Vec::new();
    }

    let prefix = image_volume::service_prefix(&spec.annotations.name);
    let mut volumes = Vec::new();
    for inventory in view.inventories().iter() {
        let from_prefix = inventory.local.range(prefix.clone()..);
        let own = from_prefix.take_while(|name| name.starts_with(&prefix));
        volumes
            .extend(own.filter(|name| !inventory.empty.contains(*name) && is_mounted(spec, name)));
    }
    volumes
}

/// Whether a name is that of an image volume, and no mount of the spec takes its place.
pub(crate) fn is_mounted(spec: &ServiceSpec, volume: &str) -> bool {
    let mut mounts = mounts_of(spec).iter().filter(|mount| !is_plain_anonymous(mount));
    image_volume::parse(volume).is_some_and(|name| !mounts.any(|mount| name.is_at(&mount.target)))
}

/// The volumes on a node whose names begin with `prefix`.
fn reported_volumes<'a>(
    view: &'a State,
    node: NodeId,
    prefix: &'a str,
) -> impl Iterator<Item = &'a String> {
    view.inventories()
        .get(node)
        .into_iter()
        .flat_map(move |inventory| inventory.local.range(prefix.to_owned()..))
        .take_while(move |name| name.starts_with(prefix))
}

/// The start of the names of a task's image volumes, if they get claims.
fn prefix_of(task: &Task) -> Option<String> {
    let spec = &task.service_spec;
    (are_kept(spec) && !spec.mode.is_global())
        .then(|| image_volume::slot_prefix(&spec.annotations.name, task.slot))
}

/// Whether replicas give up the image volumes on a node. A node that was drained before it went
/// down is in maintenance, and its tasks keep waiting for it.
fn is_given_up(view: &State, node: NodeId) -> bool {
    let is_drained = view
        .nodes()
        .get(node)
        .is_some_and(|node| node.effective_availability() == Availability::Drain);
    view.is_node_lost(node) && !is_drained
}

/// Whether a task must not start without an image volume, even if its node is lost. A volume counts
/// as holding files unless its node has reported that it has none. That report may be older than
/// the first file, so it does not count where no write may be lost: in a set, and where the volume
/// is replicated or is meant to be.
pub fn is_awaited(view: &State, claim: &Claim) -> bool {
    let service = image_volume::parse(&claim.volume)
        .and_then(|name| view.services().by_name(name.service).next());
    if service.is_some_and(|service| types::members::is_member(&service.spec))
        || service.is_some_and(|service| asks_for_replication(&service.spec, &claim.volume))
        || view.replication_group_of(&claim.volume).is_some()
    {
        return true;
    }

    let Some(data) = ImageData::of(view, claim).filter(|data| data.holds_files) else {
        return false;
    };
    let has_replicas = matches!(data.spec.mode, ServiceMode::Replicated { replicas: 2.. });
    data.is_protected() || (has_lasting_files(view, claim) && !has_replicas)
}

/// Whether a task may have written to an image volume that is not meant for temporary files, caches
/// or logs.
pub fn has_lasting_files(view: &State, claim: &Claim) -> bool {
    !has_no_files(view, claim) && !is_disposable(&claim.volume)
}

/// Whether an image volume is meant for temporary files, caches or logs.
pub(crate) fn is_disposable(volume: &str) -> bool {
    let path = image_volume::parse(volume).and_then(|name| name.target());
    path.is_some_and(|path| host_path::is_disposable(&path))
}

/// Whether the data of a claim is still in an anonymous volume, from which only the next container
/// on its node can take it.
pub fn is_unnamed(view: &State, claim: &Claim) -> bool {
    let inventory = view.inventories().get(claim.node);
    inventory.is_some_and(|inventory| inventory.unnamed.contains(&claim.volume))
}

/// Whether a task waits for the node of one of its image volumes.
fn waits(view: &State, task: &Task, claim: &Claim) -> bool {
    if types::members::is_member(&task.service_spec) || is_awaited(view, claim) {
        return true;
    }

    let is_protected = || ImageData::of(view, claim).is_some_and(|data| data.is_protected());
    !is_given_up(view, claim.node) && (has_lasting_files(view, claim) || is_protected())
}

/// Whether a task must not start before its image volume has a claim. A failover waits only for
/// claimed volumes, so it would leave the files of this one behind.
pub fn needs_first_claim(view: &State, task: &Task, volume: &str) -> bool {
    prefix_of(task).is_some_and(|prefix| volume.starts_with(&prefix))
        && asks_for_replication(&task.service_spec, volume)
        && view.claims_of(volume).next().is_none()
}

/// Whether the node of a claim has reported its volumes, and this one is not among them.
pub(crate) fn is_unreported(view: &State, claim: &Claim) -> bool {
    view.inventories().get(claim.node).is_some_and(|inventory| !inventory.contains(&claim.volume))
}

/// Whether the node of a claim has reported that no task has written to the volume, or has never
/// had it.
pub(crate) fn has_no_files(view: &State, claim: &Claim) -> bool {
    let inventory = view.inventories().get(claim.node);
    let is_empty = inventory.is_some_and(|inventory| inventory.empty.contains(&claim.volume));
    (is_empty || (!claim.created && is_unreported(view, claim))) && !is_unnamed(view, claim)
}

/// The claimed image volumes of a task.
pub(crate) fn uses(view: &State, task: &Task) -> Vec<VolumeUse<'static>> {
    let Some(prefix) = prefix_of(task) else {
        return Vec::new();
    };

    view.claims_with_prefix(&prefix)
        .filter(|claim| is_mounted(&task.service_spec, &claim.volume))
        .map(|claim| VolumeUse {
            mount: &MOUNT,
            volume: claim.volume.clone(),
            slot: Some(claim.slot),
            is_per_slot: true,
            is_sole: true,
            waits: waits(view, task, claim),
            is_external: false,
        })
        .collect()
}

/// The nodes that a task prefers after it has given up an image volume. They exclude the nodes with
/// a copy from before an earlier failover, which would take the task back in time.
pub(crate) fn failover_nodes(view: &State, used: &VolumeUse<'_>) -> Vec<NodeId> {
    if !used.is_image() || used.waits {
        return Vec::new();
    }

    let copies = holders(view, &used.volume);
    if copies.iter().all(|node| view.is_node_lost(*node)) {
        return Vec::new();
    }
    view.nodes().iter().map(|node| node.id).filter(|node| !copies.contains(node)).collect()
}

/// The steps that claim the image volumes which a task's node has reported, by volume name.
pub(crate) fn first_claims(
    view: &State,
    task: &Task,
    entropy: &mut dyn Entropy,
) -> Vec<(String, Step)> {
    // A job may complete before its node reports the volume.
    if !task.is_runnable() && !had_container(task) {
        return Vec::new();
    }
    let (Some(prefix), Some(node)) = (prefix_of(task), task.node_id) else {
        return Vec::new();
    };

    // The node of an earlier task may still have that task's container, with outdated data.
    let is_last_run = || last_run(view, task, None).is_some_and(|last| last.id == task.id);
    let inventory = view.inventories().get(node);
    let unnamed = inventory.into_iter().flat_map(|inventory| &inventory.unnamed);
    let unnamed = unnamed.filter(|name| name.starts_with(&prefix) && is_last_run());

    let mut steps = Vec::new();
    for name in reported_volumes(view, node, &prefix).chain(unnamed) {
        if !is_mounted(&task.service_spec, name) || view.claims_of(name).next().is_some() {
            continue;
        }

        let claim = Claim {
            pinned: true,
            created: inventory.is_some_and(|inventory| inventory.contains(name)),
            ..Claim::new(ClaimId::random(entropy), name, FIRST_COPY, node)
        };
        let create = Action::Create(claim.into());
        steps.push((name.clone(), Step::guarded(Guard::task(task), create)));
    }
    steps
}
