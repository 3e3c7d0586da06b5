//! Runs the leader's stages on a private copy of the cluster state, with nodes that start and stop
//! every task at once. No time passes, so no schedule or deadline takes effect.

use std::collections::BTreeSet;

use cluster_state::{Action, Change, Draft, State, Step};
use leadership::stages::{self, Stage, StageKind};
use orchestrator::{Absence, absence};
use types::entropy::SeededEntropy;
use types::{
    Node, NodeId, NodeState, Service, ServiceId, ServiceMode, Task, TaskId, TaskState, TaskStatus,
    Timestamp,
};

/// The stages whose work does not follow from the loss of a node, or needs reports on its disks.
const SKIPPED: [StageKind; 4] = [
    StageKind::ReplicationKeeper,
    StageKind::BackupController,
    StageKind::Rebalancer,
    StageKind::Reaper,
];

/// The work that remains for a request, in objects that are indexed or changed.
#[derive(Debug)]
pub struct Budget(pub usize);

impl Budget {
    /// Deducts `work`. If less remains, empties the budget and returns `None`.
    fn spend(&mut self, work: usize) -> Option<()> {
        let left = self.0.checked_sub(work);
        self.0 = left.unwrap_or(0);
        left.map(drop)
    }
}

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

/// Returns the state once nothing is left to do, or `None` if the budget is used up first.
pub fn settle(state: State, now: Timestamp, budget: &mut Budget) -> Option<State> {
    if state.tasks().len() > budget.0 {
        return None;
    }
    let mut run = DryRun::new(state, now);
    while run.pass(budget)? {}
    Some(run.state)
}

struct DryRun {
    state: State,
    stages: Vec<Box<dyn Stage>>,
    /// The tasks on which their nodes may have something to report.
    changed: BTreeSet<TaskId>,
    entropy: SeededEntropy,
    now: Timestamp,
}

impl DryRun {
    fn new(state: State, now: Timestamp) -> Self {
        let now = now.max(state.time());
        let mut stages = stages::create(&state, now);
        stages.retain(|stage| !SKIPPED.contains(&stage.kind()));

        let unsettled = state.tasks().iter().filter(|t| next_state(t).is_some());
        Self {
            changed: unsettled.map(|task| task.id).collect(),
            // A run that continues from another one must not draw the same IDs.
            entropy: SeededEntropy::new(state.version()),
            stages,
            state,
            now,
        }
    }

    /// Gives each stage and the nodes one turn. Returns whether another pass is needed.
    fn pass(&mut self, budget: &mut Budget) -> Option<bool> {
        let version = self.state.version();
        let mut has_more = false;
        for index in 0..self.stages.len() {
            let plan = self.stages[index].plan(&self.state, self.now, &mut self.entropy);
            has_more |= plan.wake_at.is_some_and(|wake_at| wake_at <= self.now);
            self.apply(plan.steps, budget)?;
        }

        let reports = self.node_reports();
        self.apply(reports, budget)?;
        Some(has_more || self.state.version() != version)
    }

    /// Returns what the nodes that are up report about the tasks that have changed.
    fn node_reports(&mut self) -> Vec<Step> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        let tasks = changed.filter_map(|id| self.state.tasks().get(id));
        let reports = tasks.filter_map(|task| {
            if self.state.is_node_lost(task.node_id?) {
                return None;
            }

            let status = Box::new(TaskStatus {
                state: next_state(task)?,
                timestamp: self.now,
                applied_at: self.now,
                ..task.status.clone()
            });
            Some(Step::unguarded(Action::Report { task: task.id, status }))
        });
        reports.collect()
    }

    fn apply(&mut self, steps: Vec<Step>, budget: &mut Budget) -> Option<()> {
        // An empty plan costs something too, so that every run ends.
        budget.spend(1 + steps.iter().map(|step| step.actions.len()).sum::<usize>())?;

        let mut draft = Draft::new(&self.state, self.now);
        // A step that is rejected is dropped, as on a real leader.
        for step in steps {
            let _dropped_if_rejected = draft.add(step);
        }
        if draft.is_empty() {
            return Some(());
        }

        let (_, commit, state) = draft.finish();
        self.now = state.time();
        self.state = state;
        for change in &commit.changes {
            for stage in &mut self.stages {
                stage.observe(change);
            }
            if let Change::Task(diff) = change {
                self.changed.insert(diff.latest().id);
            }
        }
        Some(())
    }
}

/// What a healthy node reports next about a task.
fn next_state(task: &Task) -> Option<TaskState> {
    let next = if task.desired_state >= TaskState::Shutdown {
        TaskState::Shutdown
    } else if task.desired_state >= TaskState::Running {
        TaskState::Running
    } else {
        TaskState::Ready
    };
    (task.is_active() && task.status.state < next).then_some(next)
}
