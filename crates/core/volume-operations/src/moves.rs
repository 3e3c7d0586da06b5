//! Which volumes move together, where they may go, and the commit of a move.
//!
//! A move never changes the data on its source. Until the commit it can therefore fail in any
//! phase, and the tasks start again where they were.
//!
//! The source copies the data to the destination while the tasks run (`Running`). The controller
//! then stops the tasks (`Stopping`), and the nodes copy what has changed (`Swapping`). The last
//! report of the destination commits the move, which gives it all claims at once. See
//! `design/backups.md`.

use std::collections::BTreeSet;

use cluster_state::{Action, State};
use types::one_off::OneOff;
use types::operation::{Move, OperationKind, OperationOutcome, Phase};
use types::{Availability, Claim, Meta, Node, NodeId, Operation, OperationId, Refusal, Task};
use volume_claims::databases::is_database;
use volume_claims::{Data, Group, next_generation, single_namespace};

use crate::architectures::warning_between;
use crate::generations::{check_current, describe_rival};
use crate::history::History;
use crate::progress::fail;
use crate::request::{PIN_FIRST, Result, busy, check_capacity, check_node, no_claim, slot_of};
use crate::schedule::{Subject, lasting_services, tasks_of};

/// Maximum number of claims that move together.
const CLAIMS_MAX: usize = 64;

const SELECT_ANOTHER_NODE: &str = "select another node";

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

/// A replica of a service, and the claims that it needs.
struct Demand {
    task: Task,
    claims: BTreeSet<Subject>,
}

/// The action that starts a move with this ID.
///
/// # Errors
/// If the data cannot be read, or its tasks could not run on the destination.
pub fn start_move(view: &State, id: OperationId, request: &MoveRequest) -> Result<Action> {
    check_capacity(view)?;
    let volume = &request.volume;
    let subject = (volume.clone(), slot_of(view, volume, request.slot)?);
    let claim = view.claim(volume, subject.1).ok_or_else(|| no_claim(volume, PIN_FIRST))?;

    let from = check_node(view, claim.node, "bring the node back, or restore a backup")?;
    let claims = group(view, &subject, from);
    let moved = Move { from, claims };
    check_source(view, &moved)?;

    let node = match request.to {
        Some(node) => check_destination(view, &moved, node).map(|()| node)?,
        None => choose_destination(view, &moved, &request.avoided)?,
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
fn demands(view: &State) -> Vec<Demand> {
    lasting_services(view)
        .filter(|service| volume_claims::may_have_claims(&service.spec))
        .flat_map(|service| tasks_of(service))
        .map(|task| {
            let claims = volume_claims::uses(view, &task)
                .into_iter()
                .filter_map(|used| Some((used.volume, used.slot?)))
                .collect();
            Demand { task, claims }
        })
        .collect()
}

/// Returns the tasks that need one of these claims, and those that share a network namespace with
/// them.
pub(crate) fn tasks_using(view: &State, claims: &BTreeSet<Subject>) -> impl Iterator<Item = Task> {
    let users: Vec<_> = demands(view)
        .into_iter()
        .filter(|demand| !demand.claims.is_disjoint(claims))
        .map(|demand| demand.task)
        .collect();

    let namespaces: BTreeSet<_> =
        users.iter().filter_map(|task| single_namespace(view, &task.service_spec)).collect();
    let peers: Vec<_> = lasting_services(view)
        .filter(|service| {
            single_namespace(view, &service.spec).is_some_and(|name| namespaces.contains(name))
                && users.iter().all(|task| task.service_id != Some(service.id))
        })
        .flat_map(|service| tasks_of(service))
        .collect();

    users.into_iter().chain(peers)
}

/// Returns the claims on `node` that must move together with `first`: claims that the same task
/// needs, that have the same volume name, or whose host paths overlap, transitively.
pub(crate) fn group(view: &State, first: &Subject, node: NodeId) -> BTreeSet<Subject> {
    let demands = demands(view);
    let mut group = BTreeSet::new();
    let mut unvisited = vec![first.clone()];
    let mut connected = BTreeSet::new();

    while let Some(subject) = unvisited.pop() {
        let (volume, slot) = &subject;
        let is_on_node = view.claim(volume, *slot).is_some_and(|claim| claim.node == node);
        if !is_on_node || !group.insert(subject.clone()) {
            continue;
        }

        // Replicas on one node share the copy there.
        unvisited.extend(view.claims_of(volume).map(|claim| (claim.volume.clone(), claim.slot)));

        // `Group::around` is expensive, and has the same answer for every claim that it returns.
        if !connected.contains(&subject) {
            let around = Group::around(view, volume, *slot).claims;
            unvisited.extend(around.iter().cloned());
            connected.extend(around);
        }

        // A task also takes along the volumes that it would not wait for.
        for demand in demands.iter().filter(|demand| demand.claims.contains(&subject)) {
            unvisited.extend(demand.claims.iter().cloned());
        }
    }
    group
}

fn stored_claims<'a>(view: &'a State, moved: &'a Move) -> impl Iterator<Item = &'a Claim> {
    moved.claims.iter().filter_map(|(volume, slot)| Some(&**view.claim(volume, *slot)?))
}

fn check_source(view: &State, moved: &Move) -> Result<()> {
    if moved.claims.len() > CLAIMS_MAX {
        let cause = format!("more than {CLAIMS_MAX} volumes would have to move together");
        return Err(Refusal::new(cause, "back them up and restore them instead"));
    }
    for volume in moved.volumes() {
        crate::replicated::check_move(view, volume)?;
    }

    check_one_offs(view, moved)?;
    let history = History::of(view);
    if let Some(other) = moved.claims.iter().find_map(|c| history.active.get(c)) {
        return Err(busy(other));
    }
    for claim in stored_claims(view, moved) {
        check_current(view, claim)?;
        if volume_claims::is_plain_bind(view, claim) {
            let cause = format!("{:?} is a plain bind mount, which no node copies", claim.volume);
            let hint = "deploy it with x-copies: one, or copy the files and pin it to the new node";
            return Err(Refusal::new(cause, hint));
        }
        if volume_claims::is_unnamed(view, claim) {
            let cause = format!("the data of {:?} is still in an anonymous volume", claim.volume);
            return Err(Refusal::new(cause, "replace its task first, which keeps the data"));
        }
    }

    let source = view.nodes().get(moved.from);
    if source.is_some_and(|node| node.effective_availability() == Availability::Pause) {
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
    let name = view.node_name(to);
    if to == moved.from {
        return Err(Refusal::new(format!("it is already on node {name}"), SELECT_ANOTHER_NODE));
    }

    check_node(view, to, SELECT_ANOTHER_NODE)?;
    for volume in moved.volumes() {
        crate::host_paths::check_node(view, volume, moved.from)?;
        crate::host_paths::check_node(view, volume, to)?;
    }
    check_until_commit(view, moved, to)?;

    // Two operations must not replace the same volume on the destination.
    for volume in moved.volumes() {
        if let Some(rival) = view.operations_arriving(volume, to).next() {
            return Err(busy(rival));
        }
    }

    for task in tasks_using(view, &moved.claims) {
        if let Some(node) = view.nodes().get(to)
            && let Some(why) = scheduler::explain::rejection_reason(view, &task, node)
        {
            let service = &task.service_annotations().name;
            let cause = format!("node {name} cannot run service {service}: {why}");
            return Err(Refusal::new(cause, SELECT_ANOTHER_NODE));
        }
    }
    Ok(())
}

/// Checks the conditions that the destination must meet until the commit.
fn check_until_commit(view: &State, moved: &Move, to: NodeId) -> Result<()> {
    let name = view.node_name(to);
    if let Some(node) = view.nodes().get(to)
        && node.effective_availability() != Availability::Active
    {
        let cause =
            format!("the availability of node {name} is {}", node.effective_availability().name());
        return Err(Refusal::new(cause, SELECT_ANOTHER_NODE));
    }

    let mut claims = moved.volumes().into_iter().flat_map(|volume| view.claims_of(volume));
    if let Some(claim) = claims.find(|claim| claim.node == to) {
        let Claim { volume, slot, .. } = &**claim;
        let cause = format!("node {name} holds the copy of {volume:?} for replica {slot}");
        return Err(Refusal::new(cause, SELECT_ANOTHER_NODE));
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
        crate::member_sets::check_apart(view, &task, to)?;
        if let Some(unmet) = unmet_constraint(&task, node) {
            let name = view.node_name(to);
            let service = &task.service_annotations().name;
            return Err(Refusal::new(
                format!("node {name} does not satisfy constraint {unmet:?} of service {service}"),
                "select another node, label this one, or remove the constraint first",
            ));
        }
    }
    Ok(())
}

/// Returns the first constraint of a task that a node does not satisfy.
pub(crate) fn unmet_constraint<'a>(task: &'a Task, node: &Node) -> Option<&'a String> {
    task.spec()
        .placement
        .iter()
        .flat_map(|placement| &placement.constraints)
        .find(|text| !constraint::check_all(std::slice::from_ref(*text), node))
}

/// Returns the least loaded node that can take a move, if possible of the same architecture. A
/// database goes to another architecture only if the user names the node.
fn choose_destination(view: &State, moved: &Move, avoided: &BTreeSet<NodeId>) -> Result<NodeId> {
    let mut candidates: Vec<_> = view
        .nodes()
        .iter()
        .filter(|node| node.id != moved.from && !avoided.contains(&node.id))
        .collect();
    candidates.sort_by_cached_key(|node| {
        let claims = view.claims().iter().filter(|claim| claim.node == node.id).count();
        let tasks = view.tasks().on_node(node.id).filter(|task| task.is_runnable()).count();
        let changes_architecture = warning_between(view, moved.from, node.id).is_some();
        (!node.accepts_tasks(), changes_architecture, claims, tasks)
    });

    let has_database = tasks_using(view, &moved.claims).any(|task| is_database(&task.service_spec));
    let mut first_cause = None;
    for node in candidates {
        match check_destination(view, moved, node.id) {
            Ok(()) if has_database && warning_between(view, moved.from, node.id).is_some() => {
                let name = view.node_name(node.id);
                return Err(Refusal::new(
                    format!(
                        "node {name} has another architecture, on which a database may misread \
                         its files"
                    ),
                    "add a node with the architecture of the data, or name the destination and \
                     then rebuild the indexes",
                ));
            }
            Ok(()) => return Ok(node.id),
            Err(refusal) => first_cause = first_cause.or(Some(refusal.cause)),
        }
    }

    let why = first_cause.unwrap_or_else(|| "there is no other node".to_owned());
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
    if let Some(why) = stored_claims(view, moved).find_map(|claim| describe_rival(view, claim)) {
        return Some(why);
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
    operation: &Operation,
    moved: &Move,
    node: NodeId,
    phase: Phase,
    outcome: OperationOutcome,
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
            if next == *operation { Vec::new() } else { vec![Action::Update(next.into())] }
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

    let updates = stored_claims(view, moved).map(|known| {
        let mut next = known.clone();
        next.node = done.node;
        next.created = true;
        next.generation = next_generation(view, known, Data::Same);
        next.left_on.retain(|node| *node != done.node);
        next.abandoned.retain(|copy| copy.node != done.node);
        Action::Update(next.into())
    });

    let mut actions: Vec<_> = updates.collect();
    actions.push(Action::Update(done.into()));
    actions
}
