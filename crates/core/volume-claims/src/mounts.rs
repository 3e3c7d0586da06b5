//! Decides which mounts need a claim, and which claim.
//!
//! A claim is identified by a volume name and a slot. A volume with one copy uses the first slot.
//! If each replica has its own copy under the same name, the slot is that of the replica. Storage
//! that every node can reach gets no claim. See `design/volumes.md`.

use cluster_state::State;
use template::spec::{TemplateContext, expand_text};
use types::claim::{Copies, EXCLUSIVE_LABEL, EXTERNAL_LABEL, PIN_LABEL, is_volume_name};
use types::container::{Mount, MountKind};
use types::members::is_member;
use types::node::Platform;
use types::{ServiceMode, ServiceSpec, Task};

use crate::copies::{FIRST_COPY, is_left_to_default, joins_first_copy};
use crate::path_nodes::selecting_paths;
use crate::unpinned::unpinned_paths;

/// One named volume of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeUse<'a> {
    /// The mount.
    pub mount: &'a Mount,
    /// Name of the volume, with templates expanded.
    pub volume: String,
    /// Slot of the claim; `None` for a volume that is not claimed.
    pub slot: Option<u64>,
    /// Whether each slot has a volume name of its own.
    pub is_per_slot: bool,
    /// Whether the service has only one copy of the volume.
    pub is_sole: bool,
    /// Whether the task waits for the claimed node.
    pub waits: bool,
    /// Whether only nodes that already have the volume may run the task.
    pub is_external: bool,
}

impl VolumeUse<'_> {
    /// The claim, if the volume needs one and has one.
    pub fn claim<'s>(&self, view: &'s State) -> Option<&'s std::sync::Arc<types::Claim>> {
        view.claim(&self.volume, self.slot?)
    }
}

/// The mounts of named volumes in a spec.
pub fn named_volumes(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.task.container().into_iter().flat_map(|container| &container.mounts);
    mounts.filter(|mount| mount.kind == MountKind::Volume && !mount.source.is_empty())
}

/// Whether the tasks of a spec may have claims.
pub fn has_claims(spec: &ServiceSpec) -> bool {
    !spec.mode.is_global() && named_volumes(spec).any(is_claimable)
}

/// Whether the tasks of a spec return to their data. Such tasks are never rebalanced or preempted.
pub fn follows_data(spec: &ServiceSpec) -> bool {
    has_claims(spec) || unpinned_paths(spec).next().is_some()
}

/// Whether a spec mounts a volume as one copy.
pub fn has_single_copy(spec: &ServiceSpec) -> bool {
    !spec.mode.is_global()
        && !is_member(spec)
        && named_volumes(spec).any(|mount| mount.copies() == Some(Copies::One))
}

/// Whether its data, or that of the members of its network namespace, may decide the node of a
/// task. Only the claims tell that of the image volumes that a task keeps by default.
pub fn needs_review(task: &Task) -> bool {
    let spec = &task.service_spec;
    if task.service_id.is_none() || spec.mode.is_global() {
        return false;
    }

    named_volumes(spec).next().is_some()
        || unpinned_paths(spec).next().is_some()
        || selecting_paths(spec).next().is_some()
        || crate::stock_engines::unnamed_data(spec).is_some()
        || types::image_volume::are_asked_for(spec)
        || is_member(spec)
        || types::shared_network::is_owner(spec)
}

/// Whether a mount allows only one writer at a time.
pub fn is_exclusive(mount: &Mount) -> bool {
    !mount.readonly && mount.volume_flag(EXCLUSIVE_LABEL) == Some(true)
}

/// Whether the mount declares a plugin or options. Unless the mount says otherwise, such a volume
/// counts as storage that other nodes can reach.
pub(crate) fn has_driver(mount: &Mount) -> bool {
    let driver = mount.volume.as_ref().and_then(|volume| volume.driver.as_ref());
    driver.is_some_and(|driver| {
        !matches!(driver.name.as_str(), "" | "local") || !driver.options.is_empty()
    })
}

/// Whether the options and labels of a volume mount allow a claim.
pub fn is_claimable(mount: &Mount) -> bool {
    match (mount.volume_flag(PIN_LABEL), mount.copies()) {
        (Some(false), _) | (_, Some(Copies::Shared)) => false,
        (Some(true), _) | (_, Some(Copies::One | Copies::PerNode)) => true,
        (None, None) => !has_driver(mount),
    }
}

/// The named volumes of a task, under the number of replicas that its service has now.
pub fn uses<'a>(view: &State, task: &'a Task) -> Vec<VolumeUse<'a>> {
    if !needs_review(task) {
        let may_have_claims = task.service_id.is_some() && !view.claims().is_empty();
        return if may_have_claims { crate::image::uses(view, task) } else { Vec::new() };
    }

    let service = task.service_id.and_then(|id| view.services().get(id));
    let mode = service.map_or(task.service_spec.mode, |service| service.spec.mode);
    uses_under(view, task, mode)
}

/// The named volumes of a task if its service had this mode.
pub fn uses_under<'a>(view: &State, task: &'a Task, mode: ServiceMode) -> Vec<VolumeUse<'a>> {
    if mode.is_global() {
        return crate::image::uses(view, task);
    }

    // A member keeps its own copy until scaling down has removed it.
    let is_further_member = task.slot > FIRST_COPY && is_member(&task.service_spec);
    let has_replicas =
        is_further_member || matches!(mode, ServiceMode::Replicated { replicas } if replicas > 1);

    let mut volumes: Vec<VolumeUse<'a>> = Vec::new();
    let named = named_volumes(&task.service_spec)
        .filter_map(|mount| use_of(view, task, mount, has_replicas));
    for new in named.chain(crate::paths::uses(view, task, has_replicas)) {
        // A volume that is mounted twice follows the stricter of its mounts.
        let strictness = |used: &VolumeUse<'_>| {
            let is_claimed = used.slot.is_some();
            (used.waits, is_claimed, used.is_sole, used.is_external)
        };
        match volumes.iter_mut().find(|known| known.volume == new.volume) {
            Some(known) if strictness(&new) > strictness(known) => *known = new,
            Some(_) => {}
            None => volumes.push(new),
        }
    }

    volumes.extend(crate::image::uses(view, task));
    volumes
}

fn use_of<'a>(
    view: &State,
    task: &Task,
    mount: &'a Mount,
    has_replicas: bool,
) -> Option<VolumeUse<'a>> {
    let ExpandedName { volume, is_per_slot } = expand_name(task, &mount.source)?;
    let pin = mount.volume_flag(PIN_LABEL);
    let copies = mount.copies();

    // Each member of a set has one copy of its own.
    let has_own_copy = is_member(&task.service_spec);
    let asks_for_one_copy = !has_own_copy && (copies == Some(Copies::One) || is_exclusive(mount));
    let is_default = is_left_to_default(view, &task.service_spec, mount);
    let is_sole = is_per_slot
        || !has_replicas
        || asks_for_one_copy
        || (is_default && joins_first_copy(view, task, mount, &volume));
    let slot = if is_sole { FIRST_COPY } else { task.slot };

    // If the mount says nothing about its storage, the nodes' reports decide.
    let is_plain = pin.is_none() && is_claimable(mount) && !has_driver(mount);
    let is_shared = is_plain && is_reported_shared(view, &volume, slot);
    let is_claimed = is_claimable(mount) && !is_shared;
    let needs_its_copy = asks_for_one_copy
        || (is_sole && copies != Some(Copies::PerNode))
        || (is_default && !mount.readonly);

    Some(VolumeUse {
        mount,
        volume,
        slot: is_claimed.then_some(slot),
        is_per_slot,
        is_sole,
        waits: is_claimed && (needs_its_copy || has_own_copy || pin == Some(true)),
        // Treat a shared volume as external, because a node that lacks the volume would create an
        // empty local one with the same name.
        is_external: is_shared || mount.volume_flag(EXTERNAL_LABEL) == Some(true),
    })
}

/// Whether a volume that the spec names without options was created with a plugin or with options.
fn is_reported_shared(view: &State, volume: &str, slot: u64) -> bool {
    let inventories = view.inventories();
    match view.claim(volume, slot) {
        Some(claim) => {
            inventories.get(claim.node).is_some_and(|inventory| inventory.shared.contains(volume))
        }
        None => inventories.iter().any(|inventory| inventory.shared.contains(volume)),
    }
}

struct ExpandedName {
    volume: String,
    /// Whether each slot has its own name.
    is_per_slot: bool,
}

/// Expands the templates in a mount source to the volume's name.
///
/// Returns `None` if the name depends on the node or the task, because no later task can need that
/// data. Also returns `None` for an invalid name, which the node rejects.
fn expand_name(task: &Task, source: &str) -> Option<ExpandedName> {
    if !source.contains("{{") {
        return is_volume_name(source)
            .then(|| ExpandedName { volume: source.to_owned(), is_per_slot: false });
    }

    let here = TemplateContext::of(task, None, "", &Platform::default());
    let name = expand_text(source, &here).ok()?;

    // Expand it again with other values, to find out what the name depends on.
    let other = || "other".to_owned();
    let elsewhere = TemplateContext {
        node_id: other(),
        node_hostname: other(),
        node_os: other(),
        node_architecture: other(),
        task_id: other(),
        task_name: other(),
        ..here.clone()
    };
    let next_slot = TemplateContext { task_slot: task.slot.wrapping_add(1).to_string(), ..here };
    let is_same = |facts| expand_text(source, facts).is_ok_and(|text| text == name);
    let is_per_slot = !is_same(&next_slot);
    if !is_same(&elsewhere) || !is_volume_name(&name) {
        return None;
    }

    Some(ExpandedName { volume: name, is_per_slot })
}
