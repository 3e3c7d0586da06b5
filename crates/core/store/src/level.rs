//! All that depends on the feature level: what may be written, the rules of older levels, and
//! what a rise converts.
//!
//! The tables never hold a form that is newer than their level, so whoever encodes them need not
//! know of levels.

use types::level::{NEWEST, OLDEST, TYPED_EVICTIONS};
use types::task::{DISPLACED, Eviction};
use types::{Task, TaskStatus};

use crate::action::{Action, Object};
use crate::error::ApplyError;
use crate::state::State;

impl State {
    /// The feature level of the cluster.
    pub fn feature_level(&self) -> u32 {
        self.cluster()
            .map_or(OLDEST, |c| c.feature_level.max(OLDEST))
    }

    /// Why a task was evicted, if it was.
    pub fn eviction(&self, task: &Task) -> Option<Eviction> {
        let told =
            || eviction_in_words(&task.status).filter(|_| self.feature_level() < TYPED_EVICTIONS);
        task.eviction.as_deref().copied().or_else(told)
    }

    /// Whether a step is whole without this action, which the level does not allow yet.
    pub(crate) fn does_without(&self, action: &Action) -> bool {
        // The report beside it says the same in words.
        matches!(action, Action::Evict { .. }) && self.feature_level() < TYPED_EVICTIONS
    }

    /// Refuses what some manager of the cluster might not understand.
    pub(crate) fn check_level(&self, action: &Action) -> Result<(), ApplyError> {
        let allowed = match action {
            Action::Raise { level } if *level > NEWEST => {
                return Err(ApplyError::UnknownLevel(*level));
            }
            Action::Create(Object::Cluster(new)) if new.feature_level > NEWEST => {
                return Err(ApplyError::UnknownLevel(new.feature_level));
            }
            Action::Raise { level } => level.saturating_sub(1)..=level.saturating_sub(1),
            Action::Evict { .. } => TYPED_EVICTIONS..=NEWEST,
            Action::Create(Object::Task(task)) | Action::Update(Object::Task(task))
                if task.eviction.is_some() =>
            {
                TYPED_EVICTIONS..=NEWEST
            }
            // No wildcard: a new action does not compile before it has a level.
            Action::Create(_)
            | Action::Update(_)
            | Action::Remove(_)
            | Action::NewTask(_)
            | Action::Attach { .. }
            | Action::Allocate { .. }
            | Action::Assign { .. }
            | Action::Report { .. }
            | Action::Desire { .. } => return Ok(()),
        };
        let (have, needed) = (self.feature_level(), *allowed.start());
        match allowed.contains(&have) {
            true => Ok(()),
            false => Err(ApplyError::Level { have, needed }),
        }
    }

    /// What brings the tables into the form of `level`. It follows from them alone, so every
    /// manager comes to the same.
    pub(crate) fn conversion(&self, level: u32) -> Vec<Action> {
        let typed = |task: &Task| {
            let cause = eviction_in_words(&task.status)?;
            Some(Action::Evict {
                task: task.id,
                cause,
            })
        };
        match level {
            TYPED_EVICTIONS => self.tasks().iter().filter_map(|task| typed(task)).collect(),
            _ => Vec::new(),
        }
    }
}

/// The rule of level 1, where the sentence for people is all there is.
fn eviction_in_words(status: &TaskStatus) -> Option<Eviction> {
    let preemptor = || {
        let text = status.err.strip_prefix(DISPLACED)?.strip_prefix("task ")?;
        text.split_once(' ')?.0.parse().ok()
    };
    let cause = || preemptor().map_or(Eviction::NodeUnfit, Eviction::PreemptedBy);
    status.tells_of_eviction().then(cause)
}

#[cfg(test)]
mod tests {
    use types::{Cluster, ClusterId, ClusterSpec, ServiceSpec, TaskId, Timestamp};

    use super::*;
    use crate::{Draft, Dropped, Step, Transaction};

    const TASK: TaskId = TaskId::MIN;
    const CAUSE: Eviction = Eviction::PreemptedBy(TaskId::MAX);
    const EVICT: Action = Action::Evict {
        task: TASK,
        cause: CAUSE,
    };

    fn write(state: &mut State, actions: &[Action]) -> Result<Transaction, Dropped> {
        let mut draft = Draft::new(state, Timestamp::ZERO);
        draft.add(Step::together(actions.to_vec()))?;
        let (transaction, ..) = draft.finish();
        state.apply(&transaction)?;
        assert!(
            transaction.made(state),
            "a follower comes to the leader's tables"
        );
        Ok(transaction)
    }

    fn at_level(feature_level: u32) -> State {
        let cluster = Cluster {
            feature_level,
            ..Cluster::new(ClusterId::MIN, ClusterSpec::default())
        };
        let task = Task::new(TASK, ServiceSpec::default());
        let mut state = State::default();
        write(
            &mut state,
            &[cluster.into(), task.into()].map(Action::Create),
        )
        .unwrap();
        state
    }

    fn report(err: &str) -> Action {
        let status = Box::new(TaskStatus {
            err: err.into(),
            ..TaskStatus::default()
        });
        Action::Report { task: TASK, status }
    }

    fn sentence() -> Action {
        report(&format!("{DISPLACED}task {} of service web", TaskId::MAX))
    }

    fn eviction(state: &State) -> Option<Eviction> {
        state.eviction(state.tasks().get(TASK).unwrap())
    }

    #[test]
    fn the_old_form_is_written_until_the_rise_converts_it() {
        let mut state = at_level(1);
        let written = write(&mut state, &[sentence(), EVICT]).unwrap();
        assert_eq!(written.actions, [sentence()]);
        assert_eq!(eviction(&state), Some(CAUSE));
        write(&mut state, &[Action::Raise { level: 2 }]).unwrap();
        write(&mut state, &[report("exit status 137")]).unwrap();
        assert_eq!((state.feature_level(), eviction(&state)), (2, Some(CAUSE)));
    }

    #[test]
    fn the_words_of_an_agent_evict_nothing_after_the_rise() {
        let mut state = at_level(2);
        write(&mut state, &[sentence()]).unwrap();
        assert_eq!(eviction(&state), None);
        write(&mut state, &[EVICT]).unwrap();
        assert_eq!(eviction(&state), Some(CAUSE));
    }

    #[test]
    fn no_new_form_gets_into_tables_of_an_old_level() {
        let mut state = at_level(1);
        let mut task = Task::clone(state.tasks().get(TASK).unwrap());
        task.eviction = Some(Box::new(CAUSE));
        let refused = ApplyError::Level { have: 1, needed: 2 };
        assert_eq!(state.check_level(&EVICT), Err(refused.clone()));
        let written = write(&mut state, &[Action::Update(task.into())]);
        assert_eq!(written.err(), Some(refused.into()));
    }

    #[test]
    fn a_level_neither_falls_nor_rises_to_one_that_is_unknown() {
        for level in [0, OLDEST, NEWEST, NEWEST + 1] {
            assert!(write(&mut at_level(NEWEST), &[Action::Raise { level }]).is_err());
        }
    }
}
