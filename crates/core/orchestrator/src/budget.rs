//! Bounds the work of one plan, so that a huge change becomes many small log entries.

use std::collections::BTreeSet;

use cluster_state::{Action, Guard, Plan, Step};
use types::{NodeId, ServiceId, TaskId};

/// The maximum number of actions in a plan, which the last step may exceed. A new task takes about
/// 60 bytes in the log, so a full plan stays well under 1 MiB and applies within milliseconds.
pub const ACTIONS_PER_PLAN_MAX: usize = 5_000;

/// The number of new tasks from which a plan gives them adjacent IDs.
const NEIGHBOURS_MIN: usize = 256;

/// A plan under construction, and the number of actions that still fit.
#[derive(Debug)]
pub(crate) struct Budget {
    plan: Plan,
    left: usize,
}

impl Budget {
    pub(crate) fn new() -> Self {
        Self { plan: Plan::default(), left: ACTIONS_PER_PLAN_MAX }
    }

    /// Returns the number of actions that still fit.
    pub(crate) fn left(&self) -> usize {
        self.left
    }

    /// Whether no further step fits.
    pub(crate) fn is_spent(&self) -> bool {
        self.left == 0
    }

    /// Adds a step unless it is empty.
    pub(crate) fn push(&mut self, step: Step) {
        if !step.actions.is_empty() {
            self.left = self.left.saturating_sub(step.actions.len());
            self.plan.push(step);
        }
    }

    pub(crate) fn into_plan(mut self) -> Plan {
        let actions = self.plan.steps.iter_mut().flat_map(|step| &mut step.actions);
        gather_ids(actions.filter_map(|action| match action {
            Action::NewTask(new) => Some(&mut new.id),
            _ => None,
        }));
        self.plan
    }
}

/// Makes the random IDs of a plan's new tasks adjacent and ascending, if there are many.
///
/// Tasks are stored in a tree ordered by ID, and tasks that are created together are also placed,
/// reported, counted and removed together. With scattered IDs, each lookup misses the CPU cache.
pub fn gather_ids<'a>(ids: impl IntoIterator<Item = &'a mut TaskId>) {
    let ids: Vec<_> = ids.into_iter().collect();
    if ids.len() < NEIGHBOURS_MIN {
        return;
    }

    let anchor = ids[0].get();
    let mut gathered: Vec<_> = ids.iter().map(|id| id.near(anchor)).collect();
    gathered.sort_unstable();
    debug_assert!(gathered.is_sorted_by(|a, b| a < b), "ids stay distinct");

    for (id, gathered) in ids.into_iter().zip(gathered) {
        *id = gathered;
    }
}

/// The objects that guard a plan's steps. A change to one of them may have dropped a step.
#[derive(Debug, Default)]
pub(crate) struct Guarded {
    pub(crate) tasks: BTreeSet<TaskId>,
    pub(crate) nodes: BTreeSet<NodeId>,
    pub(crate) services: BTreeSet<ServiceId>,
}

impl Guarded {
    pub(crate) fn by(plan: &Plan) -> Self {
        let mut guarded = Self::default();
        for guard in plan.steps.iter().flat_map(|step| &step.guards) {
            match *guard {
                Guard::Task { id, .. } => guarded.tasks.insert(id),
                Guard::Node { id, .. } => guarded.nodes.insert(id),
                Guard::Service { id, .. } => guarded.services.insert(id),
                // Only the scheduler and the claim keeper use these.
                Guard::Claim { .. } | Guard::Cluster { .. } => continue,
            };
        }
        guarded
    }
}

#[cfg(test)]
mod tests {
    use cluster_state::NewTask;
    use types::TaskState;
    use types::entropy::SeededEntropy;

    use super::*;

    /// Plans `count` tasks and returns their IDs, shortened as in `service ps`.
    fn short_ids(count: u64) -> Vec<String> {
        let (mut budget, mut entropy) = (Budget::new(), SeededEntropy::new(1));
        for slot in 1..=count {
            budget.push(Step::unguarded(Action::NewTask(NewTask {
                id: TaskId::random(&mut entropy),
                service: ServiceId::MIN,
                spec_version: 1,
                slot,
                node: None,
                desired_state: TaskState::Running,
                job_iteration: None,
            })));
        }
        let id = |step: Step| match &step.actions[0] {
            Action::NewTask(new) => format!("{:.12}", new.id),
            other => panic!("{other:?}"),
        };
        budget.into_plan().steps.into_iter().map(id).collect()
    }

    #[test]
    fn only_large_plans_get_adjacent_ids_with_distinct_prefixes() {
        let beginnings = |ids: &[String]| {
            let all: BTreeSet<_> = ids.iter().map(|id| &id[..2]).collect();
            all.len()
        };
        let many = short_ids(5_000);
        assert!(many.is_sorted_by(|a, b| a < b));
        assert!(beginnings(&many) <= 2);
        assert!(beginnings(&short_ids(100)) > 50);
    }
}
