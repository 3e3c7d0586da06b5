//! Disk faults: torn writes, corruption of acknowledged data, and the restoration of an old copy.
//!
//! A log that fails to open is not repaired. Its machine rejoins as a new raft member.

use consensus::{Persist, Role};
use invariants::Violation;

use crate::bugs::Bug;
use crate::disk::Disk;
use crate::disk::log_files::{self, DamageOutcome};
use crate::manager::host::{Host, raft_id};
use crate::script::params::SEC;
use crate::script::rng::{Rng, mix};
use crate::world::{Event, World};

/// How many crashes in 10,000 are checked against real log files, which takes milliseconds.
const FILE_CHECK_RATE: u64 = 300;

/// How long a manager may run on an old copy while it receives its leader's messages.
const UNNOTICED_MAX: u64 = 5 * SEC;

/// A copy of a manager's state directory.
#[derive(Debug, Default)]
pub(crate) enum StateCopy {
    #[default]
    None,
    /// The copy was taken.
    Made(Box<Disk>),
    /// The copy was restored, and the manager runs on it.
    Runs {
        /// The term of the leader that can detect the copy.
        term: u64,
        /// The newest entry that the leader knows to be on this disk.
        entry: u64,
        /// Since when the manager has been able to receive the leader's messages.
        since: u64,
    },
}

impl World {
    /// Crashes during a write. The log must hold all or none of it, even if some sectors were
    /// written.
    pub(crate) fn tear(&mut self, at: usize, write: Persist, reached: bool) {
        let mut rng = self.disk_rng(at);
        let disk = &mut self.hosts[at].disk;
        let checks_files = rng.chance(FILE_CHECK_RATE);
        let read = checks_files
            .then(|| log_files::after_crash(&disk.content(), &write, reached, &mut rng));
        if reached {
            disk.write(write);
        }
        let Some(read) = read else { return };
        let verdict = match read {
            Ok(read) if read == disk.content() => {
                self.mark_if(!reached, "torn write of a log cut off");
                Ok(())
            }
            Ok(_) => Err("the log of a crashed manager is not as it was".to_owned()),
            Err(why) => Err(why),
        };
        self.record_verdict(verdict.map_err(|why| Violation::new("R5", format!("m{at}: {why}"))));
    }

    /// Returns a separate generator for disk faults, so that they affect no other random draw.
    fn disk_rng(&self, at: usize) -> Rng {
        Rng::new(mix(self.seed ^ mix(self.now)) ^ at as u64)
    }

    /// Corrupts a manager's log. If opening it detects that, the manager loses its state.
    pub(crate) fn damage_log(&mut self, at: usize, us: u64) {
        let content = self.hosts[at].disk.content();
        match log_files::after_damage(&content, &mut self.disk_rng(at)) {
            Ok(DamageOutcome::Harmless) => self.mark("damage to a log does no harm"),
            Ok(DamageOutcome::Reported) => {
                self.mark_if(self.may_lose(at), "damaged log found");
                self.lose_state(at, us);
            }
            Err(why) => self.violate("R5", format!("m{at}: {why}")),
        }
    }

    /// Copies a manager's state, and restores the copy after `us`.
    pub(crate) fn copy_state(&mut self, at: usize, us: u64) {
        let host = &mut self.hosts[at];
        if matches!(host.copy, StateCopy::None) {
            host.copy = StateCopy::Made(Box::new(host.disk.clone()));
            self.after(us, Event::RestoreCopy(at));
        }
    }

    /// Restores the copy, but only in the case that the design tolerates: all managers follow a
    /// leader that has acknowledgements for entries which the copy lacks.
    pub(crate) fn restore_copy(&mut self, at: usize) {
        let StateCopy::Made(copy) = std::mem::take(&mut self.hosts[at].copy) else {
            return;
        };
        let Some((term, entry)) = self.leader_detecting_copy(at, &copy) else {
            return;
        };
        if self.healed || !self.may_lose(at) {
            return;
        }
        self.mark("old copy of a manager's state restored");
        self.note(("m", at), 5, || "restarts from an old copy".into());
        self.crash_manager(at, 0);
        let host = &mut self.hosts[at];
        host.disk = *copy;
        host.copy = StateCopy::Runs { term, entry, since: self.now };
        self.newest_loss = self.now;
    }

    /// Returns the undisputed leader's term, and an entry that this manager acknowledged to it but
    /// that the copy lacks.
    fn leader_detecting_copy(&self, at: usize, copy: &Disk) -> Option<(u64, u64)> {
        let leader = self.leader().filter(|leader| *leader != at)?;
        let follows = |host: &Host| {
            let process = host.process.as_ref();
            let known = process.and_then(|p| p.consensus.status().leader);
            known == Some(raft_id(leader)) && host.paused_until.max(host.clogged_until) <= self.now
        };
        let all_follow = self.hosts.iter().filter(|h| !h.gone).all(follows);
        let member = &self.hosts[leader].process.as_ref()?.consensus;
        let matched = member.progress(raft_id(at))?.matched;
        let entry = matched.min(member.commit_index());
        let noticed = entry > copy.last_index() && all_follow && self.cut.is_empty();
        noticed.then(|| (member.status().term, entry))
    }

    /// Handles a leader's claim that a manager lacks an entry that it acknowledged. A real manager
    /// then stops permanently, so the claim must never be false.
    pub(crate) fn log_is_old(&mut self, at: usize, (leader, entry): (usize, u64)) {
        if !matches!(self.hosts[at].copy, StateCopy::Runs { .. }) {
            let text = format!("m{leader} says that m{at} acknowledged entry {entry}");
            return self.violate("R5", text);
        }
        if self.bug != Some(Bug::TrustCopy) {
            self.mark("old copy of a manager's state noticed");
            self.join_again(at, SEC);
        }
    }

    /// Handles a sole voter's claim that it has never known a leader, which also stops a real
    /// manager. It is always false here, because a copy is replaced as soon as it leads.
    pub(crate) fn leader_is_unknown(&mut self, at: usize, leader: usize) {
        self.violate("R5", format!("m{at} takes its log for older than m{leader}"));
    }

    /// Replaces managers that run on old copies when an election starts. Such a manager has
    /// forgotten votes and entries, and a new leader cannot detect that, so raft's guarantees would
    /// not hold. A pre-vote that the manager itself starts is harmless.
    pub(crate) fn replace_old_copies(&mut self, who: usize, role: Role, term: u64) {
        for at in 0..self.hosts.len() {
            let StateCopy::Runs { term: known, .. } = self.hosts[at].copy else {
                continue;
            };
            let harmless = match role {
                Role::Follower => true,
                Role::PreCandidate => who == at,
                Role::Candidate => false,
                // A copy of a sole voter becomes the leader without being seen as a candidate.
                Role::Leader => term == known && who != at,
            };
            if !harmless && !self.hosts[at].gone {
                self.join_again(at, SEC);
            }
        }
    }

    /// R5: a leader detects a lost acknowledged entry on every manager that it reaches. Detection
    /// is impossible if messages that were already in flight have filled the gap.
    pub(crate) fn check_copies(&mut self) {
        let (now, leader) = (self.now, self.leader());
        for at in 0..self.hosts.len() {
            let is_connected = leader.is_some_and(|leader| self.is_connected(at, leader));
            let host = &mut self.hosts[at];
            let StateCopy::Runs { entry, since, .. } = &mut host.copy else {
                continue;
            };
            if !is_connected {
                *since = now;
            }
            let filled = host.disk.last_index() >= *entry;
            if now > *since + UNNOTICED_MAX {
                self.violate("R5", format!("m{at} runs on an old copy of its state"));
            } else if filled && !host.gone {
                self.join_again(at, SEC);
            }
        }
    }

    /// Whether messages from manager `from` reach manager `at`.
    fn is_connected(&self, at: usize, from: usize) -> bool {
        let runs = |h: &Host| h.process.is_some() && h.paused_until <= self.now && !h.gone;
        let sends = self.hosts[from].clogged_until <= self.now;
        runs(&self.hosts[at]) && runs(&self.hosts[from]) && sends && !self.cut.contains(&(from, at))
    }
}
