//! Runs the leader's stages, and stands in for the nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::{Action, Change, Draft, State, Step, StepError};
use leadership::stages::{self, Stage, StageKind};
use types::entropy::SeededEntropy;
use types::{Entropy, Inventory, Task, TaskId, TaskState, TaskStatus, Timestamp};

/// The stages whose work does not follow from the change, or needs reports on the nodes' disks.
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
    pub fn spend(&mut self, work: usize) -> Option<()> {
        let left = self.0.checked_sub(work);
        self.0 = left.unwrap_or(0);
        left.map(drop)
    }
}

/// Returns the state once nothing is left to do, or `None` if the budget is used up first.
pub fn settle(state: State, now: Timestamp, budget: &mut Budget) -> Option<State> {
    if state.tasks().len() > budget.0 {
        return None;
    }

    // A run that continues from another one must not draw the same IDs.
    let entropy = SeededEntropy::new(state.version());
    let mut run = Run::new(state, now, Box::new(entropy));
    while run.pass(budget)? {}
    Some(run.state)
}

/// The stages, with their private copy of the cluster state.
pub(crate) struct Run {
    state: State,
    stages: Vec<Box<dyn Stage>>,
    /// The tasks on which their nodes may have something to report.
    changed: BTreeSet<TaskId>,
    entropy: Box<dyn Entropy>,
    now: Timestamp,
    /// Whether a service may have a host path about which the nodes have not answered.
    may_have_new_paths: bool,
}

impl Run {
    pub(crate) fn new(state: State, now: Timestamp, entropy: Box<dyn Entropy>) -> Self {
        let now = now.max(state.time());
        let mut stages = stages::create(&state, now);
        stages.retain(|stage| !SKIPPED.contains(&stage.kind()));

        let unsettled = state.tasks().iter().filter(|t| next_state(t).is_some());
        Self {
            changed: unsettled.map(|task| task.id).collect(),
            entropy,
            stages,
            state,
            now,
            may_have_new_paths: true,
        }
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.now
    }

    pub(crate) fn wait(&mut self, time: Duration) {
        self.now = self.now.plus(time);
    }

    /// Applies a change, as the control API does.
    pub(crate) fn write(&mut self, action: Action) -> Result<(), StepError> {
        let mut draft = Draft::new(&self.state, self.now);
        draft.add(Step::unguarded(action))?;
        self.may_have_new_paths = true;
        self.commit(draft);
        Ok(())
    }

    /// Gives one stage a turn. If the budget is used up, the next pass says so.
    pub(crate) fn plan_only(&mut self, kind: StageKind, budget: &mut Budget) {
        if let Some(stage) = self.stages.iter_mut().find(|stage| stage.kind() == kind) {
            let plan = stage.plan(&self.state, self.now, &mut *self.entropy);
            self.apply(plan.steps, budget);
        }
    }

    /// Gives each stage and the nodes one turn. Returns whether another pass is needed, or `None`
    /// if the budget is used up.
    pub(crate) fn pass(&mut self, budget: &mut Budget) -> Option<bool> {
        let version = self.state.version();
        if std::mem::take(&mut self.may_have_new_paths) {
            self.apply(self.path_reports(), budget)?;
        }

        let mut has_more = false;
        for index in 0..self.stages.len() {
            let plan = self.stages[index].plan(&self.state, self.now, &mut *self.entropy);
            has_more |= plan.wake_at.is_some_and(|wake_at| wake_at <= self.now);
            self.apply(plan.steps, budget)?;
        }

        let reports = self.node_reports();
        self.apply(reports, budget)?;
        Some(has_more || self.state.version() != version)
    }

    /// Answers for the nodes that they lack each new host path, which leaves a task every node.
    fn path_reports(&self) -> Vec<Step> {
        let mut reports = Vec::new();
        for stored in self.state.inventories().iter() {
            let mut wanted = volume_claims::wanted_paths(&self.state, stored.id);
            wanted.retain(|path| !stored.paths.contains_key(*path));
            if !wanted.is_empty() {
                let mut inventory = Inventory::clone(stored);
                inventory.paths.extend(wanted.into_iter().map(|path| (path.to_owned(), false)));
                reports.push(Step::unguarded(Action::Update(inventory.into())));
            }
        }
        reports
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
        if !draft.is_empty() {
            self.commit(draft);
        }
        Some(())
    }

    fn commit(&mut self, draft: Draft) {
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
