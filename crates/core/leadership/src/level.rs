//! When the feature level rises, and who may join at it.
//!
//! No member of the log knows less than the cluster's level. The leader asks [`Rise::look`] while
//! it holds the head, of all members that it has applied; and it asks [`admit`] of the head after
//! it has applied a newcomer. Whichever comes second sees the other.

use std::time::Duration;

use store::{Action, State};
use types::level::{NEWEST, POLICY_LABEL, Policy};
use types::{NodeId, Timestamp};

/// How long all managers know the next level before it comes by itself. Until then an operator
/// who sees trouble can go back to the older program.
pub const GRACE: Duration = Duration::from_secs(600);

/// The newest level that a member of the log knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Support {
    /// The member's node.
    pub node: NodeId,
    /// `None` while it does not answer: it may come back with any program.
    pub level_max: Option<u32>,
}

/// What is ahead of a cluster's level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outlook {
    /// This program knows no higher one.
    Newest,
    /// An operator holds it where it is.
    Held,
    /// These members do not know the next one, or do not say.
    HeldBackBy(Vec<Support>),
    /// It rises when this has been so for the grace period.
    AfterGrace,
    /// An operator has asked for the next one.
    Now,
}

/// What is ahead, given all members of the log, learners included.
pub fn outlook(state: &State, members: &[Support]) -> Outlook {
    let next = state.feature_level() + 1;
    let Some(cluster) = state.cluster().filter(|_| next <= NEWEST) else {
        return Outlook::Newest;
    };
    let label = cluster.spec.annotations.labels.get(POLICY_LABEL);
    // A rise cannot be undone, so what cannot be read holds.
    let policy = label.map_or(Policy::Auto, |text| text.parse().unwrap_or(Policy::Hold));
    let behind = members
        .iter()
        .filter(|member| member.level_max < Some(next));
    let behind: Vec<_> = behind.copied().collect();
    match policy {
        Policy::Hold => Outlook::Held,
        Policy::UpTo(level) if level < next => Outlook::Held,
        _ if !behind.is_empty() => Outlook::HeldBackBy(behind),
        Policy::Auto => Outlook::AfterGrace,
        Policy::UpTo(_) => Outlook::Now,
    }
}

/// A leader's wait for the next level. A new leader waits anew, which errs on the safe side.
#[derive(Debug)]
pub struct Rise {
    grace: Duration,
    since: Option<Timestamp>,
}

impl Rise {
    /// A wait that has not begun.
    pub fn new(grace: Duration) -> Self {
        Self { grace, since: None }
    }

    /// The action that raises the level, when it is due.
    pub fn look(&mut self, head: &State, members: &[Support], now: Timestamp) -> Option<Action> {
        assert!(!members.is_empty(), "a leader is a member");
        let since = self.since.take().unwrap_or(now);
        match outlook(head, members) {
            Outlook::AfterGrace if now.since(since) < self.grace => {
                self.since = Some(since);
                None
            }
            Outlook::AfterGrace | Outlook::Now => Some(Action::Raise {
                level: head.feature_level() + 1,
            }),
            Outlook::Newest | Outlook::Held | Outlook::HeldBackBy(_) => None,
        }
    }
}

/// A program that could not read the cluster's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster is at feature level {level} and this swarmd knows level {known}: install the \
     version that the managers run (`swarmctl cluster status`), then `swarmd run`"
)]
pub struct TooOld {
    level: u32,
    known: u32,
}

/// Whether a program that knows levels up to `known` may become a member of the log.
///
/// # Errors
/// If it is too old.
pub fn admit(head: &State, known: u32) -> Result<(), TooOld> {
    match head.feature_level() {
        level if level > known => Err(TooOld { level, known }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use store::{Draft, Step};
    use types::{Cluster, ClusterId, ClusterSpec};

    use super::*;

    fn cluster(feature_level: u32, policy: Option<&str>) -> State {
        let mut spec = ClusterSpec::default();
        spec.annotations
            .labels
            .extend(policy.map(|text| (POLICY_LABEL.into(), text.into())));
        let cluster = Cluster {
            feature_level,
            ..Cluster::new(ClusterId::MIN, spec)
        };
        let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
        draft
            .add(Step::unguarded(Action::Create(cluster.into())))
            .unwrap();
        draft.finish().2
    }

    fn with(other: Option<u32>) -> [Support; 2] {
        [Some(2), other].map(|level_max| Support {
            node: NodeId::MIN,
            level_max,
        })
    }

    #[test]
    fn the_level_rises_when_all_have_known_the_next_for_the_whole_grace_period() {
        let (state, mut rise) = (cluster(1, None), Rise::new(GRACE));
        let mut look = |secs, other| rise.look(&state, &with(other), Timestamp::from_secs(secs));
        assert_eq!(look(0, Some(1)), None);
        assert_eq!(look(700, Some(2)), None);
        assert_eq!(look(1_299, None), None);
        assert_eq!(look(1_300, Some(3)), None, "silence begins the wait anew");
        assert_eq!(look(1_899, Some(3)), None);
        assert_eq!(look(1_900, Some(3)), Some(Action::Raise { level: 2 }));
    }

    #[test]
    fn an_operator_holds_or_hastens_it_but_never_past_a_member() {
        let ahead = |policy, other| outlook(&cluster(1, Some(policy)), &with(other));
        for held in ["hold", "1", "Hold ", ""] {
            assert_eq!(ahead(held, Some(2)), Outlook::Held, "{held:?}");
        }
        assert_eq!(ahead("2", Some(2)), Outlook::Now);
        for other in [None, Some(1)] {
            assert_eq!(ahead("2", other), Outlook::HeldBackBy(vec![with(other)[1]]));
        }
        assert_eq!(
            outlook(&cluster(NEWEST, Some("99")), &with(Some(99))),
            Outlook::Newest
        );
    }

    #[test]
    fn who_knows_less_than_the_level_stays_out() {
        assert_eq!(admit(&cluster(1, None), 1), Ok(()));
        assert_eq!(
            admit(&cluster(2, None), 1),
            Err(TooOld { level: 2, known: 1 })
        );
    }
}
