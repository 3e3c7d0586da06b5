//! What happens to the state of managers behind their backs: writes that a crash tore, damage to
//! what was acknowledged, and an old copy that somebody put back.
//!
//! A log that does not open is not mended: its machine joins as another member.

use consensus::{Persist, Role};
use invariants::Violation;
use sim_disk::Disk;
use sim_disk::files::{self, Found};
use sim_script::params::SEC;
use sim_script::rng::{Rng, mix};

use crate::bugs::Bug;
use crate::host::{Host, raft_id};
use crate::world::{Event, World};

/// Crashes, of ten thousand, after which the log is read from files: it takes milliseconds.
const FILES_LOOKED_AT: u64 = 300;

/// How long a manager may run on an old copy of its state while its leader speaks to it.
const UNNOTICED_MAX: u64 = 5 * SEC;

/// What became of a copy of a manager's state.
#[derive(Debug, Default)]
pub(crate) enum StateCopy {
    /// There is none.
    #[default]
    None,
    /// It was made.
    Made(Box<Disk>),
    /// It was put in the place of the state.
    Runs {
        /// The term of the leader that knows better.
        term: u64,
        /// The newest entry that the leader knows to be on this disk.
        entry: u64,
        /// Since when the leader speaks to it.
        since: u64,
    },
}

impl World {
    /// Leaves what a crash leaves of a write: all of it, or nothing although some of its sectors
    /// are there.
    pub(crate) fn tear(&mut self, at: usize, write: Persist, reached: bool) {
        let mut rng = self.disk_rng(at);
        let disk = &mut self.hosts[at].disk;
        let looks = rng.chance(FILES_LOOKED_AT);
        let read = looks.then(|| files::after_crash(&disk.content(), &write, reached, &mut rng));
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
        self.judge(verdict.map_err(|why| Violation::new("R5", format!("m{at}: {why}"))));
    }

    /// What chance does to a manager's disk: no other draw depends on it.
    fn disk_rng(&self, at: usize) -> Rng {
        Rng::new(mix(self.seed ^ mix(self.now)) ^ at as u64)
    }

    /// Found when the log is read: the manager does not start, and its state is set aside, which
    /// is as if it was lost.
    pub(crate) fn damage_log(&mut self, at: usize, us: u64) {
        let content = self.hosts[at].disk.content();
        match files::after_damage(&content, &mut self.disk_rng(at)) {
            Ok(Found::Harmless) => self.mark("damage to a log does no harm"),
            Ok(Found::Reported) => {
                self.mark_if(self.may_lose(at), "damaged log found");
                self.lose_state(at, us);
            }
            Err(why) => self.violate("R5", format!("m{at}: {why}")),
        }
    }

    /// Somebody copies the state of a manager, and puts the copy back after a while.
    pub(crate) fn copy_state(&mut self, at: usize, us: u64) {
        let host = &mut self.hosts[at];
        if matches!(host.copy, StateCopy::None) {
            host.copy = StateCopy::Made(Box::new(host.disk.clone()));
            self.after(us, Event::RestoreCopy(at));
        }
    }

    /// The copy is put in the place of the state, if that is among what is survived: the leader has
    /// heard of entries that the copy lacks, and everybody follows it.
    pub(crate) fn restore_copy(&mut self, at: usize) {
        let StateCopy::Made(copy) = std::mem::take(&mut self.hosts[at].copy) else {
            return;
        };
        let Some((term, entry)) = self.who_knows_better(at, &copy) else {
            return;
        };
        if self.calm || !self.may_lose(at) {
            return;
        }
        self.mark("old copy of a manager's state restored");
        self.note(("m", at), 5, || "restarts from an old copy".into());
        self.crash_manager(at, 0);
        let host = &mut self.hosts[at];
        host.disk = *copy;
        host.copy = StateCopy::Runs {
            term,
            entry,
            since: self.now,
        };
        self.newest_loss = self.now;
    }

    /// The term of the leader that everybody follows, and an entry that it knows to be on the disk
    /// of this manager and that the copy lacks.
    fn who_knows_better(&self, at: usize, copy: &Disk) -> Option<(u64, u64)> {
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

    /// A leader says that a manager acknowledged an entry that it does not have. The shell stops
    /// then, for good: it must never be wrong.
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

    /// Who votes anew may ask the copy, which has forgotten votes and entries, and a later leader
    /// does not know: nothing is promised from here on, and whoever restored it is called back. The
    /// copy may ask for votes itself as long as it gets none.
    pub(crate) fn give_up_copies(&mut self, who: usize, role: Role, term: u64) {
        for at in 0..self.hosts.len() {
            let StateCopy::Runs { term: known, .. } = self.hosts[at].copy else {
                continue;
            };
            let harmless = match role {
                Role::Follower => true,
                Role::PreCandidate => who == at,
                Role::Candidate => false,
                Role::Leader => term == known,
            };
            if !harmless && !self.hosts[at].gone {
                self.join_again(at, SEC);
            }
        }
    }

    /// R5: what a leader was told is on a disk and is not there is noticed, where it can speak.
    /// What it had sent before may have filled the gap: then nobody can know either.
    pub(crate) fn check_copies(&mut self) {
        let (now, leader) = (self.now, self.leader());
        for at in 0..self.hosts.len() {
            let hears = leader.is_some_and(|leader| self.hears(at, leader));
            let host = &mut self.hosts[at];
            let StateCopy::Runs { entry, since, .. } = &mut host.copy else {
                continue;
            };
            if !hears {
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

    /// Whether messages of a manager arrive at another one.
    fn hears(&self, at: usize, from: usize) -> bool {
        let runs = |h: &Host| h.process.is_some() && h.paused_until <= self.now && !h.gone;
        let sends = self.hosts[from].clogged_until <= self.now;
        runs(&self.hosts[at]) && runs(&self.hosts[from]) && sends && !self.cut.contains(&(from, at))
    }
}
