//! Root CA rotation: drives `Trust` for operators, leaders and agents.

use std::sync::Arc;

use invariants::Verdict;
use pki::rotation::{Phase, phase};

use crate::manager::host::Waiter;
use crate::world::World;

impl World {
    /// Starts a rotation, or aborts it if `back` is set.
    pub(crate) fn rotate_root(&mut self, at: usize, back: bool) {
        // Skip this until the cleanup after a restore is done. A rotation would not wait for the
        // nodes that have yet to be admitted again.
        let Some(mut trust) = self.identities.trust.take_if(|_| self.recovery.is_done()) else {
            return;
        };
        let head = self.head(at);
        match (head.cluster().and_then(|c| phase(&c.root_ca)), back) {
            (Some(Phase::Reissue), true) => self.mark("a rotation is taken back"),
            (Some(Phase::Reissue), false) => self.mark("a rotation replaces one that reissues"),
            (Some(Phase::Settle), false) => self.mark("a rotation replaces one that settles"),
            _ => {}
        }
        self.edit(at, |draft| trust.rotate(draft, back));
        self.identities.trust = Some(trust);
    }

    /// Advances a rotation, if the manager leads.
    pub(crate) fn drive_rotation(&mut self, at: usize) {
        let (clock, now) = (self.clock(at), self.time());
        let (Some(trust), Some(process)) =
            (&mut self.identities.trust, &mut self.hosts[at].process)
        else {
            return;
        };
        let rotates = process.state.cluster().and_then(|c| phase(&c.root_ca));
        let Some(leading) = process.leadership.as_mut().filter(|_| rotates.is_some()) else {
            return;
        };
        let Some(mut draft) = leading.core.draft(clock) else {
            return;
        };
        let step = trust.lead((&mut leading.rotator, &process.state), &mut draft, now);
        if let (Ok(ended), false) = (step, draft.is_empty()) {
            self.mark_if(ended == Some(Phase::Reissue), "trust changes to a new root");
            self.mark_if(ended == Some(Phase::Settle), "a rotation ends");
            self.accept(at, draft, Waiter::Pipeline);
            self.wake_pipeline(at, 0);
        }
    }

    /// Handles the root certificate in a session message. The agent reconnects to report a new one.
    pub(crate) fn on_root_certificate(&mut self, at: usize, root: &[u8]) {
        let trust = self.identities.trust.as_mut().filter(|_| !root.is_empty());
        if trust.is_some_and(|trust| trust.offer_root(self.agents[at].node, root)) {
            self.note(("a", at), 18, || "trusts a new root".into());
            self.keep_credentials(at);
            self.drop_link(at, true);
        }
    }

    /// Stores an agent's new certificate or root.
    pub(crate) fn keep_credentials(&mut self, at: usize) {
        let is_stored = self.store_credentials(at);
        let real = self.identities.trust.is_some();
        self.mark_if(real && !is_stored, "a full disk takes no certificate or root");
        self.describe(at);
        self.check_roots();
    }

    /// Writes an agent's changed credentials unless its disk is full. Returns whether it wrote any.
    fn store_credentials(&mut self, at: usize) -> bool {
        let is_full = |host: usize| self.hosts[host].full_until > self.now;
        let has_space = !self.host_on(at).is_some_and(is_full);
        let trust = self.identities.trust.as_mut().filter(|_| has_space);
        trust.is_some_and(|trust| trust.store(self.agents[at].node))
    }

    /// Discards the credentials that a killed agent had not stored.
    pub(crate) fn forget_credentials(&mut self, at: usize) {
        if let Some(trust) = &mut self.identities.trust {
            trust.forget(self.agents[at].node);
            self.describe(at);
        }
    }

    fn describe(&mut self, at: usize) {
        if let Some(trust) = &self.identities.trust {
            let agent = &mut self.agents[at];
            Arc::make_mut(&mut agent.description).tls_info = trust.report(agent.node);
        }
    }

    /// Retries storing each agent's credentials. Runs every second.
    pub(crate) fn retry_storing_credentials(&mut self) {
        if self.identities.trust.is_none() {
            return;
        }
        for at in 0..self.agents.len() {
            if self.store_credentials(at) {
                self.describe(at);
                self.drop_link(at, true);
            }
        }
        self.check_roots();
    }

    fn check_roots(&mut self) {
        let Some(trust) = &mut self.identities.trust else {
            return;
        };
        let is_there = |node| self.agents.iter().any(|a| a.node == node && !a.removed);
        let verdict = trust.check(self.oracle.state(), is_there);
        self.record_verdict(verdict);
    }

    /// Checks X5 after convergence.
    pub(crate) fn roots_settled(&self) -> Verdict {
        let is_there = |node| self.agents.iter().any(|a| a.node == node && !a.lost);
        let trust = self.identities.trust.as_ref();
        trust.map_or(Ok(()), |trust| trust.at_rest(self.oracle.state(), is_there))
    }
}
