//! The context for all decisions about one service.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::State;
use spec_diff::Difference;
use types::service::{UpdateConfig, UpdateOrder, UpdateState};
use types::{Availability, Node, NodeState, Service, ServiceMode, Task, TaskState, Timestamp};

use crate::absence::Absence;
use crate::node_fit;
use crate::policies::iteration;
use crate::spec_change::is_resumed;
use crate::update_number::UpdateNumber;

/// One service, in one version of the cluster state, at one time.
#[derive(Debug)]
pub(crate) struct ServiceView<'a> {
    pub(crate) view: &'a State,
    pub(crate) service: &'a Arc<Service>,
    pub(crate) now: Timestamp,
    /// When the orchestrator of this leader began.
    pub(crate) leading_since: Timestamp,
    /// The selected job run: the current one, or an earlier one that overlaps it.
    pub(crate) run: Option<u64>,
    /// The mode of that run, or of the service.
    pub(crate) mode: ServiceMode,
    /// How each spec version differs from the current spec. See [`Self::cache_differences`].
    differences: BTreeMap<u64, Difference>,
    /// Whether any node could take a new task of the service.
    has_node: OnceCell<bool>,
    /// Caches the last node lookup, because the rules ask for the same task's node many times.
    last_node: Cell<Option<&'a Node>>,
}

/// The condition of a task that is meant to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskCondition {
    /// It ended.
    Ended,
    /// It is given up, because its node is down or gone.
    Lost,
    /// Its node is down, and it is kept until its replacement runs.
    Absent,
    /// Its node is being drained.
    Leaving,
    /// It can run, but no longer matches the service's spec.
    Outdated,
    /// It is up to date.
    Current,
}

impl<'a> ServiceView<'a> {
    pub(crate) fn new(view: &'a State, service: &'a Arc<Service>, now: Timestamp) -> Self {
        Self {
            view,
            service,
            now,
            leading_since: Timestamp::ZERO,
            run: iteration(service),
            mode: service.spec.mode,
            differences: BTreeMap::new(),
            has_node: OnceCell::new(),
            last_node: Cell::new(None),
        }
    }

    /// Returns the view for an earlier job run that has the given mode.
    pub(crate) fn of_run(&self, run: u64, mode: ServiceMode) -> Self {
        Self {
            run: Some(run),
            mode,
            differences: self.differences.clone(),
            has_node: self.has_node.clone(),
            last_node: self.last_node.clone(),
            ..*self
        }
    }

    /// Whether the service is stopped, and so must have no tasks.
    pub(crate) fn is_stopped(&self) -> bool {
        self.service.spec.options.stopped.is_some()
    }

    /// Whether the selected run is the current one. Always true for other services than jobs.
    pub(crate) fn is_current_run(&self) -> bool {
        self.run == iteration(self.service)
    }

    /// Compares the spec versions of these tasks once, however many tasks share them.
    pub(crate) fn cache_differences<'t>(&mut self, tasks: impl Iterator<Item = &'t Arc<Task>>) {
        for task in tasks {
            let Some(version) = task.spec_version else {
                continue;
            };
            self.differences
                .entry(version)
                .or_insert_with(|| compare_specs(&task.service_spec, &self.service.spec));
        }
    }

    /// Whether a task no longer matches the service's spec.
    pub(crate) fn is_outdated(&self, task: &Task) -> bool {
        self.is_outdated_on(task, self.node_of(task))
    }

    fn is_outdated_on(&self, task: &Task, node: Option<&Node>) -> bool {
        self.difference(task).outdates(task, self.service, node)
    }

    /// Whether no update is under way or paused.
    fn is_update_over(&self) -> bool {
        self.update_state().is_over()
    }

    fn difference(&self, task: &Task) -> Difference {
        let cached = task.spec_version.and_then(|version| self.differences.get(&version));
        cached.copied().unwrap_or_else(|| compare_specs(&task.service_spec, &self.service.spec))
    }

    /// Whether the task's replacement uses the task's own spec instead of the current one. A
    /// restart must not move a slot to a new spec, because that is the update's job.
    ///
    /// If only the placement differs, the own spec is used only until the update ends. A task that
    /// violates the placement after that does so because its node changed.
    pub(crate) fn restarts_with_own_spec(&self, task: &Task) -> bool {
        match self.difference(task) {
            Difference::Hard => true,
            soft => {
                !self.is_update_over() && soft.misplaces(self.node_of(task), &self.service.spec)
            }
        }
    }

    /// Whether an update must visit the slot whose latest task this is. `is_final` means that the
    /// restart policy will not replace the task.
    pub(crate) fn needs_update(&self, task: &Task, is_final: bool) -> bool {
        if !task.status.state.is_terminal() {
            self.is_outdated(task)
        } else if is_final {
            self.difference(task).revives(task) || self.is_tried_again(task)
        } else {
            self.restarts_with_own_spec(task)
        }
    }

    /// Whether a task failed before its update was resumed.
    fn is_tried_again(&self, task: &Task) -> bool {
        task.status.has_failed() && self.predates_update(task) && is_resumed(self.service)
    }

    /// Whether a task was created before the latest update started.
    pub(crate) fn predates_update(&self, task: &Task) -> bool {
        !self.latest_update().has_created(task)
    }

    /// Whether a task was stopped before the latest update started, and so does not count for it.
    pub(crate) fn stopped_before_update(&self, task: &Task) -> bool {
        task.desired_state >= TaskState::Shutdown && !self.latest_update().has_changed(task)
    }

    pub(crate) fn node_of(&self, task: &Task) -> Option<&'a Node> {
        let id = task.node_id?;
        if self.last_node.get().is_none_or(|node| node.id != id) {
            self.last_node.set(self.view.nodes().get(id).map(Arc::as_ref));
        }
        self.last_node.get()
    }

    /// Whether the task's node is down or removed.
    pub(crate) fn is_lost(&self, task: &Task) -> bool {
        task.node_id.is_some() && is_node_gone(self.node_of(task))
    }

    /// Whether any node could take a new task of the service.
    pub(crate) fn has_available_node(&self) -> bool {
        let find = || node_fit::has_available_node(self.view, &self.service.spec.task);
        *self.has_node.get_or_init(find)
    }

    /// Whether a volume keeps the task and its replacements on its node.
    pub(crate) fn is_pinned(&self, task: &Task) -> bool {
        volume_claims::is_bound_by_data(self.view, task)
    }

    /// Whether the task's node is being drained.
    pub(crate) fn is_leaving(&self, task: &Task) -> bool {
        self.node_of(task).is_some_and(is_draining) || self.is_evacuated(task)
    }

    pub(crate) fn condition(&self, task: &Task) -> TaskCondition {
        if task.status.state.is_terminal() {
            return match task.status.state {
                TaskState::Orphaned => TaskCondition::Lost,
                _ => TaskCondition::Ended,
            };
        }

        match self.absence(task) {
            Some(Absence::Lost) => return TaskCondition::Lost,
            Some(Absence::Replaced) => return TaskCondition::Absent,
            Some(Absence::Timed) if self.has_waited_in_vain(task) => return TaskCondition::Lost,
            Some(Absence::Bound | Absence::Kept | Absence::Timed) | None => {}
        }

        let node = self.node_of(task);
        if node.is_some_and(is_draining) || self.is_evacuated(task) {
            TaskCondition::Leaving
        } else if self.is_outdated_on(task, node) {
            TaskCondition::Outdated
        } else {
            TaskCondition::Current
        }
    }

    /// Whether the task may be running on a node that is up, and so can stop it.
    pub(crate) fn occupies(&self, task: &Task) -> bool {
        task.is_active() && !self.is_lost(task)
    }

    /// Returns the desired state of the service's active tasks.
    pub(crate) fn goal(&self) -> TaskState {
        if self.service.spec.mode.is_job() { TaskState::Complete } else { TaskState::Running }
    }

    /// Whether a task is still meant to run.
    pub(crate) fn is_wanted(&self, task: &Task) -> bool {
        task.desired_state <= self.goal()
    }

    /// The number of the service's newest update.
    pub(crate) fn latest_update(&self) -> UpdateNumber {
        UpdateNumber::of(self.service)
    }

    /// The number of an update that begins now.
    pub(crate) fn next_update(&self) -> UpdateNumber {
        UpdateNumber::next(self.view, self.now)
    }

    pub(crate) fn update_state(&self) -> UpdateState {
        let status = self.service.update_status.as_ref();
        status.map_or(UpdateState::Unknown, |status| status.state)
    }

    pub(crate) fn is_paused(&self) -> bool {
        let state = self.update_state();
        matches!(state, UpdateState::Paused | UpdateState::RollbackPaused)
    }

    /// Returns the rollback policy during a rollback, and otherwise the update policy.
    pub(crate) fn update_config(&self) -> UpdateConfig {
        let spec = &self.service.spec;
        let is_rollback = matches!(
            self.update_state(),
            UpdateState::RollbackStarted | UpdateState::RollbackPaused
        );
        let configured = if is_rollback { spec.rollback } else { spec.update };
        let mut config = configured.unwrap_or_default();

        // The parallelism was chosen for an update that keeps the old tasks running.
        if config.order == UpdateOrder::StartFirst && has_one_writer(self.view, spec) {
            config.parallelism = 1;
        }
        config
    }

    /// Whether a replacement runs before the old task stops.
    pub(crate) fn starts_first(&self) -> bool {
        self.update_config().order == UpdateOrder::StartFirst
            && !types::members::is_member(&self.service.spec)
            && !has_one_writer(self.view, &self.service.spec)
    }
}

/// Whether two tasks of a slot never run at the same time, whatever the update order says. An order
/// often comes from a panel or a shared anchor, and says nothing about the data.
pub(crate) fn has_one_writer(view: &State, spec: &types::ServiceSpec) -> bool {
    volume_claims::sole_writer::sole_mount(spec).is_some()
        || volume_claims::has_image_volumes(view, spec)
}

/// Whether a node is down or removed.
fn is_node_gone(node: Option<&Node>) -> bool {
    node.is_none_or(|node| node.status.state == NodeState::Down)
}

fn is_draining(node: &Node) -> bool {
    node.effective_availability() == Availability::Drain
}

fn compare_specs(old: &Arc<types::ServiceSpec>, new: &Arc<types::ServiceSpec>) -> Difference {
    if Arc::ptr_eq(old, new) { Difference::NONE } else { Difference::between(old, new) }
}
