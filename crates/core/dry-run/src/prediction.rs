//! Reads the result of a dry run from the cluster states before and after it.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::State;
use orchestrator::TaskInspector;
use types::service::UpdateState;
use types::task::Eviction;
use types::{NodeId, Service, ServiceId, SlotKey, Task, TaskId, TaskState};

use crate::run::Run;

/// What would happen to the tasks of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Prediction {
    /// The number of tasks that would stay as they are.
    pub kept: u64,
    /// The number of tasks that would stop without a replacement.
    pub stopped: u64,
    /// The new tasks, by slot. This includes replacements whose turn would not come yet.
    pub tasks: Vec<PredictedTask>,
    /// The number of further new tasks, which are only counted. They replace none.
    pub left_off: u64,
    /// The tasks of other services that would be preempted.
    pub preempted: Vec<TaskId>,
}

/// A new task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PredictedTask {
    /// Its slot.
    pub slot: SlotKey,
    /// The task that it would replace.
    pub replaces: Option<TaskId>,
    /// Whether it would get a node.
    pub outcome: Outcome,
}

/// What would become of a new task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It would get this node.
    Placed(NodeId),
    /// It would wait for a node or for its turn in the update, for this reason.
    Waits(String),
    /// The dry run reached its limit first.
    Unknown,
}

/// How far the stages have come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunEnd {
    /// Nothing is left to do.
    Settled,
    /// Nothing is left to do, but for fewer tasks than the service asks for.
    Capped,
    /// The limit of work was reached.
    Interrupted,
}

/// The runnable tasks of one slot. A slot has two while a replacement starts first.
#[derive(Default)]
struct SlotChange<'a> {
    /// The newest one before the run.
    old: Option<&'a Arc<Task>>,
    /// The newest of those that are still runnable after it.
    survivor: Option<&'a Arc<Task>>,
    /// The newest one that the run has created.
    created: Option<&'a Arc<Task>>,
}

impl Prediction {
    /// `wanted` is the service as the caller has given it.
    pub(crate) fn of(before: &State, run: &Run, wanted: &Service, end: RunEnd) -> Self {
        let after = run.state();
        let mut prediction =
            Self { preempted: preempted(before, after, wanted.id), ..Self::default() };
        let Some(service) = after.services().get(wanted.id) else {
            return prediction;
        };

        let slots = slot_changes(before, after, service.id);
        let survivors: Vec<_> = slots.values().filter_map(|change| change.survivor).collect();
        let inspector = TaskInspector::new(after, service, &survivors);
        let not_reached = match end {
            RunEnd::Settled | RunEnd::Capped => Outcome::Waits(update_obstacle(run, service)),
            RunEnd::Interrupted => Outcome::Unknown,
        };

        for (slot, change) in slots {
            // Only the runs of a job continue beside their successors for good.
            let is_kept = change.survivor.is_some_and(|task| {
                let is_succeeded = change.created.is_some() && !service.spec.mode.is_job();
                !is_succeeded && !inspector.awaits_update(task)
            });
            prediction.kept += u64::from(is_kept);

            let replaces = change.old.filter(|_| !is_kept).map(|task| task.id);
            let outcome = match change.created {
                Some(task) => Outcome::of(task),
                None if is_kept => continue,
                None if change.survivor.is_some() => not_reached.clone(),
                None => {
                    prediction.stopped += 1;
                    continue;
                }
            };
            prediction.tasks.push(PredictedTask { slot, replaces, outcome });
        }

        if end != RunEnd::Settled {
            prediction.count_the_rest(wanted);
        }
        prediction
    }

    /// Counts the slots that the run has not come to fill or to empty.
    fn count_the_rest(&mut self, service: &Service) {
        let spec = &service.spec;
        let is_stopped = spec.options.stopped.is_some();
        let Some(wanted) = (if is_stopped { Some(0) } else { spec.mode.concurrent_tasks() }) else {
            return;
        };
        if spec.mode.is_job() && self.tasks.is_empty() && !is_stopped {
            // The change starts no run.
            return;
        }

        let filled = self.kept + self.tasks.len() as u64;
        self.left_off = wanted.saturating_sub(filled);

        // The orchestrator scales down before it updates, so no surplus slot has a new task.
        let surplus = filled.saturating_sub(wanted);
        let of_kept = surplus.min(self.kept);
        self.kept -= of_kept;
        self.tasks.truncate(self.tasks.len() - (surplus - of_kept) as usize);
        self.stopped += surplus;
    }
}

impl Outcome {
    fn of(task: &Task) -> Self {
        match task.node_id {
            Some(node) if task.status.state >= TaskState::Assigned => Self::Placed(node),
            _ if task.status.err.is_empty() => Self::Unknown,
            _ => Self::Waits(task.status.err.to_string()),
        }
    }
}

fn slot_changes<'a>(
    before: &'a State,
    after: &'a State,
    service: ServiceId,
) -> BTreeMap<SlotKey, SlotChange<'a>> {
    let oldest_first = |state: &'a State| {
        let mut tasks: Vec<_> = state.tasks().of_service(service).collect();
        tasks.retain(|task| task.is_runnable());
        tasks.sort_by_key(|task| task.meta.created_at);
        tasks
    };

    let mut slots: BTreeMap<SlotKey, SlotChange<'a>> = BTreeMap::new();
    for task in oldest_first(before) {
        slots.entry(SlotKey::of(task)).or_default().old = Some(task);
    }
    for task in oldest_first(after) {
        let change = slots.entry(SlotKey::of(task)).or_default();
        if before.tasks().get(task.id).is_some() {
            change.survivor = Some(task);
        } else {
            change.created = Some(task);
        }
    }
    slots
}

/// Describes why an update that has come to rest does not replace its remaining tasks.
fn update_obstacle(run: &Run, service: &Arc<Service>) -> String {
    let update = service.update_status.as_ref().map(|status| status.state);
    if matches!(update, Some(UpdateState::Paused | UpdateState::RollbackPaused)) {
        return "the update is paused".to_owned();
    }
    if service.is_canary_held() {
        return "the update waits for its canary to be promoted".to_owned();
    }

    let wait = orchestrator::update_wait(run.state(), service, run.now());
    format!("the update {}", wait.as_deref().unwrap_or("waits for an earlier task to start"))
}

/// Returns the tasks of other services that the run has preempted.
fn preempted(before: &State, after: &State, service: ServiceId) -> Vec<TaskId> {
    let is_preempted = |id: &TaskId| {
        let eviction = after.tasks().get(*id).and_then(|task| task.eviction.as_deref());
        matches!(eviction, Some(Eviction::PreemptedBy(_)))
    };
    let has_copies = after.stacks().iter().any(|stack| stack.copy.is_some());
    if !has_copies && !after.cluster().is_some_and(|cluster| cluster.spec.options.preemption) {
        return Vec::new();
    }

    let others = before.tasks().iter().filter(|task| task.service_id != Some(service));
    others.filter(|task| task.is_runnable()).map(|task| task.id).filter(is_preempted).collect()
}
