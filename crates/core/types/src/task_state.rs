//! Task states, and the transitions that each component may perform.
//!
//! The control plane, the agent and the simulator share this one definition.

use std::fmt;

/// The state of a task, observed or desired. Numbers are SwarmKit's and leave gaps on purpose.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TaskState {
    /// Created by an orchestrator.
    #[default]
    New = 0,
    /// Everything it needs is allocated; waits for a node.
    Pending = 64,
    /// Has a node.
    Assigned = 192,
    /// The node's agent has received it.
    Accepted = 256,
    /// The agent pulls its image and prepares its dependencies.
    Preparing = 320,
    /// Can be started at once.
    Ready = 384,
    /// Is being started.
    Starting = 448,
    /// Runs (and is healthy, where it has a health check).
    Running = 512,
    /// Exited successfully.
    Complete = 576,
    /// Was shut down.
    Shutdown = 640,
    /// Started and then died.
    Failed = 704,
    /// Could not be started.
    Rejected = 768,
    /// A desired state only: stop the task, then delete its record.
    Remove = 800,
    /// Its node was removed, or was down for too long.
    Orphaned = 832,
}

/// Every state in order.
pub const ALL_STATES: [TaskState; 14] = [
    TaskState::New,
    TaskState::Pending,
    TaskState::Assigned,
    TaskState::Accepted,
    TaskState::Preparing,
    TaskState::Ready,
    TaskState::Starting,
    TaskState::Running,
    TaskState::Complete,
    TaskState::Shutdown,
    TaskState::Failed,
    TaskState::Rejected,
    TaskState::Remove,
    TaskState::Orphaned,
];

/// A component that changes a task's observed state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Actor {
    /// Allocates a task's addresses and ports.
    Allocator,
    /// Assigns a task to a node.
    Scheduler,
    /// Runs the task on its node.
    Agent,
    /// Orphans the tasks of lost nodes.
    Dispatcher,
    /// Shuts down tasks that were never assigned.
    Orchestrator,
}

impl TaskState {
    /// The state of a SwarmKit number.
    pub fn from_number(number: i32) -> Option<Self> {
        ALL_STATES.into_iter().find(|s| *s as i32 == number)
    }

    /// The state of a lower-case name, as users write it in filters.
    pub fn from_name(name: &str) -> Option<Self> {
        ALL_STATES.into_iter().find(|s| s.name() == name)
    }

    /// SwarmKit's number.
    pub fn number(self) -> i32 {
        self as i32
    }

    /// Lower-case name, as users see it.
    pub fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        }
    }

    /// Whether an observed state is final: the task will never run (again).
    pub fn is_terminal(self) -> bool {
        self >= Self::Complete
    }

    /// Returns whether a task in this observed state is assigned to a node and has not ended.
    pub fn is_active(self) -> bool {
        (Self::Assigned..=Self::Running).contains(&self)
    }

    /// Whether `actor` may move an observed state from `self` to `to`.
    ///
    /// Observed states only advance. An agent may skip states, because it batches reports and sends
    /// only the latest.
    pub fn may_become(self, to: Self, actor: Actor) -> bool {
        match actor {
            Actor::Allocator => self == Self::New && to == Self::Pending,
            Actor::Scheduler => {
                self == Self::Pending && matches!(to, Self::Assigned | Self::Shutdown)
            }
            Actor::Agent => self.is_active() && to > self && to.is_reported_by_agent(),
            Actor::Dispatcher => self.is_active() && to == Self::Orphaned,
            Actor::Orchestrator => self < Self::Assigned && to == Self::Shutdown,
        }
    }

    fn is_reported_by_agent(self) -> bool {
        (Self::Accepted..=Self::Rejected).contains(&self)
    }
}

impl fmt::Display for TaskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACTORS: [Actor; 5] =
        [Actor::Allocator, Actor::Scheduler, Actor::Agent, Actor::Dispatcher, Actor::Orchestrator];

    #[test]
    fn observed_states_only_advance() {
        for from in ALL_STATES {
            for to in ALL_STATES {
                for actor in ACTORS {
                    assert!(!from.may_become(to, actor) || to > from, "{from} {to} {actor:?}");
                }
            }
        }
    }

    #[test]
    fn no_actor_moves_a_task_out_of_a_terminal_state() {
        for from in ALL_STATES.into_iter().filter(|s| s.is_terminal()) {
            for to in ALL_STATES {
                assert!(ACTORS.iter().all(|a| !from.may_become(to, *a)), "{from} to {to}");
            }
        }
    }

    #[test]
    fn remove_is_never_observed() {
        for from in ALL_STATES {
            assert!(ACTORS.iter().all(|a| !from.may_become(TaskState::Remove, *a)));
        }
    }

    #[test]
    fn numbers_and_names_read_back() {
        for state in ALL_STATES {
            assert_eq!(TaskState::from_number(state.number()), Some(state));
            assert_eq!(TaskState::from_name(state.name()), Some(state));
        }
        assert_eq!(TaskState::from_number(1), None);
    }
}
