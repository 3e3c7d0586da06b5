//! Plans, which hold the changes that a stage wants, and drafts, which build transactions.
//!
//! A stage plans on a snapshot, so each step is checked against the latest state before it is
//! proposed. A step whose guards fail is dropped, and the conflicting change triggers a new plan.

use smallvec::SmallVec;
use types::{Claim, ClaimId, Node, NodeId, Service, ServiceId, Task, TaskId, Timestamp};

use crate::action::{Action, Transaction};
use crate::apply::Applier;
use crate::change::{Change, Commit};
use crate::error::ApplyError;
use crate::state::State;

/// A precondition of a step: an object that the decision was based on has not changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    /// The task is still at this version.
    Task {
        /// Task.
        id: TaskId,
        /// Version of its record.
        version: u64,
    },
    /// The service is still at this version.
    Service {
        /// Service.
        id: ServiceId,
        /// Version of its record.
        version: u64,
    },
    /// The node is still at this version.
    Node {
        /// Node.
        id: NodeId,
        /// Version of its record.
        version: u64,
    },
    /// The cluster object, which holds the settings, is still at this version.
    Cluster {
        /// Version of its record.
        version: u64,
    },
    /// The volume claim is still at this version.
    Claim {
        /// Claim.
        id: ClaimId,
        /// Version of its record.
        version: u64,
    },
}

/// The guards of a step. Most steps place one task, and need no heap allocation.
pub(crate) type Guards = SmallVec<Guard, 2>;

/// The actions of a step. A single action needs no heap allocation.
pub(crate) type Actions = SmallVec<Action, 1>;

/// Actions that are applied atomically.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Step {
    /// The preconditions.
    pub guards: Guards,
    /// The actions, in order.
    pub actions: Actions,
}

impl Step {
    /// A single action without a guard: for actions that check themselves when applied.
    pub fn unguarded(action: Action) -> Self {
        Self::together([action])
    }

    /// Several actions without a guard.
    pub fn together(actions: impl IntoIterator<Item = Action>) -> Self {
        Self { guards: Guards::new(), actions: actions.into_iter().collect() }
    }

    /// A single action with one guard.
    pub fn guarded(guard: Guard, action: Action) -> Self {
        Self { guards: [guard].into(), actions: [action].into() }
    }
}

/// Everything a stage wants to change now.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// Independent steps, in order.
    pub steps: Vec<Step>,
    /// When the stage must plan again, even if nothing changes.
    pub wake_at: Option<Timestamp>,
}

impl Plan {
    /// Adds a step.
    pub fn push(&mut self, step: Step) {
        self.steps.push(step);
    }

    /// Asks to be woken at `at` or earlier.
    pub fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |w| w.min(at)));
    }
}

impl Guard {
    /// Requires the task to be unchanged.
    pub fn task(task: &Task) -> Self {
        Self::Task { id: task.id, version: task.meta.version }
    }

    /// Requires the service to be unchanged.
    pub fn service(service: &Service) -> Self {
        Self::Service { id: service.id, version: service.meta.version }
    }

    /// Requires the node to be unchanged.
    pub fn node(node: &Node) -> Self {
        Self::Node { id: node.id, version: node.meta.version }
    }

    /// Requires the volume claim to be unchanged.
    pub fn claim(claim: &Claim) -> Self {
        Self::Claim { id: claim.id, version: claim.meta.version }
    }

    /// Whether the object is still at that version.
    pub fn holds(&self, state: &State) -> bool {
        match *self {
            Self::Task { id, version } => {
                state.tasks().get(id).is_some_and(|t| t.meta.version == version)
            }
            Self::Service { id, version } => {
                state.services().get(id).is_some_and(|s| s.meta.version == version)
            }
            Self::Node { id, version } => {
                state.nodes().get(id).is_some_and(|n| n.meta.version == version)
            }
            Self::Cluster { version } => state.cluster().is_some_and(|c| c.meta.version == version),
            Self::Claim { id, version } => {
                state.claims().get(id).is_some_and(|c| c.meta.version == version)
            }
        }
    }
}

/// Why a step was dropped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// A guarded object has changed.
    #[error("{0:?} no longer holds")]
    Guard(Guard),
    /// An action is no longer valid.
    #[error(transparent)]
    Action(#[from] ApplyError),
}

/// A transaction under construction on top of a state.
#[derive(Debug, Clone)]
pub struct Draft {
    state: State,
    at: Timestamp,
    actions: Vec<Action>,
    changes: Vec<Change>,
    savepoint: Savepoint,
    /// Set once a step has failed halfway. More may fail, so each later step gets a savepoint.
    saves_each_step: bool,
}

/// The point that a draft rolls back to when a step fails halfway. Later actions are replayed.
///
/// A savepoint before every step would force each step to copy a path in every tree that it
/// changes. Guards catch nearly all failures, so the savepoint stays at the start until a step
/// fails.
#[derive(Debug, Clone)]
struct Savepoint {
    state: State,
    actions: usize,
    changes: usize,
}

impl Draft {
    /// Starts an empty transaction on `state`. Its time is `at`, or just after the state's time if
    /// that is later.
    pub fn new(state: &State, at: Timestamp) -> Self {
        let at = state.next_timestamp(at);
        let mut state = state.clone();
        state.version += 1;
        state.time = at;
        Self {
            savepoint: Savepoint { state: state.clone(), actions: 0, changes: 0 },
            saves_each_step: false,
            state,
            at,
            actions: Vec::new(),
            changes: Vec::new(),
        }
    }

    /// Returns the state with the actions so far applied.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the changes so far.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Returns the number of actions.
    pub fn len(&self) -> usize {
        self.actions.len()
    }

    /// Returns whether the draft has no actions.
    pub fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    /// Adds a step, or leaves the transaction as it was.
    ///
    /// # Errors
    /// Fails if a guard does not hold or an action is invalid.
    pub fn add(&mut self, step: Step) -> Result<(), StepError> {
        if let Some(guard) = step.guards.iter().find(|guard| !guard.holds(&self.state)) {
            return Err(StepError::Guard(*guard));
        }

        // A single task delta cannot fail halfway, so it needs no savepoint.
        let is_atomic = matches!(&step.actions[..], [action] if action.is_task_delta());
        if self.saves_each_step && !is_atomic {
            self.savepoint = Savepoint {
                state: self.state.clone(),
                actions: self.actions.len(),
                changes: self.changes.len(),
            };
        }

        if let Err(error) = run(&mut self.state, self.at, &step.actions, &mut self.changes) {
            if !is_atomic {
                self.roll_back();
            }
            return Err(error.into());
        }

        self.actions.extend(step.actions);
        Ok(())
    }

    /// Undoes what a step did before it failed.
    fn roll_back(&mut self) {
        self.state = self.savepoint.state.clone();
        self.changes.truncate(self.savepoint.changes);
        let since = &self.actions[self.savepoint.actions..];
        let again = run(&mut self.state, self.at, since, &mut self.changes);
        assert_eq!(again, Ok(()), "what fitted a state fits it again");
        self.saves_each_step = true;
    }

    /// Returns the transaction, its changes and the resulting state.
    pub fn finish(self) -> (Transaction, Commit, State) {
        let version = self.state.version;
        assert!(self.changes.len() >= self.actions.len(), "every action is in the feed");
        let tx = Transaction {
            version,
            at: self.at,
            actions: self.actions,
            digest: Some(self.state.digest()),
        };
        (tx, Commit { version, at: self.at, changes: self.changes }, self.state)
    }
}

/// Applies actions in place until one fails, and appends their changes to `changes`.
fn run(
    state: &mut State,
    at: Timestamp,
    actions: &[Action],
    changes: &mut Vec<Change>,
) -> Result<(), ApplyError> {
    let mut applying = Applier::after(state, at, std::mem::take(changes));
    let done = actions.iter().try_for_each(|action| applying.run(action));
    *changes = applying.into_changes();
    done
}
