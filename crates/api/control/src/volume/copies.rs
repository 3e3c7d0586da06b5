//! Checks `x-copies`, which says whether a volume has one copy, one per node, or shared storage.
//!
//! Replicas of an earlier release may have written to separate copies without that setting. This
//! module also reports such volumes and host paths, and lets an operator select the copy that
//! stays.

use std::collections::BTreeSet;

use cluster_state::{Draft, State};
use types::claim::{COPIES_LABEL, Copies, PIN_LABEL};
use types::container::Mount;
use types::service::PublishMode;
use types::{Entropy, NodeId, ServiceMode, ServiceSpec};
use volume_claims::{FIRST_COPY, VolumeUse, separate_copies};
use wire::swarm::v1 as pb;

use super::groups::join_names;
use super::list::Users;
use super::{Result, refuse};
use crate::error::ControlError;

/// Refuses an unknown number of copies, or one that contradicts the pin label.
pub(super) fn check_label(mount: &Mount) -> Result<()> {
    let Some(text) = mount.volume_label(COPIES_LABEL) else {
        return Ok(());
    };

    let why = match (text.parse::<Copies>(), mount.volume_flag(PIN_LABEL)) {
        (Err(why), _) => format!("{why}, not {text:?}"),
        (Ok(Copies::One), Some(pin @ false)) | (Ok(Copies::Shared), Some(pin @ true)) => {
            format!("{text} contradicts {PIN_LABEL}={pin}")
        }
        _ => return Ok(()),
    };
    Err(ControlError::Argument(format!("label {COPIES_LABEL} of volume {:?}: {why}", mount.source)))
}

/// Refuses to treat a volume as one copy while it has several, or if its replicas cannot all run on
/// one node.
pub(super) fn check(state: &State, spec: &ServiceSpec, used: &VolumeUse<'_>) -> Result<()> {
    if used.mount.copies() != Some(Copies::One) || !used.waits || used.is_per_slot {
        return Ok(());
    }

    let volume = &used.volume;
    if let Some(obstacle) = colocation_obstacle(spec) {
        return refuse(
            &format!("all replicas must run on the node of volume {volume:?}, but {obstacle}"),
            "remove that setting, or set x-copies: per-node to give each node its own copy",
        );
    }

    if let Some(nodes) = separate_copies(state, volume)
        && !volume_claims::is_single_copy(state, volume)
        && !is_command_of_member(state, spec, volume)
    {
        let cause = describe_split(state, &format!("volume {volume:?}"), &nodes);
        return refuse(&cause, &choose_hint(volume));
    }
    Ok(())
}

/// Whether a one-off command mounts the volume of a set. It gets the copy of the first member.
fn is_command_of_member(state: &State, spec: &ServiceSpec, volume: &str) -> bool {
    let members = state.services().iter().filter(|other| types::members::is_member(&other.spec));
    let mut mounts = members.flat_map(|member| volume_claims::named_volumes(&member.spec));
    types::one_off::OneOff::of(spec).is_some() && mounts.any(|mount| mount.source == volume)
}

/// What keeps the replicas of a spec from sharing a node.
fn colocation_obstacle(spec: &ServiceSpec) -> Option<String> {
    let ServiceMode::Replicated { replicas } = spec.mode else {
        return None;
    };
    let replicas = spec.options.autoscale.map_or(replicas, |autoscale| autoscale.max);
    if replicas <= 1 {
        return None;
    }

    let limit = spec.task.placement.as_ref().map_or(0, |placement| placement.max_replicas);
    if (1..replicas).contains(&limit) {
        return Some(format!("a node may run only {limit} of the {replicas}"));
    }

    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let port = ports
        .find(|port| port.publish_mode == PublishMode::Host && port.published_port != 0)?
        .published_port;
    Some(format!("only one can publish port {port} in host mode"))
}

fn describe_split(state: &State, what: &str, nodes: &BTreeSet<NodeId>) -> String {
    let nodes = join_names(nodes.iter().map(|node| state.node_name(*node)));
    format!("{what} has separate copies on nodes {nodes}")
}

fn choose_hint(volume: &str) -> String {
    format!(
        "merge what you need into one copy, and select it with \
         `swarmctl volume pin --all-slots {volume} NODE`; to keep a copy on each node, set \
         x-copies: per-node"
    )
}

/// How to end a warning about a volume whose replicas have copies of their own.
pub(super) const CONFIRMATION_HINT: &str = "set x-copies to one or per-node";

/// Reports a volume that some task writes to, and of which replicas have used several copies
/// although nobody asked for that.
pub(super) fn split(state: &State, volume: &str, users: &Users) -> Option<pb::VolumeProblem> {
    let tasks = users.tasks.iter().filter(|user| user.slot.is_some());
    let is_written = tasks.clone().any(|user| !user.mount.readonly);
    let has_members = tasks.clone().any(|user| types::members::is_member(&user.task.service_spec));
    let is_meant = tasks.clone().all(|user| {
        // A task outlives a change of its service's limit.
        let service = user.task.service_id.and_then(|id| state.services().get(id));
        let spec = service.map_or(&user.task.service_spec, |service| &service.spec);
        user.mount.has_chosen_placement() || volume_claims::is_limited_per_node(spec)
    });
    if !is_written || has_members || is_meant {
        return None;
    }

    let nodes = separate_copies(state, volume)?;
    Some(pb::VolumeProblem {
        kind: "split".to_owned(),
        message: describe_split(state, &format!("volume {volume:?}"), &nodes),
        hint: choose_hint(volume),
    })
}

/// Returns a problem for each service that writes to separate copies of a host path, and therefore
/// waits for none of them, with the name of the service.
pub fn path_problems(state: &State) -> Vec<(&str, pb::VolumeProblem)> {
    let mut problems = Vec::new();
    for spec in state.services().iter().map(|service| &service.spec) {
        if let Some((local, nodes)) = volume_claims::split_path(state, spec) {
            let problem = pb::VolumeProblem {
                kind: "split".to_owned(),
                message: describe_split(state, &format!("host path {:?}", local.path), &nodes),
                hint: choose_hint(&local.volume),
            };
            problems.push((spec.annotations.name.as_str(), problem));
        }
    }
    problems
}

/// Pins the claims of all replicas to one node. The other copies stay on their nodes, unclaimed.
pub(super) fn pin_all_slots(
    draft: &mut Draft,
    request: &pb::PinVolumeRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::PinVolumeResponse> {
    if request.slot != 0 {
        let why = "slot: cannot be combined with all_slots";
        return Err(ControlError::Argument(why.to_owned()));
    }

    let claimed = draft.state().claims_of(&request.name).map(|claim| claim.slot);
    let slots: BTreeSet<_> = claimed.chain([FIRST_COPY]).collect();

    let mut response = pb::PinVolumeResponse::default();
    for slot in slots {
        let slot_request = pb::PinVolumeRequest { slot, all_slots: false, ..request.clone() };
        let pinned = super::pin(draft, &slot_request, entropy)?;
        response.replaced_tasks.extend(pinned.replaced_tasks);

        // The claim of the first copy is the one that stays.
        if slot == FIRST_COPY {
            response.warning = pinned.warning;
        }
    }
    Ok(response)
}
