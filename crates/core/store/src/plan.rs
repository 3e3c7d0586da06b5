//! Plans: what a stage wants to change, each step with what it was decided from.
//!
//! A stage plans on a snapshot. Before its plan is proposed, every step is checked against the
//! newest state; a step whose guards no longer hold is dropped, and the change behind that makes
//! the stage look again.

use smallvec::{SmallVec, smallvec};
use types::{Claim, ClaimId, Node, NodeId, Service, ServiceId, Task, TaskId, Timestamp};

use crate::action::{Action, Transaction};
use crate::apply::Applying;
use crate::change::{Change, Commit};
use crate::error::ApplyError;
use crate::state::State;

/// What a step was decided from.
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

/// Guards of a step. By far the most steps place a task: they fit in without an allocation.
pub(crate) type Guards = SmallVec<[Guard; 2]>;

/// Actions of a step; the same.
pub(crate) type Actions = SmallVec<[Action; 1]>;

/// Actions that happen together or not at all.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Step {
    /// What they were decided from.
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
        Self {
            guards: Guards::new(),
            actions: actions.into_iter().collect(),
        }
    }

    /// A single action decided from one object.
    pub fn guarded(guard: Guard, action: Action) -> Self {
        Self {
            guards: smallvec![guard],
            actions: [action].into(),
        }
    }
}

/// Everything a stage wants to change now.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// Independent steps, in order.
    pub steps: Vec<Step>,
    /// When the stage wants to plan again although nothing changed.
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
    /// The task is still as it is here.
    pub fn task(task: &Task) -> Self {
        Self::Task {
            id: task.id,
            version: task.meta.version,
        }
    }

    /// The service is still as it is here.
    pub fn service(service: &Service) -> Self {
        Self::Service {
            id: service.id,
            version: service.meta.version,
        }
    }

    /// The node is still as it is here.
    pub fn node(node: &Node) -> Self {
        Self::Node {
            id: node.id,
            version: node.meta.version,
        }
    }

    /// The volume claim is still as it is here.
    pub fn claim(claim: &Claim) -> Self {
        Self::Claim {
            id: claim.id,
            version: claim.meta.version,
        }
    }

    /// Whether the object is still at that version.
    pub fn holds(&self, state: &State) -> bool {
        match *self {
            Self::Task { id, version } => state
                .tasks()
                .get(id)
                .is_some_and(|t| t.meta.version == version),
            Self::Service { id, version } => state
                .services()
                .get(id)
                .is_some_and(|s| s.meta.version == version),
            Self::Node { id, version } => state
                .nodes()
                .get(id)
                .is_some_and(|n| n.meta.version == version),
            Self::Cluster { version } => state.cluster().is_some_and(|c| c.meta.version == version),
            Self::Claim { id, version } => state
                .claims()
                .get(id)
                .is_some_and(|c| c.meta.version == version),
        }
    }
}

/// Why a step was dropped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Dropped {
    /// An object it was decided from has changed.
    #[error("{0:?} no longer holds")]
    Guard(Guard),
    /// An action does not fit any more.
    #[error(transparent)]
    Action(#[from] ApplyError),
}

/// A transaction under construction on top of a state.
#[derive(Debug)]
pub struct Draft {
    state: State,
    at: Timestamp,
    actions: Vec<Action>,
    changes: Vec<Change>,
    mark: Mark,
    /// A step has failed halfway. Another may, so each is given a mark of its own from now on.
    is_wary: bool,
}

/// Where a draft goes back to when a step fails halfway; the actions since are then done again.
///
/// A mark before every step would make every step copy its way down each tree. Guards catch nearly
/// all steps that would fail, so the mark stays at the beginning until one does.
#[derive(Debug)]
struct Mark {
    state: State,
    actions: usize,
    changes: usize,
}

impl Draft {
    /// An empty transaction after `state`, made at `at`, or just after `state` was if that is
    /// later.
    pub fn new(state: &State, at: Timestamp) -> Self {
        let at = state.next_moment(at);
        let mut state = state.clone();
        state.version += 1;
        state.time = at;
        Self {
            mark: Mark {
                state: state.clone(),
                actions: 0,
                changes: 0,
            },
            is_wary: false,
            state,
            at,
            actions: Vec::new(),
            changes: Vec::new(),
        }
    }

    /// The state as the actions so far make it.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// What the actions so far have changed.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// How many actions it holds.
    pub fn len(&self) -> usize {
        self.actions.len()
    }

    /// Whether it holds no action.
    pub fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    /// Adds a step, or leaves the transaction as it was.
    ///
    /// # Errors
    /// If a guard does not hold or an action does not fit.
    pub fn add(&mut self, mut step: Step) -> Result<(), Dropped> {
        // Here and not where it is planned: the level may have risen since.
        self.state.fit_to_level(&mut step);
        if let Some(guard) = step.guards.iter().find(|g| !g.holds(&self.state)) {
            return Err(Dropped::Guard(*guard));
        }
        // Refused or done as a whole: there is nothing to go back to.
        let is_atomic = matches!(&step.actions[..], [action] if action.is_task_delta());
        if self.is_wary && !is_atomic {
            self.mark = Mark {
                state: self.state.clone(),
                actions: self.actions.len(),
                changes: self.changes.len(),
            };
        }
        if let Err(error) = run(&mut self.state, self.at, &step.actions, &mut self.changes) {
            if !is_atomic {
                self.go_back();
            }
            return Err(error.into());
        }
        self.actions.extend(step.actions);
        Ok(())
    }

    /// Undoes what a step did before it failed.
    fn go_back(&mut self) {
        self.state = self.mark.state.clone();
        self.changes.truncate(self.mark.changes);
        let since = &self.actions[self.mark.actions..];
        let again = run(&mut self.state, self.at, since, &mut self.changes);
        assert_eq!(again, Ok(()), "what fitted a state fits it again");
        self.is_wary = true;
    }

    /// The transaction, what it changed, and the state it makes.
    pub fn finish(self) -> (Transaction, Commit, State) {
        let version = self.state.version;
        assert!(
            self.changes.len() >= self.actions.len(),
            "every action is in the feed"
        );
        let tx = Transaction {
            version,
            at: self.at,
            actions: self.actions,
            digest: Some(self.state.digest()),
        };
        (
            tx,
            Commit {
                version,
                at: self.at,
                changes: self.changes,
            },
            self.state,
        )
    }
}

/// Applies actions in place, as far as they fit, and adds what they change to `changes`.
fn run(
    state: &mut State,
    at: Timestamp,
    actions: &[Action],
    changes: &mut Vec<Change>,
) -> Result<(), ApplyError> {
    let mut applying = Applying::after(state, at, std::mem::take(changes));
    let done = actions.iter().try_for_each(|action| applying.run(action));
    *changes = applying.into_changes();
    done
}
