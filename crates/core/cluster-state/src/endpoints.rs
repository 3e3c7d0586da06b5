//! Which tasks of a service get its traffic while none is known to work.
//!
//! `Down` and a failing check are reasons to prefer other tasks. If there are no others, refusing
//! every connection is certain to fail, and trying is not. The tasks that are tried are the
//! service's *last endpoints*. See "Last endpoints" in `design/orchestration.md`.

use std::sync::Arc;

use types::{NodeState, ServiceId, Task, TaskState};

use crate::state::State;

/// How likely a running task is to answer, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    Healthy,
    /// Its check fails, but its node is up.
    Unhealthy,
    /// Its node is down.
    Absent,
}

impl State {
    /// Returns the tasks that get a service's traffic although they are unhealthy or their node is
    /// down. There are none while a task is healthy on a node that is up.
    pub fn last_endpoints(&self, service: ServiceId) -> Vec<&Arc<Task>> {
        let mut unhealthy = Vec::new();
        let mut absent = Vec::new();
        for task in self.tasks().of_service(service) {
            match self.standing(task) {
                Some(Standing::Healthy) => return Vec::new(),
                Some(Standing::Unhealthy) => unhealthy.push(task),
                Some(Standing::Absent) => absent.push(task),
                None => {}
            }
        }

        if unhealthy.is_empty() { absent } else { unhealthy }
    }

    /// Returns whether a task gets traffic only as one of the [last](Self::last_endpoints).
    pub fn may_be_last_endpoint(&self, task: &Task) -> bool {
        self.standing(task) > Some(Standing::Healthy)
    }

    /// Returns `None` for a task that never gets traffic. That includes one that was fenced or
    /// recovered elsewhere, because it has been asked to stop.
    fn standing(&self, task: &Task) -> Option<Standing> {
        if !task.is_runnable() || task.status.state != TaskState::Running {
            return None;
        }

        // The check of a member says whether its data may be read.
        let is_unhealthy = task.is_unhealthy_replica();
        if task.status.fails_health_check() && !is_unhealthy {
            return None;
        }

        let node = self.nodes().get(task.node_id?)?;
        Some(if node.status.state == NodeState::Down {
            Standing::Absent
        } else if is_unhealthy {
            Standing::Unhealthy
        } else {
            Standing::Healthy
        })
    }
}
