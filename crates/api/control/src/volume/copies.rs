//! How many copies a volume has: the checks of that setting, the reports about data for which
//! nobody has chosen, and the choice among copies that already differ.

use std::collections::BTreeSet;

use cluster_state::{Draft, State};
use types::claim::{COPIES_LABEL, Copies, PIN_LABEL};
use types::container::{Mount, MountKind};
use types::level::SINGLE_COPIES;
use types::service::PublishMode;
use types::{Entropy, NodeId, ServiceMode, ServiceSpec, host_path};
use volume_claims::{VolumeUse, separate_copies};
use wire::swarm::v1 as pb;

use super::groups::listed;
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
pub(super) fn check(state: &State, spec: &ServiceSpec, one: &VolumeUse<'_>) -> Result<()> {
    if one.mount.copies() != Some(Copies::One) || !one.waits || one.is_per_slot {
        return Ok(());
    }
    let volume = &one.volume;
    if let Some(obstacle) = replica_limit(spec) {
        return refuse(
            &format!("all replicas must run on the node of volume {volume:?}, but {obstacle}"),
            "remove that setting, or set x-copies: per-node to give each node its own copy",
        );
    }
    match separate_copies(state, volume) {
        Some(nodes) if !volume_claims::is_single_copy(state, volume) => refuse(
            &describe_split(state, &format!("volume {volume:?}"), &nodes),
            &choose_hint(volume),
        ),
        _ => Ok(()),
    }
}

/// What keeps the replicas of a spec from sharing a node.
fn replica_limit(spec: &ServiceSpec) -> Option<String> {
    let ServiceMode::Replicated { replicas } = spec.mode else {
        return None;
    };
    let replicas = spec.options.autoscale.map_or(replicas, |a| a.max);
    let limit = spec.task.placement.as_ref().map_or(0, |p| p.max_replicas);
    if (1..replicas).contains(&limit) {
        return Some(format!("a node may run only {limit} of the {replicas}"));
    }
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let fixed = ports.find(|p| p.publish_mode == PublishMode::Host && p.published_port != 0);
    let port = fixed.filter(|_| replicas > 1)?.published_port;
    Some(format!("only one can publish port {port} in host mode"))
}

fn describe_split(state: &State, what: &str, nodes: &BTreeSet<NodeId>) -> String {
    let nodes = listed(nodes.iter().map(|node| state.node_name(*node)));
    format!("{what} has separate copies on nodes {nodes}")
}

fn choose_hint(volume: &str) -> String {
    format!(
        "merge what you need into one copy, select it with \
         `swarmctl volume pin --all-slots {volume} NODE`, and deploy with x-copies: one; to keep \
         a copy on each node, set x-copies: per-node"
    )
}

/// How to end a warning about a volume whose replicas have copies of their own.
pub(super) fn confirmation(state: &State) -> &'static str {
    if state.feature_level() >= SINGLE_COPIES {
        "set x-copies to one or per-node"
    } else {
        "set x-pin to true or false to confirm this"
    }
}

/// Reports a volume that some task writes to, and of which replicas have used several copies
/// although nobody asked for that.
pub(super) fn split(state: &State, volume: &str, users: &Users) -> Option<pb::VolumeProblem> {
    let tasks = users.tasks.iter().filter(|user| user.slot.is_some());
    let is_written = tasks.clone().any(|user| !user.mount.readonly);
    if !is_written || tasks.clone().all(|user| user.mount.has_chosen_placement()) {
        return None;
    }
    let nodes = separate_copies(state, volume)?;
    Some(pb::VolumeProblem {
        kind: "split".to_owned(),
        message: describe_split(state, &format!("volume {volume:?}"), &nodes),
        hint: choose_hint(volume),
    })
}

/// The number of nodes that a spec's constraints allow, up to 2.
fn allowed_nodes(state: &State, spec: &ServiceSpec) -> usize {
    let placement = spec.task.placement.as_ref();
    let all = state.nodes().iter();
    let allowed =
        all.filter(|n| placement.is_none_or(|p| constraint::check_all(&p.constraints, n)));
    allowed.take(2).count()
}

fn describe_unpinned(path: &str) -> String {
    format!(
        "host path {path:?} is not pinned, so a task can start on another node without its data"
    )
}

const UNPINNED_HINT: &str = "set x-copies on the mount to one, per-node or shared, or constrain \
                             the service to one node";

/// Warns of writable host paths that a task leaves behind when it fails over.
pub(super) fn path_warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let is_constrained = (spec.task.placement.iter()).any(|p| !p.constraints.is_empty());
    let paths: BTreeSet<_> = volume_claims::unpinned_paths(spec).collect();
    let at_risk = |_: &&str| !is_constrained || allowed_nodes(state, spec) > 1;
    let warning = |path| format!("{}; {UNPINNED_HINT}", describe_unpinned(path));
    paths.into_iter().filter(at_risk).map(warning).collect()
}

/// Returns a problem for each service that can leave the data of a host path behind, or has already
/// done so, with the name of the service.
pub(crate) fn path_problems(state: &State) -> Vec<(&str, pb::VolumeProblem)> {
    let mut all = Vec::new();
    for spec in state.services().iter().map(|service| &service.spec) {
        let mut problems: Vec<_> = volume_claims::unpinned_mounts(spec)
            .filter(|_| allowed_nodes(state, spec) > 1)
            .map(|(mount, path)| path_problem(state, mount, path))
            .collect();
        // A service has one alert of each kind.
        problems.sort_by(|a, b| a.kind.cmp(&b.kind));
        problems.dedup_by(|a, b| a.kind == b.kind);
        let name = spec.annotations.name.as_str();
        all.extend(problems.into_iter().map(|problem| (name, problem)));
    }
    all
}

fn path_problem(state: &State, mount: &Mount, path: &str) -> pb::VolumeProblem {
    let derived = (mount.kind == MountKind::Bind).then(|| host_path::volume_name(path));
    let split = derived.and_then(|volume| Some((separate_copies(state, &volume)?, volume)));
    match split {
        Some((nodes, volume)) => pb::VolumeProblem {
            kind: "split".to_owned(),
            message: describe_split(state, &format!("host path {path:?}"), &nodes),
            hint: choose_hint(&volume),
        },
        None => pb::VolumeProblem {
            kind: "unpinned".to_owned(),
            message: describe_unpinned(path),
            hint: UNPINNED_HINT.to_owned(),
        },
    }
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
    let claimed = draft.state().claims_of(&request.name).map(|c| c.slot);
    let slots: BTreeSet<_> = claimed.chain([1]).collect();
    let mut response = pb::PinVolumeResponse::default();
    for slot in slots {
        let one = pb::PinVolumeRequest { slot, all_slots: false, ..request.clone() };
        let pinned = super::pin(draft, &one, entropy)?;
        response.replaced_tasks.extend(pinned.replaced_tasks);
        // The claim of slot 1 is the one that stays.
        if slot == 1 {
            response.warning = pinned.warning;
        }
    }
    Ok(response)
}
