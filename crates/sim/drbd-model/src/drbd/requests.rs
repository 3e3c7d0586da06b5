//! The writes of a primary (`drbd_req.c`).

use super::protocol::Message;
use super::{Block, Drbd};

/// Blocks, and whether each is written or erased.
pub(crate) type Changes = Vec<(Block, bool)>;

/// How a write has ended. The file system sees only whether it has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    OnDisk,
    OnlyOnPeer,
    Failed,
}

#[derive(Debug)]
pub(super) struct Request {
    id: u64,
    changes: Changes,
    is_started: bool,
    is_on_disk: bool,
}

impl Drbd {
    /// Submits a write, which appears in `completed` when it has ended.
    pub(crate) fn submit(&mut self, id: u64, changes: Changes) {
        self.kernel.requests.push_back(Request {
            id,
            changes,
            is_started: false,
            is_on_disk: false,
        });
        self.start_requests();
    }

    pub(crate) fn has_requests(&self) -> bool {
        !self.kernel.requests.is_empty()
    }

    pub(super) fn start_requests(&mut self) {
        while !self.kernel.state.is_frozen()
            && let Some(request) = self.kernel.requests.iter_mut().find(|r| !r.is_started)
        {
            let state = self.kernel.state;
            let is_local = state.has_disk() && state.has_data();
            (request.is_started, request.is_on_disk) = (true, is_local && !self.is_broken);
            let (id, changes) = (request.id, request.changes.clone());
            if is_local {
                self.store.activity.extend(changes.iter().map(|c| c.0));
                self.write(&changes);
            }
            if state.replicates() {
                self.send(Message::Data(id, changes))
            } else {
                self.complete(id, false)
            }
            if is_local && self.is_broken {
                self.detach();
            }
        }
    }

    /// Writes to the local disk. Returns whether that has succeeded.
    pub(super) fn write(&mut self, changes: &Changes) -> bool {
        if self.is_broken || !self.kernel.state.has_disk() {
            return false;
        }
        self.kernel.written += 1;
        for (block, is_written) in changes {
            if *is_written {
                self.store.content.insert(*block)
            } else {
                self.store.content.remove(block)
            };
        }
        true
    }

    /// Ends a write. It succeeds if either disk has it.
    pub(super) fn complete(&mut self, id: u64, is_on_peer: bool) {
        let requests = &mut self.kernel.requests;
        let at = requests.iter().position(|request| request.id == id);
        let Some(request) = at.and_then(|at| requests.remove(at)) else {
            return;
        };
        if self.kernel.state.has_disk() {
            for (block, _) in &request.changes {
                self.store.activity.remove(block);
                if !(is_on_peer && request.is_on_disk) {
                    self.store.bitmap.insert(*block);
                }
            }
        }
        let outcome = match (request.is_on_disk, is_on_peer) {
            (true, _) => Outcome::OnDisk,
            (false, true) => Outcome::OnlyOnPeer,
            (false, false) => Outcome::Failed,
        };
        self.completed.push((id, outcome));
    }

    fn started(&self) -> impl Iterator<Item = &Request> {
        self.kernel.requests.iter().filter(|r| r.is_started)
    }

    /// Stops waiting for the peer, as `tl_clear` does. This completes writes even during a freeze.
    pub(super) fn abandon_requests(&mut self) {
        let ids: Vec<_> = self.started().map(|request| request.id).collect();
        for id in ids {
            self.complete(id, false);
        }
    }

    pub(super) fn resend_requests(&mut self) {
        let again = self.started().map(|r| Message::Data(r.id, r.changes.clone()));
        let again: Vec<_> = again.collect();
        self.kernel.outbox.extend(again);
    }
}
