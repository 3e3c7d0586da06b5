//! The claims of volumes that only an image declares (see [`types::image_volume`]).
//!
//! Such a volume is claimed once its node reports it. Its task then waits for that node, like a
//! task with a pinned volume, unless the node is lost: the task then starts elsewhere without the
//! data, and the claim follows it.

use cluster_state::{Action, Guard, State, Step};
use types::container::{Mount, MountKind};
use types::image_volume::{self, are_kept};
use types::{Availability, Claim, ClaimId, Entropy, NodeId, ServiceSpec, Task};

use crate::binding::holders;
use crate::keeper::had_container;
use crate::mounts::{VolumeUse, has_claims};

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
    has_claims(spec) || (!spec.mode.is_global() && are_kept(spec))
}

/// Whether a node has an image volume that the tasks of this spec would use.
pub fn has_image_volumes(view: &State, spec: &ServiceSpec) -> bool {
    if !are_kept(spec) {
        return false;
    }
    let prefix = image_volume::service_prefix(&spec.annotations.name);
    if spec.mode.is_global() {
        let nodes = view.inventories().iter();
        let mut names = nodes.flat_map(|inventory| reported(view, inventory.id, &prefix));
        return names.any(|name| is_mounted(spec, name));
    }
    let mut claims = view.claims_with_prefix(&prefix);
    claims.any(|claim| is_mounted(spec, &claim.volume))
}

/// Whether a name is that of an image volume, and no mount of the spec takes its place.
fn is_mounted(spec: &ServiceSpec, volume: &str) -> bool {
    let mut mounts = spec.task.container().into_iter().flat_map(|c| &c.mounts);
    image_volume::parse(volume).is_some_and(|name| !mounts.any(|m| name.is_at(&m.target)))
}

fn reported<'a>(
    view: &'a State,
    node: NodeId,
    prefix: &'a str,
) -> impl Iterator<Item = &'a String> {
    let inventory = view.inventories().get(node).into_iter();
    let from = inventory.flat_map(move |i| i.local.range(prefix.to_owned()..));
    from.take_while(move |name| name.starts_with(prefix))
}

/// The start of the names of a task's image volumes, if they get claims.
fn prefix_of(task: &Task) -> Option<String> {
    let spec = &task.service_spec;
    (are_kept(spec) && !spec.mode.is_global())
        .then(|| image_volume::slot_prefix(&spec.annotations.name, task.slot))
}

/// Whether tasks give up the image volumes on a node. A node that was drained before it went down
/// is in maintenance, and its tasks keep waiting for it.
fn is_given_up(view: &State, node: NodeId) -> bool {
    let known = view.nodes().get(node);
    let is_drained = known.is_some_and(|node| node.spec.availability == Availability::Drain);
    view.is_node_lost(node) && !is_drained
}

/// The claimed image volumes of a task.
pub(crate) fn uses(view: &State, task: &Task) -> Vec<VolumeUse<'static>> {
    let Some(prefix) = prefix_of(task) else {
        return Vec::new();
    };
    let claims = view.claims_with_prefix(&prefix);
    let mounted = claims.filter(|claim| is_mounted(&task.service_spec, &claim.volume));
    let uses = mounted.map(|claim| VolumeUse {
        mount: &MOUNT,
        volume: claim.volume.clone(),
        slot: Some(claim.slot),
        is_per_slot: true,
        is_sole: true,
        waits: !is_given_up(view, claim.node),
        is_external: false,
    });
    uses.collect()
}

/// The nodes that a task prefers after it has given up an image volume. They exclude the nodes with
/// a copy from before an earlier failover, which would take the task back in time.
pub(crate) fn refuges(view: &State, one: &VolumeUse<'_>) -> Vec<NodeId> {
    if !one.is_image() || one.waits {
        return Vec::new();
    }
    let copies = holders(view, &one.volume);
    if copies.iter().all(|node| view.is_node_lost(*node)) {
        return Vec::new();
    }
    let nodes = view.nodes().iter().map(|node| node.id);
    nodes.filter(|node| !copies.contains(node)).collect()
}

/// The steps that claim the image volumes which a task's node has reported, by volume name.
pub(crate) fn first_claims(
    view: &State,
    task: &Task,
    entropy: &mut dyn Entropy,
) -> Vec<(String, Step)> {
    // A job may complete before its node reports the volume.
    let is_user = task.is_runnable() || had_container(task);
    let Some((prefix, node)) = prefix_of(task).zip(task.node_id).filter(|_| is_user) else {
        return Vec::new();
    };
    let is_new = |name: &&String| {
        is_mounted(&task.service_spec, name) && view.claims_of(name).next().is_none()
    };
    let step = |name: &String| {
        let claim = Claim {
            pinned: true,
            created: true,
            ..Claim::new(ClaimId::random(entropy), name, 1, node)
        };
        let create = Action::Create(claim.into());
        (name.clone(), Step::guarded(Guard::task(task), create))
    };
    let new = reported(view, node, &prefix).filter(is_new);
    new.map(step).collect()
}
