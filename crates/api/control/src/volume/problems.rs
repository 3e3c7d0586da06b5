//! The problems of volumes, with hints for fixing them.

use cluster_state::State;
use types::{Availability, Capability, Claim, NodeId, Task, TaskState};
use volume_claims::sole_writer::awaited_mount;
use volume_claims::stock_engines::{self, DroppedData};
use volume_claims::{RequiredNodes, VolumeConflict};
use wire::swarm::v1 as pb;

use super::list::{User, Users, short_name};
use super::{generations, setbacks};
use crate::hint::{self, activate};

/// Maximum number of problems that are reported for one volume.
const PROBLEMS_MAX: usize = 10;

fn problem(kind: &str, message: String, hint: String) -> pb::VolumeProblem {
    let kind = kind.to_owned();
    pb::VolumeProblem { kind, message, hint }
}

fn host(state: &State, node: NodeId) -> String {
    hint::node(state, node)
}

/// The problems of one volume.
pub(super) fn of(state: &State, volume: &str, users: &Users) -> Vec<pb::VolumeProblem> {
    let of_tasks = users.tasks.iter().filter_map(|user| {
        waiting(state, volume, user.task).or_else(|| divergence(state, volume, user))
    });
    let claims = state.claims_of(volume).filter(|claim| claim.pinned);
    let of_claims = claims.filter_map(|c| {
        let found = generations::problem(state, c).or_else(|| missing(state, c));
        found.or_else(|| left_behind(state, c)).or_else(|| generations::newer_writes(state, c))
    });
    let of_claims = of_claims.chain(super::copies::split(state, volume, users));
    let of_group = super::replication::problem(state, volume, users);
    let of_mounts = state.claims_of(volume).filter_map(|claim| unmounted(state, claim, users));
    let setbacks = state.claims_of(volume).filter_map(|claim| setbacks::problem(state, claim));
    let all = setbacks.chain(of_group).chain(of_tasks).chain(of_claims).chain(of_mounts);
    all.take(PROBLEMS_MAX).collect()
}

/// What an operator can do about a task that waits because of its volumes.
pub(crate) fn hint(state: &State, task: &Task) -> Option<String> {
    cause_of_wait(state, task).map(|cause| cause.hint)
}

fn waiting(state: &State, volume: &str, task: &Task) -> Option<pb::VolumeProblem> {
    let cause = cause_of_wait(state, task).filter(|cause| cause.volume == volume)?;
    let why = crate::task::stranded(state, task).unwrap_or_else(|| task.status.err.to_string());

    // A node is also down while its engine hangs, and its containers then keep running.
    let name = short_name(task);
    let message = if state.is_stranded(task) {
        format!("the state of task {name} is unknown: {why}")
    } else {
        format!("task {name} is not running: {why}")
    };
    Some(problem("waiting", message, cause.hint))
}

/// The volume that a task waits for, and the remedy.
struct CauseOfWait {
    volume: String,
    hint: String,
}

fn cause_of_wait(state: &State, task: &Task) -> Option<CauseOfWait> {
    let is_pending = task.status.state == TaskState::Pending && !task.status.err.is_empty();
    let is_stranded = task.node_id.is_some_and(|node| state.is_node_lost(node));
    if !task.is_runnable() || !(is_pending || is_stranded) {
        return None;
    }

    // The data on shared storage needs no recovery.
    if is_stranded
        && volume_claims::pinned_volume(state, task).is_none()
        && let Some(mount) = awaited_mount(state, task, &task.service_spec)
    {
        let hint = "bring the node back, or remove it if it is off for good".to_owned();
        return Some(CauseOfWait { volume: mount.source.clone(), hint });
    }

    match scheduler::pinning::binding(state, task) {
        Ok(binding) => {
            let required = binding.required?;
            let hint = remedy_for_required_node(state, &required);
            Some(CauseOfWait { volume: required.volume, hint })
        }
        Err(VolumeConflict::NoNodeForMember { .. }) => None,
        Err(conflict) => Some(CauseOfWait {
            volume: conflict.volume().to_owned(),
            hint: on_conflict(state, &conflict),
        }),
    }
}

/// The remedy for a task that cannot run on the node that has its volume.
fn remedy_for_required_node(
    state: &State,
    required @ RequiredNodes { volume, nodes }: &RequiredNodes,
) -> String {
    if required.is_path() {
        return format!("copy {volume} to a node that can run the task");
    }
    if state.replication_group_of(volume).is_some() {
        return super::replication::remedy(state, volume);
    }
    let elsewhere =
        format!("copy the data to another node and run `swarmctl volume pin {volume} NODE`");
    let node = nodes.first().and_then(|id| state.nodes().get(*id));
    let Some(node) = node.filter(|node| !state.is_node_lost(node.id)) else {
        let lost = nodes.first();
        return lost.map_or(elsewhere, |lost| remedy_for_lost_node(state, volume, *lost));
    };
    let host = host(state, node.id);
    let elsewhere = if state.inventories().contains(node.id) {
        format!("move the data with swarmctl volume move {volume} NODE")
    } else {
        elsewhere
    };
    match node.spec.availability {
        Availability::Active => format!("make node {host} fit the task, or {elsewhere}"),
        _ => format!("{}; or {elsewhere}", activate(&host)),
    }
}

/// The remedy for a volume whose node is down or has been removed.
fn remedy_for_lost_node(state: &State, volume: &str, lost: NodeId) -> String {
    if let Some(new) = volume_operations::rejoined_holder(state, lost, volume) {
        let pin = hint::use_rejoined(volume, new);
        return format!("the machine has joined again; {pin}");
    }
    let restore = format!("{} shows its backups and restores them", hint::recover(state, lost));
    // A restored cluster state has no record of later backups, so any target may hold one.
    let may_have_backup = state.targets().iter().any(|target| target.is_confirmed);
    match (state.nodes().contains(lost), may_have_backup) {
        (true, true) => format!("bring the node back; if it is off for good, {restore}"),
        (true, false) => format!("bring the node back; {}", hint::start_empty(state, lost)),
        (false, true) => restore,
        (false, false) => hint::start_empty(state, lost),
    }
}

/// The remedy for volumes of one task that are on different nodes, if a command can join them.
fn remedy_for_split(state: &State, sides: [&RequiredNodes; 2]) -> Option<String> {
    let [a, b] = sides.map(|side| Some((side.volume.as_str(), *side.nodes.first()?)));
    let is_path = sides.map(RequiredNodes::is_path);
    let sides = [a?, b?];
    if is_path[1] {
        let [(volume, home), (path, holder)] = sides;
        let copy = format!("copy {path} to node {}", host(state, home));
        let or_move = format!("{copy}, or {}", bring_together(state, volume, holder));
        return Some(if is_path[0] { copy } else { or_move });
    }
    if let Some((volume, lost)) = sides.iter().find(|(_, node)| state.is_node_lost(*node)) {
        return Some(remedy_for_lost_node(state, volume, *lost));
    }
    let [(_, to), (volume, from)] = sides;
    let is_claimed = state.claims_of(volume).map(|c| c.node).eq([from]);
    let can_move = is_claimed && [to, from].iter().all(|n| state.inventories().contains(*n));
    can_move.then(|| bring_together(state, volume, to))
}

fn bring_together(state: &State, volume: &str, node: NodeId) -> String {
    let to = host(state, node);
    format!("bring them together with `swarmctl volume move {volume} {to}`")
}

/// The remedy for a task whose volumes allow it no node.
pub(super) fn on_conflict(state: &State, conflict: &VolumeConflict) -> String {
    let volume = conflict.volume();
    let pin = format!("`swarmctl volume pin {volume} NODE`");
    match conflict {
        VolumeConflict::Split(a, b) => remedy_for_split(state, [a, b])
            .unwrap_or_else(|| format!("copy the data of both volumes to one node and run {pin}")),
        VolumeConflict::Ambiguous(_) => format!("select the copy to use with {pin}"),
        VolumeConflict::NoCommonNode(_) => "let one node satisfy all of these services".to_owned(),
        VolumeConflict::NoNodeForMember { .. } => "add a node, or run fewer members".to_owned(),
        VolumeConflict::UnknownPath { node: None, .. } => "let that service start".to_owned(),
        VolumeConflict::UnknownPath { node: Some(node), .. } => format!(
            "a node answers within seconds if it is up and its engine lists its volumes; to start \
             without it, add the constraint node.id!={node}"
        ),
        VolumeConflict::LeftInContainer { service, .. } => remedy_for_dropped_data(service),
        VolumeConflict::Held(_) => "wait for the restore or the move to end".to_owned(),
        VolumeConflict::SharedCopy { slot, .. } => hint::separate_copy(volume, *slot),
        VolumeConflict::Replicating(_) => super::replication::remedy(state, volume),
        VolumeConflict::NotFound(_) => format!(
            "create the volume on a node; if that node is a stock Docker Engine, also run {pin}"
        ),
    }
}

/// Returns whether the node has reported that a claimed volume is gone. A report that is older than
/// the claim does not count.
pub(super) fn is_missing(state: &State, claim: &Claim) -> bool {
    let inventory = state.inventories().get(claim.node);
    let is_newer = |version| version > claim.meta.version;
    claim.created
        && state.replication_group_of(&claim.volume).is_none()
        && can_report_volume(state, claim)
        && inventory.is_some_and(|i| is_newer(i.meta.version) && !i.contains(&claim.volume))
        && !is_bound_by_running_task(state, claim)
        && !volume_claims::is_plain_bind(state, claim)
}

/// Returns whether the node of a claim would report its volume. A node without the capability
/// mounts a host path as a plain bind, and never reports it.
fn can_report_volume(state: &State, claim: &Claim) -> bool {
    !types::host_path::is_derived_name(&claim.volume)
        || state.nodes().get(claim.node).is_some_and(|node| node.has(Capability::HostPaths))
}

/// A task that has started before its node was upgraded still has the plain bind of a host path.
fn is_bound_by_running_task(state: &State, claim: &Claim) -> bool {
    types::host_path::is_derived_name(&claim.volume)
        && state
            .tasks()
            .on_node(claim.node)
            .filter(|task| task.status.state == TaskState::Running)
            .flat_map(|task| volume_claims::named_volumes(&task.service_spec))
            .any(|mount| mount.source == claim.volume)
}

fn missing(state: &State, claim: &Claim) -> Option<pb::VolumeProblem> {
    let (volume, host) = (&claim.volume, host(state, claim.node));
    is_missing(state, claim).then(|| {
        let hint = format!(
            "restore the data into a volume of that name on {host}, or run \
             `swarmctl volume rm {volume}` to start empty"
        );
        let message = format!("volume {volume:?} no longer exists on node {host}");
        problem("missing", message, hint)
    })
}

/// Reports a volume whose claim has moved to another node without its data.
fn left_behind(state: &State, claim: &Claim) -> Option<pb::VolumeProblem> {
    let first = *claim.left_on.first()?;
    let (earlier, now) = (host(state, first), host(state, claim.node));
    let volume = &claim.volume;
    let message = format!(
        "volume {volume:?} is now used on node {now}, but its earlier data is on node {earlier}"
    );
    // The removal of a node does not show that the operator knows of this loss, so the warning
    // stays. There is no copy left to choose, though.
    let has_choice = claim.left_on.iter().any(|id| state.nodes().contains(*id));
    let hint = if has_choice {
        format!("run `swarmctl volume pin {volume} NODE` with the node whose data you want to keep")
    } else {
        format!(
            "node {earlier} was removed; to continue without its data and end this warning, run {}",
            generations::pin(state, claim, claim.node)
        )
    };
    Some(problem("left-behind", message, hint))
}

/// Reports data that a changed mount has left behind.
fn unmounted(state: &State, claim: &Claim, users: &Users) -> Option<pb::VolumeProblem> {
    // The failure action of a service returns it to its data without clearing the mark.
    let service = claim.left_by.as_deref().filter(|service| !users.services.contains(service))?;

    let volume = &claim.volume;
    let message = format!(
        "service {service} no longer mounts volume {volume:?}, whose data is on node {}",
        host(state, claim.node)
    );
    let mut hint = format!("mount it again, or delete it with `swarmctl volume rm {volume}`");
    if state.replication_group_of(volume).is_none() {
        let pin = generations::pin(state, claim, claim.node);
        hint = format!("{hint}; to keep it and end this warning, run {pin}");
    }
    Some(problem("unmounted", message, hint))
}

/// Reports a task that runs on a node other than the one that its volume is claimed on. The task's
/// replacement will run on the claimed node, and see different data.
fn divergence(state: &State, volume: &str, user: &User<'_>) -> Option<pb::VolumeProblem> {
    let task = Some(user.task).filter(|task| user.waits && task.is_runnable())?;
    let claim = state.claim(volume, user.slot?)?;
    let node = task.node_id.filter(|node| *node != claim.node)?;
    let message = format!(
        "task {} uses volume {volume:?} on node {}, but the volume is claimed on node {}",
        short_name(task),
        host(state, node),
        host(state, claim.node),
    );
    let hint = format!(
        "select the copy to use with `swarmctl volume pin {volume} NODE`; if each node is meant \
         to have its own copy, set x-pin: false for the volume"
    );
    Some(problem("diverged", message, hint))
}

/// Returns a problem for each service with data that its stock engine will not keep, with the name
/// of the service.
pub fn dropped_data(state: &State) -> Vec<(&str, pb::VolumeProblem)> {
    let mut problems = Vec::new();
    for DroppedData { task, node, what } in stock_engines::dropped_data(state) {
        let service = task.service_annotations().name.as_str();
        let node = host(state, node);
        let message = format!(
            "service {service} keeps {what} in an anonymous volume on node {node}, whose stock \
             Docker Engine gives the next task an empty one"
        );
        problems.push((service, problem("not-kept", message, remedy_for_dropped_data(service))));
    }
    problems
}

fn remedy_for_dropped_data(service: &str) -> String {
    let label = format!("{}=false", types::image_volume::LABEL);
    format!(
        "copy the files out of the container, and then mount a named volume there; if they are not \
         needed, run `swarmctl service update --container-label-add {label} {service}`"
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use types::node::NodeDescription;
    use types::{
        Capability, ClaimId, Inventory, Node, NodeId, NodeSpec, Task, TaskState, Timestamp,
        host_path,
    };

    use super::{Claim, is_missing, left_behind};

    #[test]
    fn data_on_a_removed_node_is_reported_with_the_command_that_accepts_its_loss() {
        let [now, earlier] = [1, 2].map(|n| NodeId::from_u128(n).unwrap());
        let mut claim = Claim::new(ClaimId::MIN, "data", 1, now);
        claim.left_on = vec![earlier];
        let hint = |nodes: &[NodeId]| {
            let nodes = nodes.iter().map(|id| Node::new(*id, NodeSpec::default()).into());
            let state = test_state::state_with(Timestamp::ZERO, nodes);
            left_behind(&state, &claim).unwrap().hint
        };
        assert!(hint(&[now, earlier]).contains("volume pin data NODE"));
        assert!(hint(&[now]).ends_with(&format!("`swarmctl volume pin data {now}`")));
    }

    #[test]
    fn a_host_path_is_missing_only_on_a_node_that_reports_host_paths() {
        let path = host_path::volume_name("/srv/db");
        for (volume, plugins, expected) in [
            ("data", vec![], true),
            (path.as_str(), vec![], false),
            (path.as_str(), vec![Capability::HostPaths], true),
        ] {
            let mut description = NodeDescription::default();
            description.engine.plugins.extend(plugins);
            let mut node = Node::new(NodeId::MIN, NodeSpec::default());
            node.description = Some(Arc::new(description));
            let cluster = types::Cluster {
                feature_level: types::level::NEWEST,
                ..types::Cluster::new(types::ClusterId::MIN, <_>::default())
            };
            let inventory = Inventory {
                id: node.id,
                meta: <_>::default(),
                local: <_>::default(),
                shared: <_>::default(),
                empty: std::collections::BTreeSet::new(),
                unnamed: std::collections::BTreeSet::new(),
                network_mounts: std::collections::BTreeSet::new(),
                paths: std::collections::BTreeMap::new(),
                is_disk_full: false,
                replication: <_>::default(),
                generations: <_>::default(),
            };
            let mut claim = Claim::new(ClaimId::MIN, volume, 1, node.id);
            claim.created = true;
            let mut mounting = test_state::specs::service("db");
            mounting.task.container_mut().unwrap().mounts =
                vec![test_state::mounts::volume(volume, &[])];
            let service = types::Service::new(types::ServiceId::MIN, mounting);
            let objects = [cluster.into(), node.into(), service.into(), inventory.into()];
            let state = test_state::state_with(Timestamp::ZERO, objects);
            assert_eq!(is_missing(&state, &claim), expected, "{volume}");

            // The node was upgraded under a task that has bound the path directly.
            let mut spec = types::ServiceSpec::default();
            spec.task.container_mut().unwrap().mounts =
                vec![test_state::mounts::volume(volume, &[])];
            let mut task =
                Task { node_id: Some(NodeId::MIN), ..Task::new(types::TaskId::MIN, spec) };
            task.status.state = TaskState::Running;
            let mut draft = cluster_state::Draft::new(&state, Timestamp::ZERO);
            crate::crud::run(&mut draft, cluster_state::Action::Create(task.into())).unwrap();
            assert_eq!(is_missing(draft.state(), &claim), volume == "data", "{volume}");
        }
    }
}
