//! Which volumes move together, where they may go, and the commit of a move.
//!
//! A move never changes the data on its source. Until the commit it can therefore fail in any
//! phase, and the tasks start again where they were.

use std::collections::BTreeSet;

use cluster_state::{Action, State};
use types::one_off::OneOff;
use types::operation::{Move, OperationKind, OperationOutcome, Phase};
use types::{Availability, Claim, Meta, Node, NodeId, Operation, OperationId, Task};
use volume_claims::Group;
use volume_claims::{Data, next_generation, single_namespace};

use crate::generations::check_current;
use crate::history::History;
use crate::progress::fail;
use crate::request::{Refusal, Result, busy, check_capacity, check_node, slot_of};
use crate::schedule::{Subject, lasting_services, tasks_of};

/// Maximum number of claims that move together.
const CLAIMS_MAX: usize = 64;

/// A move that an operator asks for.
#[derive(Debug, Clone, Default)]
pub struct MoveRequest {
    /// The volume.
    pub volume: String,
    /// Slot of its claim; `None` if it has only one.
    pub slot: Option<u64>,
    /// The destination; `None` for the node that fits and has the fewest claims.
    pub to: Option<NodeId>,
    /// Nodes that must not be chosen.
    pub avoided: BTreeSet<NodeId>,
}

/// The action that starts a move with this ID.
///
/// # Errors
/// If the data cannot be read, or its tasks could not run on the destination.
pub fn start_move(view: &State, id: OperationId, request: &MoveRequest) -> Result<Action> {
    check_capacity(view)?;
    let volume = &request.volume;
    let subject = (volume.clone(), slot_of(view, volume, request.slot)?);
    let claim = view.claim(volume, subject.1).ok_or_else(|| {
        let hint = "check its name and slot; pin a volume that no service uses to its node first";
        Refusal::new(format!("volume {volume:?} is not claimed on any node"), hint)
    })?;
    let from = check_node(view, claim.node, "bring the node back, or restore a backup")?;
    let claims = group(view, &subject, from);
    let moved = Move { from, claims };
    check_source(view, &moved)?;
    let node = match request.to {
        Some(node) => check_destination(view, &moved, node).map(|()| node)?,
        None => choose(view, &moved, &request.avoided)?,
    };
    let operation = Operation {
        id,
        meta: Meta::default(),
        volume: subject.0,
        slot: subject.1,
        node,
        target: String::new(),
        work: OperationKind::Move(moved),
        phase: Phase::Assigned,
        outcome: OperationOutcome::default(),
    };
    Ok(Action::Create(operation.into()))
}

/// Builds a placeholder task for each slot of each service with claims, and returns it with the
/// claims that it needs. Stored tasks are not used, because a service that is scaled to 0 has none,
/// and its volumes must still move together.
fn demands(view: &State) -> Vec<(Task, BTreeSet<Subject>)> {
    let services = lasting_services(view);
    let stateful = services.filter(|service| volume_claims::may_have_claims(&service.spec));
    let with_claims = |task: Task| {
        let all = volume_claims::uses(view, &task).into_iter();
        let claims = all.filter_map(|one| Some((one.volume, one.slot?))).collect();
        (task, claims)
    };
    let tasks = stateful.flat_map(|service| tasks_of(service));
    tasks.map(with_claims).collect()
}

/// Returns the tasks that need one of these claims, and those that share a network namespace with
/// them.
pub(crate) fn tasks_using(view: &State, claims: &BTreeSet<Subject>) -> impl Iterator<Item = Task> {
    let all = demands(view).into_iter();
    let users = all.filter_map(|(task, needed)| (!needed.is_disjoint(claims)).then_some(task));
    let users: Vec<_> = users.collect();
    let specs = users.iter().map(|task| &task.service_spec);
    let shared: BTreeSet<_> = specs.filter_map(|spec| single_namespace(view, spec)).collect();
    let peers = lasting_services(view).filter(|service| {
        single_namespace(view, &service.spec).is_some_and(|name| shared.contains(name))
            && users.iter().all(|task| task.service_id != Some(service.id))
    });
    let peers: Vec<_> = peers.flat_map(|service| tasks_of(service)).collect();
    users.into_iter().chain(peers)
}

/// Returns the claims on `node` that must move together with `first`: claims that the same task
/// needs, that have the same volume name, or whose host paths overlap, transitively.
pub(crate) fn group(view: &State, first: &Subject, node: NodeId) -> BTreeSet<Subject> {
    let (demands, mut group) = (demands(view), BTreeSet::new());
    let (mut open, mut connected) = (vec![first.clone()], BTreeSet::new());
    while let Some(next) = open.pop() {
        let is_there = view.claim(&next.0, next.1).is_some_and(|c| c.node == node);
        if !is_there || !group.insert(next.clone()) {
            continue;
        }
        open.extend(view.claims_of(&next.0).map(|c| (c.volume.clone(), c.slot)));
        if !connected.contains(&next) {
            let around = Group::around(view, &next.0, next.1).claims;
            open.extend(around.iter().cloned());
            connected.extend(around);
        }
        let together = demands.iter().filter(|(_, needed)| needed.contains(&next));
        open.extend(together.flat_map(|(_, needed)| needed.iter().cloned()));
    }
    group
}

fn check_source(view: &State, moved: &Move) -> Result<()> {
    if moved.claims.len() > CLAIMS_MAX {
        let cause = format!("more than {CLAIMS_MAX} volumes would have to move together");
        return Err(Refusal::new(cause, "back them up and restore them instead"));
    }
    let mut volumes = moved.volumes().into_iter();
    volumes.try_for_each(|volume| crate::replicated::check_move(view, volume))?;
    check_one_offs(view, moved)?;
    let history = History::of(view);
    if let Some(other) = moved.claims.iter().find_map(|c| history.active.get(c)) {
        return Err(busy(other));
    }
    let claims = moved.claims.iter();
    let mut claims = claims.filter_map(|(volume, slot)| view.claim(volume, *slot));
    claims.try_for_each(|claim| check_current(view, claim))?;
    let source = view.nodes().get(moved.from);
    if source.is_some_and(|node| node.spec.availability == Availability::Pause) {
        let name = view.node_name(moved.from);
        let cause = format!("node {name} is paused, so no task could return to it after a failure");
        return Err(Refusal::new(cause, "set its availability to active first"));
    }
    Ok(())
}

/// Refuses to interrupt a one-off command, which would not start again on the destination.
fn check_one_offs(view: &State, moved: &Move) -> Result<()> {
    let volumes = moved.volumes();
    let command = view.tasks().on_node(moved.from).find(|task| {
        task.is_runnable()
            && OneOff::of(&task.service_spec).is_some()
            && volume_claims::uses(view, task).iter().any(|used| volumes.contains(&*used.volume))
    });

    match command {
        Some(task) => Err(Refusal::new(
            format!("one-off command {} is using the data", task.service_annotations().name),
            "wait until it has ended, or remove that service",
        )),
        None => Ok(()),
    }
}

fn check_destination(view: &State, moved: &Move, to: NodeId) -> Result<()> {
    let (name, other) = (view.node_name(to), "select another node");
    if to == moved.from {
        return Err(Refusal::new(format!("it is already on node {name}"), other));
    }
    check_node(view, to, other)?;
    for volume in moved.volumes() {
        crate::host_paths::check_node(view, volume, moved.from)?;
        crate::host_paths::check_node(view, volume, to)?;
    }
    check_until_commit(view, moved, to)?;
    let active = view.operations().iter().filter(|one| one.is_active());
    let mut incoming = active.filter(|one| one.node == to && one.work.replaces_data());
    if let Some(rival) = incoming.find(|one| moved.volumes().iter().any(|v| one.concerns(v))) {
        return Err(busy(rival));
    }
    for task in tasks_using(view, &moved.claims) {
        let node = view.nodes().get(to);
        if let Some(why) =
            node.and_then(|node| scheduler::explain::rejection_reason(view, &task, node))
        {
            let service = &task.service_annotations().name;
            let cause = format!("node {name} cannot run service {service}: {why}");
            return Err(Refusal::new(cause, other));
        }
    }
    Ok(())
}

/// Checks the conditions that the destination must meet until the commit.
fn check_until_commit(view: &State, moved: &Move, to: NodeId) -> Result<()> {
    let (name, other) = (view.node_name(to), "select another node");
    let availability = view.nodes().get(to).map(|node| node.spec.availability);
    if let Some(closed) = availability.filter(|found| *found != Availability::Active) {
        let cause = format!("the availability of node {name} is {}", closed.name());
        return Err(Refusal::new(cause, other));
    }
    let mut all = moved.volumes().into_iter().flat_map(|v| view.claims_of(v));
    if let Some(claim) = all.find(|claim| claim.node == to) {
        let (volume, slot) = (&claim.volume, claim.slot);
        let cause = format!("node {name} holds the copy of {volume:?} for replica {slot}");
        return Err(Refusal::new(cause, other));
    }
    check_constraints(view, &moved.claims, to)
}

/// Refuses a node on which a service that needs one of these claims may not run.
pub(crate) fn check_constraints(
    view: &State,
    claims: &BTreeSet<Subject>,
    to: NodeId,
) -> Result<()> {
    let Some(node) = view.nodes().get(to) else {
        return Ok(());
    };
    for task in tasks_using(view, claims) {
        let mut all = task.spec().placement.iter().flat_map(|p| &p.constraints);
        let holds = |one: &String| constraint::check_all(std::slice::from_ref(one), node);
        if let Some(unmet) = all.find(|one| !holds(one)) {
            let (name, service) = (view.node_name(to), &task.service_annotations().name);
            return Err(Refusal::new(
                format!("node {name} does not satisfy constraint {unmet:?} of service {service}"),
                "select another node, label this one, or remove the constraint first",
            ));
        }
    }
    Ok(())
}

fn choose(view: &State, moved: &Move, avoided: &BTreeSet<NodeId>) -> Result<NodeId> {
    let others = view.nodes().iter().map(|node| &**node);
    let others = others.filter(|node| node.id != moved.from && !avoided.contains(&node.id));
    let mut ranked: Vec<&Node> = others.collect();
    ranked.sort_by_cached_key(|node| {
        let claims = view.claims().iter().filter(|c| c.node == node.id).count();
        let tasks = view.tasks().on_node(node.id).filter(|t| t.is_runnable());
        (!node.accepts_tasks(), claims, tasks.count())
    });
    let mut nearest = None;
    for node in ranked {
        match check_destination(view, moved, node.id) {
            Ok(()) => return Ok(node.id),
            Err(refusal) => _ = nearest.get_or_insert(refusal.cause),
        }
    }
    let why = nearest.unwrap_or_else(|| "there is no other node".to_owned());
    Err(Refusal::new(
        format!("no node can take it: {why}"),
        "add a node on which its services can run",
    ))
}

/// Describes any change since the start of a move that forbids its commit.
pub(crate) fn failure_reason(view: &State, operation: &Operation, moved: &Move) -> Option<String> {
    if !view.nodes().contains(moved.from) {
        return Some(format!("node {} was removed", view.node_name(moved.from)));
    }
    let subject = (operation.volume.clone(), operation.slot);
    if group(view, &subject, moved.from) != moved.claims {
        return Some("the claims or the mounts of its services have changed".to_owned());
    }
    // A command that runs during the first copy may end before the tasks must stop.
    if operation.phase == Phase::Stopping
        && let Err(refusal) = check_one_offs(view, moved)
    {
        return Some(refusal.cause);
    }
    let refusal = check_until_commit(view, moved, operation.node).err();
    refusal.map(|refusal| refusal.cause)
}

/// Handles a report from either node. Only the source knows when the tasks may stop, and only the
/// destination knows when the data is durable.
pub(crate) fn report(
    view: &State,
    (operation, moved): (&Operation, &Move),
    node: NodeId,
    (phase, outcome): (Phase, OperationOutcome),
) -> Vec<Action> {
    let is_source = node == moved.from;
    let mut next = operation.clone();
    next.phase = phase;
    match (operation.phase, phase) {
        (_, Phase::Failed) if operation.is_active() => vec![fail(operation, outcome.message)],
        (Phase::Assigned, Phase::Running) if !is_source => vec![Action::Update(next.into())],
        (Phase::Running, Phase::Running | Phase::Stopping) if is_source => {
            next.outcome.copied_bytes = outcome.copied_bytes;
            next.outcome.total_bytes = outcome.total_bytes;
            Vec::from_iter((next != *operation).then(|| Action::Update(next.into())))
        }
        (Phase::Swapping, Phase::Done) if !is_source => {
            next.outcome.previous = outcome.previous;
            commit(view, next, moved)
        }
        _ => Vec::new(),
    }
}

/// Returns the actions that move all claims to the destination and complete the operation in one
/// transaction. Fails the operation instead if the move is no longer safe.
fn commit(view: &State, done: Operation, moved: &Move) -> Vec<Action> {
    let writer = || {
        let task = crate::controller::users(view, &done).next()?;
        Some(format!("task {} may still use the volume", task.id))
    };
    if let Some(why) = failure_reason(view, &done, moved).or_else(writer) {
        return vec![fail(&done, why)];
    }
    let claims = moved.claims.iter();
    let claims = claims.filter_map(|(volume, slot)| view.claim(volume, *slot));
    let updates = claims.map(|known| {
        let mut next = Claim::clone(known);
        (next.node, next.created) = (done.node, true);
        next.generation = next_generation(view, known, Data::Same);
        next.left_on.retain(|node| *node != done.node);
        Action::Update(next.into())
    });
    let mut actions: Vec<_> = updates.collect();
    actions.push(Action::Update(done.into()));
    actions
}
