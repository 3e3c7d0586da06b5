//! The stage that starts scheduled backups and advances operations.
//!
//! ```text
//! backup, check:  Assigned ─> Running ─────────────────────────> Done
//! restore, move:  Assigned ─> Running ─> Stopping ─> Swapping ─> Done
//! ```
//!
//! Nodes report every step but one (see [`crate::report`]). Only this stage enters `Swapping`,
//! because only the leader knows that no task uses the volume any more. It also fails the
//! operations that cannot finish, and deletes old records. See `design/backups.md`.

use std::time::Duration;

use cluster_state::{Action, Change, Guard, Key, Plan, State, Step};
use types::operation::{OperationKind, Phase};
use types::task::Eviction;
use types::{Entropy, NodeId, Operation, Task, TaskState, Timestamp};

use crate::history::History;
use crate::progress::fail;
use crate::schedule::has_settings;
use crate::state_backups::awaits_absent_manager;
use crate::{checks, defaults, due, removal, restore_group, snapshots};

/// How long a node may take to accept an operation.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the node of an operation may be down. A short partition does not end an upload.
const ABSENCE_MAX: Duration = Duration::from_secs(60);

/// How long an operation may stay in one phase.
const PHASE_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// How long the record of an ended operation stays, unless it is the latest backup.
const RECORD_TTL: Duration = Duration::from_secs(10 * 60);

/// How long the record of a restore or move is kept. This is longer than for other operations,
/// because the record names the volume that has the replaced data.
const RESTORE_RECORD_TTL: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Maximum number of steps in one plan.
const STEPS_MAX: usize = 1_000;

/// Starts scheduled backups and advances operations. It keeps no state except when to run next.
#[derive(Debug)]
pub struct BackupController {
    is_stale: bool,
    wake_at: Option<Timestamp>,
    /// Whether an operation is active, so that nodes matter.
    is_busy: bool,
    /// Whether an operation waits for tasks to stop, or a first backup for them to start.
    awaits_tasks: bool,
    /// Whether a rollback with data waits for tasks to stop, which may have no volumes.
    awaits_rollback: bool,
}

impl BackupController {
    /// Creates the stage, which reconciles everything in its first plan.
    pub fn new(_view: &State, _now: Timestamp) -> Self {
        Self {
            is_stale: true,
            wake_at: None,
            is_busy: false,
            awaits_tasks: false,
            awaits_rollback: false,
        }
    }

    /// Marks the stage as stale if a change affects it.
    pub fn observe(&mut self, change: &Change) {
        self.is_stale |= match change {
            Change::Target(_) | Change::Operation(_) | Change::Claim(_) => true,
            Change::Inventory(_) | Change::ReplicationGroup(_) => true,
            Change::Service(_) if self.is_busy => true,
            Change::Service(diff) => diff.old.iter().chain(&diff.new).any(|service| {
                has_settings(service) || volume_claims::may_have_claims(&service.spec)
            }),
            Change::Node(diff) => self.is_busy || self.awaits_tasks || diff.new.is_none(),
            Change::Cluster(_) => true,
            Change::Release(diff) => {
                self.is_busy || diff.new.as_ref().is_none_or(|release| !release.is_active())
            }
            Change::Task(_) if self.awaits_rollback => true,
            Change::Task(diff) => self.awaits_tasks && volume_claims::needs_review(diff.latest()),
            _ => false,
        };
    }

    /// Advances active operations, deletes expired ones, and starts the backups that are due.
    pub fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        let mut plan = Plan::default();
        let is_due = self.wake_at.is_some_and(|at| at <= now);
        if !std::mem::take(&mut self.is_stale) && !is_due {
            plan.wake_at = self.wake_at;
            return plan;
        }

        let mut awaits_start = false;
        if !view.targets().is_empty() || !view.operations().is_empty() {
            let history = History::of(view);
            defaults::record_target(view, now, &mut plan);
            review_operations(view, &history, now, &mut plan);
            snapshots::review(view, now, entropy, &mut plan);
            awaits_start = due::start_backups(view, &history, now, entropy, &mut plan);

            // Only a plan without other steps is sure that no backup of the subject starts.
            if plan.steps.is_empty() {
                checks::start_next(view, &history, now, entropy, &mut plan);
            }
        }
        plan.steps.truncate(STEPS_MAX);

        let operations = || view.operations().iter();
        self.is_busy = operations().any(|operation| operation.is_active());
        self.awaits_tasks = awaits_start
            || operations().any(|operation| {
                operation.phase == Phase::Stopping
                    || (operation.phase == Phase::Assigned && operation.as_snapshot().is_some())
            });
        self.awaits_rollback = operations().any(|operation| {
            operation.phase == Phase::Stopping && operation.as_snapshot_restore().is_some()
        });

        // A step may be dropped, so reconcile again until the plan is empty.
        self.is_stale = !plan.steps.is_empty();
        self.wake_at = plan.wake_at;
        plan
    }
}

/// Whether `time` has passed. If not, schedules a wake-up for it.
pub(crate) fn has_passed(time: Timestamp, now: Timestamp, plan: &mut Plan) -> bool {
    if time > now {
        plan.wake(time);
    }
    time <= now
}

/// Advances the active operations, and deletes the records that are no longer needed.
fn review_operations(view: &State, history: &History<'_>, now: Timestamp, plan: &mut Plan) {
    let needed = history.needed();
    let displaced = history.displaced();

    for operation in view.operations().iter().filter(|operation| operation.as_snapshot().is_none())
    {
        if displaced.contains(&operation.id) || awaits_absent_manager(view, operation) {
            // This leaves no failure behind, so the work starts again when it can.
            remove(operation, plan);
        } else if operation.is_active() {
            advance(view, operation, now, plan);
        } else if let Some(removed) = operation.as_removed_volume() {
            removal::review(view, operation, removed, now, plan);
        } else if let Some(release) = operation.release() {
            // The history of a stack shows what its rollbacks have restored.
            if !view.releases().contains(release) {
                remove(operation, plan);
            }
        } else if !needed.contains(&operation.id) {
            expire(operation, now, plan);
        }
    }
}

fn expire(operation: &Operation, now: Timestamp, plan: &mut Plan) {
    let names_spare = operation.work.replaces_data() && operation.as_removal().is_none();
    let life = if names_spare { RESTORE_RECORD_TTL } else { RECORD_TTL };
    if has_passed(operation.meta.updated_at.plus(life), now, plan) {
        remove(operation, plan);
    }
}

fn remove(operation: &Operation, plan: &mut Plan) {
    let remove = Action::Remove(Key::Operation(operation.id));
    plan.push(Step::unguarded(remove));
}

fn advance(view: &State, operation: &Operation, now: Timestamp, plan: &mut Plan) {
    match failure_reason(view, operation, now, plan) {
        Some(why) => plan.push(Step::unguarded(fail(operation, why))),
        None if snapshots::restore::awaits_services(view, operation) => {}
        None if operation.phase == Phase::Stopping => stop_tasks(view, operation, now, plan),
        None => {}
    }
}

/// Why an operation cannot finish.
fn failure_reason(
    view: &State,
    operation: &Operation,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<String> {
    let name = view.node_name(operation.node);
    let Some(node) = view.nodes().get(operation.node) else {
        return Some(format!("node {name} was removed"));
    };
    if let Some(why) = crate::replicated::failure_reason(view, operation) {
        return Some(why);
    }

    let moved = operation.as_move();
    // Do not fail a restore that is swapping. Only its node knows whether the data has been
    // replaced, so tasks must stay off the volume until that node reports.
    if operation.phase == Phase::Swapping && moved.is_none() {
        return None;
    }
    if let Some(why) = snapshots::restore::failure_reason(view, operation) {
        return Some(why);
    }
    if let Some(why) = restore_group::failure_reason(view, operation) {
        return Some(why);
    }
    if let Some(why) = crate::member_sets::failure_reason(view, operation) {
        return Some(why);
    }
    if let Some(why) = moved.and_then(|moved| crate::moves::failure_reason(view, operation, moved))
    {
        return Some(why);
    }

    // An upload survives a short absence of its node. Any other phase fails at once.
    let source = moved.and_then(|moved| view.nodes().get(moved.from));
    for node in source.into_iter().chain([node]) {
        let deadline = match operation.phase {
            Phase::Running => node.meta.updated_at.plus(ABSENCE_MAX),
            _ => Timestamp::ZERO,
        };
        if view.is_node_lost(node.id) && has_passed(deadline, now, plan) {
            return Some(format!("node {} is down", view.node_name(node.id)));
        }
    }

    let reads_volume =
        matches!(operation.work, OperationKind::Backup { .. }) && !operation.volume.is_empty();
    if reads_volume
        && view.claim(&operation.volume, operation.slot).map(|c| c.node) != Some(operation.node)
    {
        return Some(format!("the volume is no longer claimed on node {name}"));
    }

    timeout_reason(operation, &name, now, plan)
}

/// Describes the timeout of an operation that has been in its phase for too long.
fn timeout_reason(
    operation: &Operation,
    name: &str,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<String> {
    let is_accepted = operation.phase != Phase::Assigned;
    let timeout = if is_accepted { PHASE_TIMEOUT } else { ACCEPT_TIMEOUT };
    if !has_passed(operation.meta.updated_at.plus(timeout), now, plan) {
        return None;
    }
    if is_accepted {
        return Some("it did not finish within 24 hours".to_owned());
    }

    Some(format!("node {name} did not respond\nhint: check that swarmd and its engine run there"))
}

/// Returns the active tasks that use an operation's volume, either on the operation's node or on
/// the node that has the claim now. Tasks on other nodes use obsolete copies, and are ignored.
pub(crate) fn users<'a>(
    view: &'a State,
    operation: &'a Operation,
) -> impl Iterator<Item = &'a Task> {
    let previous_node = view
        .claim(&operation.volume, operation.slot)
        .map(|claim| claim.node)
        .filter(|node| *node != operation.node);
    let nodes = previous_node.into_iter().chain([operation.node]);

    nodes.flat_map(|node| view.tasks().on_node(node)).map(|task| &**task).filter(move |task| {
        // Replicas on one node share a copy, so replacing or moving it affects all of them.
        let affects_all_slots =
            task.node_id == Some(operation.node) || operation.as_move().is_some();
        let is_affected = |used: &volume_claims::VolumeUse<'_>| {
            operation.concerns(&used.volume)
                && (affects_all_slots || used.slot == Some(operation.slot))
        };
        task.is_active() && volume_claims::uses(view, task).iter().any(is_affected)
    })
}

/// Stops the tasks that use the volumes of an operation's batch, once all of its data is ready.
/// Advances the batch to `Swapping` once each task has ended, or is on a node that was removed or
/// that the operator has abandoned.
fn stop_tasks(view: &State, operation: &Operation, now: Timestamp, plan: &mut Plan) {
    let mut batch = restore_group::batch(view, operation);
    // Stored by 0.3.0, whose leader advanced each restore without its batch.
    batch.retain(|member| member.phase <= Phase::Stopping);

    // The first operation of a batch acts for all of them.
    let is_first = batch.first().is_some_and(|first| first.id == operation.id);
    if !is_first || batch.iter().any(|member| member.phase != Phase::Stopping) {
        return;
    }

    let abandoned = restore_group::abandoned(operation);
    let is_abandoned = |node: NodeId| {
        restore_group::is_silent(view, node)
            && (abandoned == Some(node) || !view.nodes().contains(node))
    };

    let mut users: Vec<_> = batch.iter().flat_map(|member| users(view, member)).collect();
    users.sort_by_key(|task| task.id);
    users.dedup_by_key(|task| task.id);

    let nodes = || users.iter().filter_map(|task| task.node_id);
    if let Some(node) = nodes().find(|node| view.is_node_lost(*node) && !is_abandoned(*node)) {
        let node = view.node_name(node);
        let why = format!("node {node} is down, and its task may still use the volume");
        return plan.push(Step::unguarded(fail(operation, why)));
    }

    let running: Vec<_> = users.iter().filter(|task| task.is_runnable()).collect();
    let phase = if !running.is_empty() {
        Phase::Stopping
    } else if nodes().all(is_abandoned) {
        Phase::Swapping
    } else {
        // The tasks have been told to stop, and their nodes have not confirmed it yet.
        return;
    };

    // Updating the operations guards the step, so no task stops for one that has just failed.
    let updated = batch.iter().map(|member| Operation { phase, ..Operation::clone(member) });
    let mut step = Step::together(updated.map(|next| Action::Update(next.into())));
    let abandoned_node = abandoned.and_then(|node| view.nodes().get(node));
    step.guards.extend(abandoned_node.map(|node| Guard::node(node)));
    for task in &running {
        match members::may_stop(view, task, members::Purpose::Move, now) {
            Ok(permit) => step.guards.extend(permit.guards),
            Err(wait) => return wait.retry_at.into_iter().for_each(|at| plan.wake(at)),
        }

        // An eviction does not count against the restart policy.
        step.guards.push(Guard::task(task));
        step.actions.push(Action::Evict { task: task.id, cause: Eviction::NodeUnfit });
        step.actions.push(Action::Desire { task: task.id, state: TaskState::Shutdown });
    }
    plan.push(step);
}
