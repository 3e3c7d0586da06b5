//! Validates status reports and proposes them in batches.

use cluster_state::{Action, Guard, Plan, Step};
use types::{NodeId, NodeState, Task, TaskId, TaskReason, TaskState, TaskStatus};

use super::{Context, Dispatcher};
use crate::batch::{Contents, InFlight};
use crate::error::CallError;
use crate::input::{Answer, BatchId, BatchOutcome, CallId, Effect};

/// The status message of an orphaned task.
const NODE_LOST: &str = "its node has been down for too long";

impl Dispatcher {
    /// Queues the reports that change something. The call is answered once they are committed.
    pub(super) fn update_status(
        &mut self,
        call: CallId,
        node: NodeId,
        session: &str,
        updates: Vec<(TaskId, TaskStatus)>,
        cx: Context<'_>,
    ) {
        if let Err(error) = self.current_session(node, session) {
            return self.answer(call, Err(error));
        }

        match filter_updates(node, updates, cx.view) {
            Err(error) => self.answer(call, Err(error)),
            Ok(changed) if changed.is_empty() => self.answer(call, Ok(Answer::Recorded)),
            Ok(changed) => self.batcher.add_reports(call, changed),
        }
    }

    pub(super) fn answer(&mut self, call: CallId, result: Result<Answer, CallError>) {
        self.effects.push(Effect::Answer { call, result });
    }

    /// Proposes the next batch, if it is due.
    pub(super) fn flush(&mut self, cx: Context<'_>) {
        let Some(contents) = self.batcher.take(cx.now) else {
            return;
        };

        let mut plan = Plan::default();
        let nodes = self.plan_nodes(&contents, cx, &mut plan);
        self.plan_reports(&contents, cx, &mut plan);
        for node in &contents.orphaned {
            self.plan_orphans(*node, cx, &mut plan);
        }

        if plan.steps.is_empty() {
            for call in contents.calls {
                self.answer(call, Ok(Answer::Recorded));
            }
            return;
        }

        let batch = self.batcher.launch(InFlight { calls: contents.calls, nodes });
        self.effects.push(Effect::Propose { batch, plan });
    }

    /// Adds a step for each outdated node record, and returns those nodes.
    pub(super) fn plan_nodes(
        &mut self,
        batch: &Contents,
        cx: Context<'_>,
        plan: &mut Plan,
    ) -> Vec<NodeId> {
        let mut planned = Vec::new();
        for id in &batch.nodes {
            let (Some(entry), Some(node)) = (self.nodes.get_mut(id), cx.view.nodes().get(*id))
            else {
                continue;
            };
            let Some(desired) = entry.desired_record(node) else {
                continue;
            };
            if desired.matches(node) && !crate::outages::is_recovery_due(node, cx.now) {
                continue;
            }
            let mut updated = desired.applied_to(node);
            crate::outages::record(node, &mut updated, cx.now);

            entry.in_flight = Some(self.batcher.next_id());
            planned.push(*id);
            plan.push(crate::labels::update_node_step(cx.view, node, updated));
        }
        planned
    }

    pub(super) fn plan_reports(&self, batch: &Contents, cx: Context<'_>, plan: &mut Plan) {
        for (id, status) in &batch.reports {
            let Some(task) = cx.view.tasks().get(*id) else {
                continue;
            };

            let mut status = Box::new(status.clone().with_reason_of(&task.status));
            status.stated_reason = crate::stock_engines::recorded_reason(task, &status);
            status.state = status.stated_reason.map_or(status.state, TaskReason::state);
            // The node does not know why the task was stopped. A success still counts.
            if task.status.is_lost_with_node() && !status.has_finished() {
                status.err.clone_from(&task.status.err);
            }
            if !is_change(task, &status) {
                continue;
            }

            status.applied_by = Some(self.leader.node);
            debug_assert!(status.state >= task.status.state, "states never fall");
            status.applied_at = cx.now;
            plan.push(Step::unguarded(Action::Report { task: *id, status }));
        }
    }

    pub(super) fn plan_orphans(&self, id: NodeId, cx: Context<'_>, plan: &mut Plan) {
        let Some(node) = cx.view.nodes().get(id) else {
            return;
        };
        if node.status.state != NodeState::Down {
            return;
        }

        // A node that comes back meanwhile changes its record, and the guard drops the step.
        for task in cx.view.tasks().on_node(id).filter(|t| can_be_orphaned(t)) {
            let status = TaskStatus {
                timestamp: cx.now,
                state: TaskState::Orphaned,
                message: NODE_LOST.into(),
                stated_reason: Some(TaskReason::Orphaned),
                applied_by: Some(self.leader.node),
                applied_at: cx.now,
                ..task.status.clone()
            };
            let report = Action::Report { task: task.id, status: Box::new(status) };
            plan.push(Step::guarded(Guard::node(node), report));
        }
    }

    pub(super) fn batch_settled(&mut self, batch: BatchId, outcome: BatchOutcome, cx: Context<'_>) {
        let Some(done) = self.batcher.settle(batch) else {
            return;
        };

        let result = match outcome {
            BatchOutcome::Committed => Ok(Answer::Recorded),
            BatchOutcome::Refused => {
                self.batcher.back_off(cx.now);
                Err(CallError::NotWritten)
            }
        };
        for call in done.calls {
            self.answer(call, result.clone());
        }

        // A node's presence may have changed while the batch was in flight.
        for node in done.nodes {
            if let Some(entry) = self.nodes.get_mut(&node)
                && entry.in_flight == Some(batch)
            {
                entry.in_flight = None;
            }
            self.reconcile_node(node, cx);
        }
    }
}

/// Drops redundant updates, and fails if one belongs to another node.
fn filter_updates(
    node: NodeId,
    updates: Vec<(TaskId, TaskStatus)>,
    view: &cluster_state::State,
) -> Result<Vec<(TaskId, TaskStatus)>, CallError> {
    let mut changed = Vec::new();
    for (id, status) in updates {
        // The agent may still hold a task that is deleted here.
        let Some(task) = view.tasks().get(id) else {
            continue;
        };
        if task.node_id != Some(node) {
            return Err(CallError::ForeignTask(id));
        }
        if is_change(task, &status) {
            changed.push((id, status));
        }
    }
    Ok(changed)
}

/// Whether a report advances a task's state or changes its details.
fn is_change(task: &Task, status: &TaskStatus) -> bool {
    let known = &task.status;
    if status.state != known.state {
        return known.state.may_become(status.state, types::Actor::Agent);
    }

    known.state.is_active()
        && (known.message != status.message
            || known.err != status.err
            || known.container != status.container
            || known.ports != status.ports)
}

/// Whether a task is orphaned when its node stays down. The task of a standalone container is not,
/// because the container returns with its node and the task is its only record.
pub(super) fn can_be_orphaned(task: &types::Task) -> bool {
    task.is_active() && !task.is_standalone()
}
