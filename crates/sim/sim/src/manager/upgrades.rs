//! Rolling upgrades: managers change version when they restart, and the feature level follows.
//!
//! Every cluster begins at the level of the previous release. Depending on the seed, the level
//! rises at once, during the faults, or never.

use std::time::Duration;

use cluster_state::Step;
use types::level::{NEWEST, PREVIOUS};

use crate::bugs::planted::level::{self, MemberLevel};
use crate::manager::host::{Host, Waiter, index};
use crate::script::params::SEC;
use crate::script::rng::mix;
use crate::world::World;

/// How long the leader waits before it raises the level. The wait fits between two faults.
pub(crate) const GRACE: Duration = Duration::from_secs(2);

/// Returns the highest level that a machine's installed version supports. One machine in three is
/// upgraded within ten minutes; the others start with the new version.
pub(crate) fn installed(seed: u64, at: usize, now: u64) -> u32 {
    let draw = mix(seed ^ mix(at as u64));
    if draw.is_multiple_of(3) && now < mix(draw) % (600 * SEC) { PREVIOUS } else { NEWEST }
}

impl World {
    /// Raises the level if the manager leads and all members support it.
    pub(crate) fn raise_level(&mut self, at: usize) {
        let host = &self.hosts[at];
        let is_open = |p: &&crate::manager::host::Process| {
            p.leadership.is_some() && p.state.feature_level() == PREVIOUS
        };
        let Some(process) = host.process.as_ref().filter(is_open) else {
            return;
        };
        // Wait for pending membership changes. A joining manager was admitted at the current level,
        // and the simulator cannot reject it later.
        if self.healed || host.changes_members_after(process.applied) {
            return;
        }
        let support = |member: &Host| {
            let answers = member.process.is_some() && !self.cut.contains(&(member.at, at));
            MemberLevel { node: member.node, level_max: answers.then_some(member.level_max) }
        };
        let membership = process.consensus.status().membership;
        let members = membership.members.keys();
        let members: Vec<_> = members.map(|id| support(&self.hosts[index(*id)])).collect();
        let clock = self.clock(at);
        let Some(leading) = self.leading(at) else {
            return;
        };
        if let Some(raise) = leading.rise.poll(leading.core.head(), &members, clock)
            && let Some(mut draft) = leading.core.draft(clock)
        {
            draft.add(Step::unguarded(raise)).expect("U1: the next level fits");
            self.accept(at, draft, Waiter::Pipeline);
            self.wake_pipeline(at, 0);
            self.mark("the feature level rises");
        }
    }

    /// Upgrades a joining manager that is rejected as too old.
    pub(crate) fn admit(&mut self, at: usize, joiner: usize) {
        let known = self.hosts[joiner].level_max;
        let refused = self.leading(at).is_some_and(|l| level::admit(l.core.head(), known).is_err());
        if refused {
            self.mark("a program is too old to join");
            self.hosts[joiner].level_max = NEWEST;
        }
    }

    /// U1: every raft member supports the cluster's level.
    pub(crate) fn check_feature_levels(&mut self) {
        let level = self.oracle.state().feature_level();
        let mut members = self.voters.iter().chain(&self.learners).map(|id| index(*id));
        if let Some(at) = members.find(|at| self.hosts[*at].level_max < level) {
            self.violate("U1", format!("m{at} is a member and does not know level {level}"));
        }
    }
}
