//! Raises the feature level, and checks that joining managers support it.
//!
//! Every raft member must support the cluster's level, even if a manager joins while the level is
//! being raised. The leader therefore calls [`LevelRaiser::poll`] with all applied members while it
//! holds the head (the state including uncommitted proposals), and calls [`admit`] on the head
//! after it has applied a new member. Either `poll` sees the new member, or `admit` sees the new
//! level. See `design/upgrades.md`.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, State};
use types::backup::Retention;
use types::level::{LevelPolicy, NEWEST, POLICY_LABEL};
use types::{Cluster, NodeId, Target, Timestamp, defaults};

/// How long all managers must support the next level before it is raised automatically. Until then,
/// an operator can still downgrade.
pub const GRACE: Duration = Duration::from_secs(600);

/// The highest level that a raft member supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberLevel {
    /// The member's node.
    pub node: NodeId,
    /// `None` while the member is unreachable, because it may return with any version.
    pub level_max: Option<u32>,
}

/// Whether and when the cluster's level will be raised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LevelStatus {
    /// This version supports no higher level.
    Newest,
    /// An operator has pinned the level.
    Held,
    /// These members do not support the next level, or are unreachable.
    HeldBackBy(Vec<MemberLevel>),
    /// The level will be raised after the grace period.
    AfterGrace,
    /// An operator has requested the next level.
    Now,
}

/// Returns the status of the level, given all raft members including learners.
pub fn level_status(state: &State, members: &[MemberLevel]) -> LevelStatus {
    let next = state.feature_level() + 1;
    if next > NEWEST {
        return LevelStatus::Newest;
    }
    let Some(cluster) = state.cluster() else {
        return LevelStatus::Newest;
    };

    let label = cluster.spec.annotations.labels.get(POLICY_LABEL);
    // Raising the level is irreversible, so an invalid policy means "hold".
    let policy = label.map_or(LevelPolicy::Auto, |text| text.parse().unwrap_or(LevelPolicy::Hold));
    let status_if_supported = match policy {
        LevelPolicy::Hold => return LevelStatus::Held,
        LevelPolicy::UpTo(level) if level < next => return LevelStatus::Held,
        LevelPolicy::UpTo(_) => LevelStatus::Now,
        LevelPolicy::Auto => LevelStatus::AfterGrace,
    };

    let behind: Vec<_> =
        members.iter().filter(|member| member.level_max < Some(next)).copied().collect();
    if behind.is_empty() { status_if_supported } else { LevelStatus::HeldBackBy(behind) }
}

/// Times the grace period for the next level. A new leader restarts it, which is the safe choice.
#[derive(Debug)]
pub struct LevelRaiser {
    grace: Duration,
    /// Since when every member has supported the next level.
    since: Option<Timestamp>,
}

impl LevelRaiser {
    /// Creates a raiser whose grace period has not started.
    pub fn new(grace: Duration) -> Self {
        Self { grace, since: None }
    }

    /// Returns the action that raises the level, if it is due.
    pub fn poll(
        &mut self,
        head: &State,
        members: &[MemberLevel],
        now: Timestamp,
    ) -> Option<Action> {
        assert!(!members.is_empty(), "a leader is a member");

        // The grace period starts again unless an arm below restores `since`.
        let since = self.since.take().unwrap_or(now);
        match level_status(head, members) {
            LevelStatus::AfterGrace if now.since(since) < self.grace => {
                self.since = Some(since);
                None
            }
            LevelStatus::AfterGrace | LevelStatus::Now => {
                Some(Action::Raise { level: head.feature_level() + 1 })
            }
            LevelStatus::Newest | LevelStatus::Held | LevelStatus::HeldBackBy(_) => None,
        }
    }
}

/// Returns the changes that give a cluster the defaults of a new one. They belong into the
/// transaction that raises it to the newest level, after the raise, so that an admin can undo them.
///
/// Stored by 0.6.0 or earlier, a target has no floor. Stored by 0.2.0, a cluster rotates no logs.
/// Neither can be told from an admin's choice. Running tasks keep their log settings.
pub fn missing_defaults(state: &State) -> Vec<Action> {
    let mut actions = Vec::new();
    if let Some(cluster) = state.cluster()
        && cluster.spec.default_log_driver.is_none()
    {
        let mut cluster = Cluster::clone(cluster);
        cluster.spec.default_log_driver = Some(Arc::new(defaults::log_rotation()));
        actions.push(Action::Update(cluster.into()));
    }

    for target in state.targets().iter().filter(|target| target.floor.is_none()) {
        let target = Target { floor: Some(Retention::FLOOR_DEFAULT), ..Target::clone(target) };
        actions.push(Action::Update(target.into()));
    }
    actions
}

/// The error for a version that cannot read the cluster's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster is at feature level {level}, which this swarmd does not know: install the \
     version that the managers run (`swarmctl cluster status`), then `swarmd run`"
)]
pub struct TooOld {
    level: u32,
}

/// Checks that a manager which supports levels up to `known` may become a raft member.
///
/// # Errors
/// Fails if the cluster's level is higher.
pub fn admit(head: &State, known: u32) -> Result<(), TooOld> {
    let level = head.feature_level();
    if level > known {
        return Err(TooOld { level });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use cluster_state::{Draft, Step};
    use types::level::PREVIOUS;
    use types::{ClusterId, ClusterSpec};

    use super::*;

    fn cluster(feature_level: u32, policy: Option<&str>) -> State {
        let mut spec = ClusterSpec::default();
        spec.annotations.labels.extend(policy.map(|text| (POLICY_LABEL.into(), text.into())));
        let cluster = Cluster { feature_level, ..Cluster::new(ClusterId::MIN, spec) };
        let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
        draft.add(Step::unguarded(Action::Create(cluster.into()))).unwrap();
        draft.finish().2
    }

    fn with(other: Option<u32>) -> [MemberLevel; 2] {
        [Some(NEWEST), other].map(|level_max| MemberLevel { node: NodeId::MIN, level_max })
    }

    #[test]
    fn the_level_rises_when_all_have_known_the_next_for_the_whole_grace_period() {
        let (state, mut rise) = (cluster(PREVIOUS, None), LevelRaiser::new(GRACE));
        let mut look = |secs, other| rise.poll(&state, &with(other), Timestamp::from_secs(secs));
        assert_eq!(look(0, Some(PREVIOUS)), None);
        assert_eq!(look(700, Some(NEWEST)), None);
        assert_eq!(look(1_299, None), None);
        assert_eq!(look(1_300, Some(NEWEST + 1)), None, "silence begins the wait anew");
        assert_eq!(look(1_899, Some(NEWEST + 1)), None);
        assert_eq!(look(1_900, Some(NEWEST + 1)), Some(Action::Raise { level: NEWEST }));
    }

    #[test]
    fn the_rise_adds_a_floor_and_log_rotation_where_none_is_set() {
        let own_floor: Retention = "last=1".parse().unwrap();
        for (floor, expected) in [(None, Retention::FLOOR_DEFAULT), (Some(own_floor), own_floor)] {
            let mut world = test_state::World::at_level(PREVIOUS, 1);
            world.edit_cluster(|cluster| cluster.spec.default_log_driver = None);
            world.create(Target { floor, ..test_state::backup_target() });

            world.apply(Step::unguarded(Action::Raise { level: NEWEST }));
            world.commit(missing_defaults(&world.state).into_iter().map(Step::unguarded));

            let state = &world.state;
            let driver = state.cluster().unwrap().spec.default_log_driver.as_deref();
            assert_eq!(driver, Some(&defaults::log_rotation()));
            assert_eq!(state.targets().iter().next().unwrap().floor, Some(expected));
            assert_eq!(state.feature_level(), NEWEST);
            assert!(missing_defaults(state).is_empty());
        }
    }

    #[test]
    fn policy_holds_or_raises_level_within_member_support() {
        let ahead =
            |policy: &str, other| level_status(&cluster(PREVIOUS, Some(policy)), &with(other));
        for held in ["hold", "1", &PREVIOUS.to_string(), "Hold ", ""] {
            assert_eq!(ahead(held, Some(NEWEST)), LevelStatus::Held, "{held:?}");
        }
        assert_eq!(ahead(&NEWEST.to_string(), Some(NEWEST)), LevelStatus::Now);
        for other in [None, Some(PREVIOUS)] {
            assert_eq!(
                ahead(&NEWEST.to_string(), other),
                LevelStatus::HeldBackBy(vec![with(other)[1]])
            );
        }
        assert_eq!(
            level_status(&cluster(NEWEST, Some("99")), &with(Some(99))),
            LevelStatus::Newest
        );
    }

    #[test]
    fn rejects_manager_below_cluster_level() {
        assert_eq!(admit(&cluster(PREVIOUS, None), PREVIOUS), Ok(()));
        assert_eq!(admit(&cluster(NEWEST, None), PREVIOUS), Err(TooOld { level: NEWEST }));
    }
}
