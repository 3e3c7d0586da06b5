//! Drives two controllers as the manager's shell does: the removal of nodes that stay down, and
//! the renewal of certificates whose life was shortened.

use std::time::Duration;

use control::ca::certificate;
use control::node::down_nodes;

use crate::manager::host::Waiter;
use crate::script::edits;
use crate::script::rng::Rng;
use crate::script::schedule::{Act, Step};
use crate::world::World;

impl World {
    /// Sets the time after which down nodes are removed, or the lifetime of certificates.
    pub(crate) fn set_limit(&mut self, at: usize, step: &Step) {
        let limit = Duration::from_millis(step.ms);
        self.edit(at, |draft| {
            if step.act == Act::ShortenCertificates {
                return edits::certificate_life(draft, limit, &mut Rng::new(step.at));
            }
            edits::report_inventories(draft)?;
            down_nodes::set_limit(draft, limit).map(drop)
        });
    }

    /// Removes the nodes that have been down for longer than the limit, if the manager leads.
    pub(crate) fn remove_down_nodes(&mut self, at: usize) {
        let (clock, now) = (self.clock(at), self.now);
        let Some(process) = self.process(at) else {
            return;
        };
        let is_set = down_nodes::limit(&process.state).is_some();
        let Some(leading) = process.leadership.as_mut().filter(|_| is_set) else {
            return;
        };
        let uptime = Duration::from_micros(now - leading.since);
        for id in leading.down_nodes.due(&process.state, clock, uptime) {
            let members = self.log_members(at);
            let Some(mut draft) = self.draft(at) else {
                return;
            };
            let removed = down_nodes::remove(&mut draft, id, &members);
            if let (Ok(is_gone), false) = (removed, draft.is_empty()) {
                self.mark_if(is_gone, "a down node is removed");
                self.accept(at, draft, Waiter::Pipeline);
                self.wake_pipeline(at, 0);
            }
        }
    }

    /// Checks the lifetime of the next node's certificate, if the manager leads.
    pub(crate) fn shorten_certificates(&mut self, at: usize) {
        let clock = self.clock(at);
        let Some(process) = self.process(at) else {
            return;
        };
        let Some(leading) = &mut process.leadership else {
            return;
        };
        let Some((id, outlives)) = leading.shortening.peek(&process.state) else {
            return;
        };
        if !outlives {
            return leading.shortening.advance();
        }
        let Some(mut draft) = leading.core.draft(clock) else {
            return;
        };
        leading.shortening.advance();
        if certificate::shorten(&mut draft, id).is_ok() && !draft.is_empty() {
            self.mark("a node is asked for a shorter certificate");
            self.accept(at, draft, Waiter::Pipeline);
            self.wake_pipeline(at, 0);
        }
    }
}
