//! Drives the autoscaler as the manager's shell does, with the load that a scenario has set.

use autoscale::{ChangeKind, PERIOD};
use cluster_state::State;
use types::entropy::SeededEntropy;
use types::{Entropy, Task, TaskState, Timestamp};

use crate::manager::host::Waiter;
use crate::script::spec_text::LOAD_LABEL;
use crate::world::{TICK, World};

/// A task's share of its service's load, give or take a third, in billionths of a core.
fn cpu(state: &State, task: &Task, now: Timestamp) -> Option<u64> {
    let service = state.services().get(task.service_id?)?;
    let milli_cpus: u64 = service.spec.annotations.labels.get(LOAD_LABEL)?.parse().ok()?;
    let tasks = state.tasks().of_service(service.id);
    let running = tasks.filter(|t| t.is_runnable() && t.status.state == TaskState::Running);
    // Use a separate generator, because a draw from the world's would change all later draws.
    let percent = 67 + SeededEntropy::new(now.secs()).below(67);
    (milli_cpus * 10_000 * percent).checked_div(running.count() as u64)
}

impl World {
    /// Runs the leader's autoscaler once per period.
    pub(crate) fn autoscale(&mut self, at: usize) {
        let clock = self.clock(at);
        let is_due = (self.now / TICK).is_multiple_of(PERIOD.as_micros() as u64 / TICK);
        let Some(process) = self.process(at).filter(|_| is_due) else {
            return;
        };
        let (state, Some(leading)) = (&process.state, &mut process.leadership) else {
            return;
        };
        let orders = leading.autoscaler.plan(state, clock, &|task| cpu(state, task, clock));
        for order in orders {
            let Some(mut draft) = self.draft(at) else {
                return;
            };
            let step = order.step(draft.state(), control::service::rollback::after_failure);
            if step.is_none_or(|step| draft.add(step).is_err()) {
                continue;
            }
            if let ChangeKind::Scale(decision) = &order.change {
                self.mark_if(decision.to > decision.from, "autoscaler adds replicas");
                self.mark_if(decision.to < decision.from, "autoscaler removes replicas");
            }
            self.accept(at, draft, Waiter::Pipeline);
            self.wake_pipeline(at, 0);
        }
    }
}
