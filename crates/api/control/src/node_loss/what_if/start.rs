//! The cluster states from which the dry runs of a prediction start.

use std::collections::BTreeSet;

use cluster_state::{Action, Draft, State, Step};
use dry_run::Budget;
use orchestrator::{Absence, absence};
use types::{Node, NodeId, NodeState, Service, ServiceId, ServiceMode, TaskState, Timestamp};

/// Returns the services that have scaled to zero, and that the next request would start.
pub(super) fn sleeping_services(state: &State) -> BTreeSet<ServiceId> {
    let sleeping = state.services().iter().filter(|service| {
        let options = &service.spec.options;
        service.spec.mode == ServiceMode::Replicated { replicas: 0 }
            && options.autoscale.is_some()
            && options.stopped.is_none()
    });
    sleeping.map(|service| service.id).collect()
}

/// Returns the state in which each of these services has one replica.
pub(super) fn wake(state: &State, services: &BTreeSet<ServiceId>, now: Timestamp) -> State {
    if services.is_empty() {
        return state.clone();
    }

    let mut draft = Draft::new(state, now);
    for service in services.iter().filter_map(|id| state.services().get(*id)) {
        let mut service = Service::clone(service);
        orchestrator::rescale(&mut service, 1);
        let _dropped_if_rejected = draft.add(Step::unguarded(Action::Update(service.into())));
    }
    draft.finish().2
}

/// Returns the state just after a node has gone down, and its jobs have stopped waiting for it. The
/// budget is charged for indexing it.
pub(super) fn with_node_down(
    state: &State,
    node: NodeId,
    now: Timestamp,
    budget: &mut Budget,
) -> Option<State> {
    budget.spend(state.tasks().len() + state.services().len() + state.nodes().len())?;

    let mut down = Node::clone(state.nodes().get(node)?);
    down.status.state = NodeState::Down;
    let mut draft = Draft::new(state, now);
    let step = Step::unguarded(Action::Update(down.into()));
    draft.add(step).ok()?;

    for task in state.tasks().on_node(node) {
        if absence(draft.state(), task) == Some(Absence::Timed) {
            let stop = Action::Desire { task: task.id, state: TaskState::Shutdown };
            draft.add(Step::unguarded(stop)).ok()?;
        }
    }
    Some(draft.finish().2)
}
