//! Refuses the specs with which a member of a set could share or lose its data, and warns of sets
//! that cannot survive the loss of a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::State;
use members::{Member, Set};
use types::container::MountKind;
use types::members::{MEMBERS_MAX, SetId, is_member, member_name, slots};
use types::one_off::OneOff;
use types::service::UpdateOrder;
use types::{Refusal, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId, image_volume};
use volume_claims::continuity::mounts_of;
use volume_claims::{VolumeConflict, VolumeUse};

use super::joining;
use crate::hint;

type Result = std::result::Result<(), Refusal>;

/// Checks the spec of any service that is created or updated.
pub(crate) fn check(state: &State, old: Option<&Service>, spec: &ServiceSpec) -> Result {
    if is_member(spec) {
        check_mode(state, spec)?;
        check_mounts(spec)?;
    }
    check_sharing(state, old.map(|old| old.id), spec)?;

    let Some(old) = old.filter(|old| is_member(&old.spec) || is_member(spec)) else {
        return Ok(());
    };
    if is_member(spec) && SetId::of(&old.spec) != SetId::of(spec) {
        joining::check(state, old, spec)?;
    }
    check_data_is_kept(state, old, spec)
}

fn check_mode(state: &State, spec: &ServiceSpec) -> Result {
    let ServiceMode::Replicated { replicas } = spec.mode else {
        return Err(Refusal::new(
            format!(
                "x-members needs a fixed number of replicas, but the mode is {}",
                spec.mode.name()
            ),
            "use the mode replicated; each member gets its own node anyway",
        ));
    };
    if spec.options.autoscale.is_some() {
        return Err(Refusal::new(
            "x-members needs a fixed number of replicas, but the service is autoscaled",
            "remove x-scale",
        ));
    }
    if types::shared_network::joined(spec).is_some() {
        return Err(Refusal::new(
            "a member needs its own address, but the service joins the network of another",
            "remove network_mode, or set x-members on the other service",
        ));
    }

    let others = (SetId::of(spec).into_iter().flat_map(|id| state.services_of_set(id)))
        .filter(|other| other.spec.annotations.name != spec.annotations.name)
        .map(|other| *slots(&other.spec).end());
    if replicas.saturating_add(others.sum()) > MEMBERS_MAX {
        let cause = format!("a set can have at most {MEMBERS_MAX} members");
        return Err(Refusal::new(cause, "use fewer replicas, or several sets"));
    }
    Ok(())
}

/// Refuses the mounts whose data would not stay with a member.
fn check_mounts(spec: &ServiceSpec) -> Result {
    if let Some(path) = volume_claims::unpinned_paths(spec).next() {
        return Err(Refusal::new(
            format!("a member could start on a node that lacks its data in host path {path}"),
            "use a named volume, or set x-pin on the mount: true for data, false for other files",
        ));
    }

    for mount in mounts_of(spec).iter().filter(|mount| mount.kind == MountKind::Volume) {
        if mount.is_writable_anonymous_volume() {
            return Err(Refusal::new(
                format!("each new task would get an empty anonymous volume at {}", mount.target),
                "give the volume a name; each member gets its own copy",
            ));
        }
        if mount.is_replicated() {
            return Err(Refusal::new(
                format!(
                    "volume {:?} is replicated, but members copy their data themselves",
                    mount.source
                ),
                "use either x-replicated or x-members",
            ));
        }
    }
    Ok(())
}

/// Refuses a volume that is mounted by a member and by any other service.
fn check_sharing(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Result {
    // A renamed service is stopped while its successor starts. It is checked when it starts again.
    let is_exempt =
        |spec: &ServiceSpec| OneOff::of(spec).is_some() || spec.options.stopped.is_some();
    if is_exempt(spec) || volume_claims::named_volumes(spec).next().is_none() {
        return Ok(());
    }

    for other in state.services().iter().filter(|other| Some(other.id) != id) {
        if !(is_member(spec) || is_member(&other.spec)) || is_exempt(&other.spec) {
            continue;
        }

        let ours = volume_names(state, id, spec);
        let theirs = volume_names(state, Some(other.id), &other.spec);
        let shared = ours.iter().find(|(name, is_ours)| {
            theirs.get(*name).is_some_and(|is_theirs| **is_ours || *is_theirs)
        });
        if let Some((volume, _)) = shared {
            let name = &other.spec.annotations.name;
            return Err(Refusal::new(
                format!(
                    "a member needs its own volumes, but service {name} also mounts {volume:?}"
                ),
                "give each service its own volume; for files that need not follow a member, set \
                 x-pin: false on the volume",
            ));
        }
    }
    Ok(())
}

/// Returns the volumes that a service mounts, each with whether it belongs to a member.
fn volume_names(
    state: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
) -> BTreeMap<String, bool> {
    let written = volume_claims::named_volumes(spec).map(|mount| (mount.source.clone(), false));
    let mut names: BTreeMap<_, _> = written.collect();

    let spec = Arc::new(spec.clone());
    for slot in slots(&spec).chain([1]) {
        for used in volumes(state, &placeholder(id, &spec, slot)) {
            names.insert(used.volume, used.waits && is_member(&spec));
        }
    }
    names
}

/// Refuses a spec under which a member would lack a volume that it has written to.
fn check_data_is_kept(state: &State, old: &Service, spec: &ServiceSpec) -> Result {
    let new_spec = Arc::new(spec.clone());
    for slot in slots(&old.spec).filter(|slot| slots(spec).contains(slot)) {
        let before = placeholder(Some(old.id), &old.spec, slot);
        let after = placeholder(Some(old.id), &new_spec, slot);
        let kept = volumes(state, &after);

        for used in volumes(state, &before).iter().filter(|used| !used.mount.readonly) {
            let Some(claim) = used.claim(state).filter(|claim| claim.created) else {
                continue;
            };

            // The operator may have copied the data into the new volume.
            let continues = |new: &VolumeUse<'_>| {
                let holders = volume_claims::holders(state, &new.volume);
                new.volume == used.volume || (is_at(used, new) && holders.contains(&claim.node))
            };
            if !kept.iter().any(continues) {
                let name = member_name(if is_member(spec) { spec } else { &old.spec }, slot);
                return Err(Refusal::new(
                    format!("{name} would start without its data in volume {:?}", used.volume),
                    "keep the mount, or first copy the data into the new volume on each member's \
                     node; to give the data up, first remove x-members",
                ));
            }
        }
    }
    Ok(())
}

/// Returns whether two volumes are mounted at the same path.
fn is_at(old: &VolumeUse<'_>, new: &VolumeUse<'_>) -> bool {
    match image_volume::parse(&old.volume) {
        Some(name) => name.is_at(&new.mount.target),
        None => old.mount.target == new.mount.target,
    }
}

/// Returns a task like the one that a spec would get in a slot.
pub(super) fn placeholder(id: Option<ServiceId>, spec: &Arc<ServiceSpec>, slot: u64) -> Task {
    let service_id = Some(id.unwrap_or(ServiceId::MAX));
    Task { service_id, slot, ..Task::new(TaskId::MIN, spec.clone()) }
}

/// Returns the volumes of a task under its own spec, which need not be stored yet.
pub(super) fn volumes<'a>(state: &State, task: &'a Task) -> Vec<VolumeUse<'a>> {
    volume_claims::uses_under(state, task, task.service_spec.mode)
}

/// Returns the warnings about a stored service. Those about a whole set go to its first service.
pub(crate) fn warnings(state: &State, service: &Service) -> Vec<String> {
    let spec = &service.spec;
    let Some(id) = SetId::of(spec) else {
        return Vec::new();
    };

    let mut warnings = Vec::new();
    if spec.update.is_some_and(|config| config.order == UpdateOrder::StartFirst) {
        warnings.push("start-first has no effect, because a member never runs twice".to_owned());
    }

    let removed = placeholder(Some(service.id), spec, slots(spec).end() + 1);
    if volume_claims::uses(state, &removed).iter().any(|v| v.claim(state).is_some()) {
        warnings.push(format!(
            "the members that were removed from {} keep their volumes, and its program may still \
             count them; remove them with the program's own command",
            id.name
        ));
    }

    let set = Set::read(state, id);
    if set.members.first().is_some_and(|first| first.service.id == service.id) {
        warnings.extend(size_warnings(state, &set));
    }
    warnings.extend(shared_node_warning(state, &set, service));
    warnings
}

/// A removed member that comes back follows its data, even if another member has taken that node.
fn shared_node_warning(state: &State, set: &Set<'_>, service: &Service) -> Option<String> {
    let mut owners = BTreeMap::new();
    for member in &set.members {
        let Some(node) = member.data_node(state) else {
            continue;
        };
        let Some(other) = owners.insert(node, member) else {
            continue;
        };

        let concerns_service = [other.service.id, member.service.id].contains(&service.id);
        if concerns_service {
            return Some(format!(
                "{} and {} both have their data on node {}, so {}",
                other.name,
                member.name,
                state.node_name(node),
                effect_of_shared_node(state, other, member)
            ));
        }
    }
    None
}

/// A move does not separate two members that share a copy, because it takes both claims along.
fn effect_of_shared_node(state: &State, first: &Member<'_>, second: &Member<'_>) -> String {
    // The lower slot gets a shared copy, unless the higher one already uses it.
    let is_used_by_second =
        second.task.is_some_and(|task| task.is_active() && task.node_id == second.data_node(state));
    let waiting = if is_used_by_second { first } else { second };

    match scheduler::pinning::binding(state, &waiting.placeholder()) {
        Err(VolumeConflict::SharedCopy { volume, slot }) => {
            format!("only one of them starts; {}", hint::separate_copy(&volume, slot))
        }
        _ => "they fail together; move the volumes of one of them to another node".to_owned(),
    }
}

fn size_warnings(state: &State, set: &Set<'_>) -> Vec<String> {
    let name = set.id.name;
    let count = set.members.len();
    let mut warnings = Vec::new();
    if count == 1 {
        warnings.push(format!(
            "{name} has only one member, so it is down whenever that member is; run three \
             replicas, or give three services the same name in x-members"
        ));
    } else if count == 2 {
        warnings.push(format!(
            "{name} has only two members, so it has no majority while one is away; run three"
        ));
    }

    let nodes = state.nodes().iter().filter(|node| {
        let mut specs = set.members.iter().map(|member| &member.service.spec.task);
        !node.is_witness() && specs.any(|spec| constraint::constraints_hold(node, spec))
    });
    let nodes = nodes.count();
    if nodes < count && !state.nodes().is_empty() {
        warnings.push(format!(
            "each of the {count} members of {name} needs its own node, but only {nodes} can run \
             them; add nodes, or run fewer members"
        ));
    }
    warnings
}
