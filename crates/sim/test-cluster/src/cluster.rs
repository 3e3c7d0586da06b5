//! Commits transactions, and runs the leader and the agents in simulated time.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Commit, CommittedState, Draft, Object, State, Step, StepError};
use types::entropy::SeededEntropy;
use types::{Service, Timestamp};

use crate::agents::Agents;

/// The stages under test.
pub trait Leader: Sized {
    /// The number of rounds after which the cluster is considered to be in a hot loop.
    const ROUNDS_MAX: usize;

    /// How far each transaction advances the clock.
    const COMMIT_TIME: Duration = Duration::from_nanos(1);

    /// Runs every stage and the agents once. Returns the earliest timer of the stages.
    fn round(cluster: &mut TestCluster<Self>) -> Option<Timestamp>;

    /// Passes a commit, which led from `before` to `after`, to the stages.
    fn observe(&mut self, before: &State, commit: &Arc<Commit>, after: &State, now: Timestamp);

    /// Commits a transaction.
    fn commit(&mut self, draft: Draft) -> CommittedState {
        let (_, commit, state) = draft.finish();
        let commit = Arc::new(commit);
        CommittedState { state, commit }
    }
}

/// Why an operation on a [`TestCluster`] failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The cluster state rejected an action.
    #[error(transparent)]
    Rejected(#[from] StepError),
    /// No service has this name.
    #[error("no service {0}")]
    NoService(String),
    /// The cluster was still changing after [`Leader::ROUNDS_MAX`] rounds.
    #[error("the cluster does not settle")]
    HotLoop,
    /// The cluster became idle before the awaited condition held.
    #[error("the cluster is idle, and the condition does not hold")]
    Idle,
}

impl From<ClusterError> for String {
    fn from(error: ClusterError) -> Self {
        error.to_string()
    }
}

/// An in-memory cluster.
#[derive(Debug)]
pub struct TestCluster<L> {
    /// The committed cluster state.
    pub state: State,
    /// The simulated time, which a test may also set.
    pub now: Timestamp,
    /// The source of IDs.
    pub entropy: SeededEntropy,
    /// The agents of all nodes.
    pub agents: Agents,
    /// The stages under test.
    pub leader: L,
}

impl<L: Leader> TestCluster<L> {
    /// Creates a cluster without any objects.
    pub fn new(seed: u64, now: Timestamp, leader: impl FnOnce(&State, Timestamp) -> L) -> Self {
        let state = State::default();
        Self {
            leader: leader(&state, now),
            entropy: SeededEntropy::new(seed),
            agents: Agents::default(),
            state,
            now,
        }
    }

    /// Finds a service by name.
    ///
    /// # Errors
    /// Fails if there is none.
    pub fn service(&self, name: &str) -> Result<&Arc<Service>, ClusterError> {
        let found = self.state.services().by_name(name).next();
        found.ok_or_else(|| ClusterError::NoService(name.to_owned()))
    }

    /// Commits what `edit` drafts, as the control API does.
    ///
    /// # Errors
    /// Returns the error of `edit`, and commits nothing.
    pub fn write<T, E>(
        &mut self,
        edit: impl FnOnce(&mut Draft, &mut SeededEntropy) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut draft = Draft::new(&self.state, self.now);
        let result = edit(&mut draft, &mut self.entropy)?;
        self.commit(draft);
        Ok(result)
    }

    /// Commits one action.
    ///
    /// # Errors
    /// Fails if the cluster state rejects it.
    pub fn act(&mut self, action: Action) -> Result<(), ClusterError> {
        Ok(self.write(|draft, _| draft.add(Step::unguarded(action)))?)
    }

    /// Replaces an object.
    ///
    /// # Errors
    /// Fails if the cluster state rejects it.
    pub fn update(&mut self, object: impl Into<Object>) -> Result<(), ClusterError> {
        self.act(Action::Update(object.into()))
    }

    /// Commits the steps of a plan that still apply. Returns the number of dropped steps.
    pub fn apply(&mut self, steps: Vec<Step>) -> usize {
        if steps.is_empty() {
            return 0;
        }
        let mut draft = Draft::new(&self.state, self.now);
        let dropped = steps.into_iter().filter_map(|s| draft.add(s).err()).count();
        self.commit(draft);
        dropped
    }

    fn commit(&mut self, draft: Draft) {
        if draft.is_empty() {
            return;
        }
        let CommittedState { state, commit } = self.leader.commit(draft);
        let before = std::mem::replace(&mut self.state, state);
        self.now = self.now.plus(L::COMMIT_TIME);
        commit.changes.iter().for_each(|c| self.agents.observe(c));
        self.leader.observe(&before, &commit, &self.state, self.now);
    }

    /// Commits the agents' reports that are due.
    pub fn run_agents(&mut self) {
        let reports = self.agents.reports(&self.state, self.now);
        assert_eq!(self.apply(reports), 0, "the agents' reports are valid");
    }

    /// Runs one round. Returns when the next one is due, or `None` if the cluster is idle.
    fn round(&mut self) -> Option<Timestamp> {
        let version = self.state.version();
        let timer = L::round(self);
        if self.state.version() != version {
            return Some(self.now);
        }
        timer.into_iter().chain(self.agents.next_due(self.now)).min()
    }

    /// Runs rounds until nothing is due at the current time. Returns when the next one is due.
    ///
    /// # Errors
    /// Fails on a hot loop.
    pub fn settle(&mut self) -> Result<Option<Timestamp>, ClusterError> {
        for _ in 0..L::ROUNDS_MAX {
            let next = self.round();
            if next.is_none_or(|at| at > self.now) {
                return Ok(next);
            }
        }
        Err(ClusterError::HotLoop)
    }

    /// Advances the clock by `time`, and settles at every timer.
    ///
    /// # Errors
    /// Fails on a hot loop.
    pub fn run(&mut self, time: Duration) -> Result<(), ClusterError> {
        let end = self.now.plus(time);
        loop {
            let next = self.settle()?;
            if self.now >= end {
                return Ok(());
            }
            self.now = next.map_or(end, |at| at.min(end));
        }
    }

    /// Runs rounds, and advances the clock as needed, until `condition` holds.
    ///
    /// # Errors
    /// Fails if the cluster becomes idle first, or takes too many rounds.
    pub fn run_until(&mut self, condition: impl Fn(&State) -> bool) -> Result<(), ClusterError> {
        for _ in 0..L::ROUNDS_MAX {
            if condition(&self.state) {
                return Ok(());
            }
            self.now = self.round().ok_or(ClusterError::Idle)?.max(self.now);
        }
        Err(ClusterError::HotLoop)
    }
}
