//! Autolock and data key rotation: drives each manager's `Keyring`.

use invariants::{Verdict, Violation};

use crate::manager::host::index;
use crate::script::params::SEC;
use crate::world::{Event, World};

/// The possible limits on the time that an operator takes to unlock a manager.
const UNLOCKS_WITHIN: [u64; 4] = [SEC, SEC, 3 * SEC, 20 * SEC];

fn name_manager(at: usize, verdict: Verdict) -> Verdict {
    verdict.map_err(|v| Violation::new(v.rule, format!("m{at}: {}", v.text)))
}

impl World {
    pub(crate) fn is_to_start(&self, at: usize) -> bool {
        let host = &self.hosts[at];
        host.process.is_none() && !host.gone && !(host.lost && self.healed)
    }

    /// Loads the keys of a starting manager and returns true. If the manager is locked, schedules
    /// its unlocking and returns false.
    pub(crate) fn read_keys(&mut self, at: usize) -> bool {
        let is_locked = self.hosts[at].keyring.is_locked();
        if is_locked {
            self.note(("m", at), 6, || "is locked".into());
            let longest = self.rng.one_of(&UNLOCKS_WITHIN);
            let wait = self.rng.under(longest);
            self.after(wait, Event::Unlock(at));
        } else {
            self.open_keyring(at);
        }
        !is_locked
    }

    pub(crate) fn unlock(&mut self, at: usize) {
        if self.is_to_start(at) {
            let cluster = self.oracle.state().cluster();
            let key = cluster.and_then(|cluster| seal::unlock_key(cluster));
            let is_behind = self.hosts[at].keyring.unlock_key() != key.as_ref();
            self.mark("a manager is unlocked");
            self.mark_if(is_behind, "a manager is unlocked with the key from before");
            self.open_keyring(at);
            self.boot_manager(at);
        }
    }

    fn open_keyring(&mut self, at: usize) {
        let verdict = self.hosts[at].keyring.open(self.bug);
        self.record_verdict(name_manager(at, verdict));
    }

    pub(crate) fn close_keyring(&mut self, at: usize) {
        let interrupts = self.hosts[at].keyring.close();
        self.mark_if(interrupts, "crash during a change of keys");
    }

    /// Records the key of a log write. A joining manager receives the unlock key first.
    pub(crate) fn seal(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let cluster = self.oracle.state().cluster();
        let cluster = cluster.filter(|_| host.disk.hard_state.term == 0);
        let verdict = cluster.map_or(Ok(()), |cluster| host.keyring.adopt(cluster));
        host.keyring.write();
        self.record_verdict(name_manager(at, verdict));
    }

    /// Reconciles a manager's keys with its cluster state, unless its disk is full.
    pub(crate) fn reconcile_keys(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let Some(process) = host.process.as_ref().filter(|_| host.full_until <= self.now) else {
            return;
        };
        if let Some(cluster) = process.state.cluster() {
            let verdict = host.keyring.reconcile(cluster, process.leadership.is_some(), self.bug);
            self.record_verdict(name_manager(at, verdict));
        }
    }

    /// Checks X6 after convergence.
    pub(crate) fn keys_settled(&self) -> Verdict {
        let Some(cluster) = self.oracle.state().cluster() else {
            return Ok(());
        };
        let voters = self.voters.iter().map(|id| &self.hosts[index(*id)]);
        let mut there = voters.filter(|host| !host.lost);
        there.try_for_each(|host| name_manager(host.at, host.keyring.at_rest(cluster)))
    }
}
