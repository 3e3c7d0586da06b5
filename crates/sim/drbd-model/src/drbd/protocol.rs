//! What two devices tell each other: the handshake, writes, resyncs and comparisons
//! (`drbd_receiver.c` and `drbd_worker.c`).

use types::Entropy;

use super::generations::{Generations, JUST_CREATED, Relation};
use super::{Blocks, Changes, Disk, Drbd, Link, State};

/// A resync takes about this many round trips, whatever its size.
const RESYNC_ROUNDS: u64 = 3;

/// The generation identifiers of a node, and the flags that are sent with them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Identity {
    generations: Generations,
    is_crashed_primary: bool,
    discards: bool,
    skips_first_sync: bool,
}

#[derive(Debug)]
pub(super) enum Message {
    Size {
        size: u64,
        is_request: bool,
    },
    Identity(Identity),
    State(State),
    Data(u64, Changes),
    Ack {
        id: u64,
        is_written: bool,
    },
    Bitmap {
        blocks: Blocks,
        is_full: bool,
    },
    SyncId(u64),
    /// The target has written these blocks, and wants more.
    Pull(Changes),
    Blocks {
        changes: Changes,
        is_last: bool,
    },
    Verify(Blocks),
    Verified(Blocks),
}

impl Drbd {
    pub(super) fn send(&mut self, message: Message) {
        if self.kernel.session.is_some() {
            self.kernel.outbox.push_back(message);
        }
    }

    pub(super) fn send_size(&mut self, is_request: bool) {
        if self.kernel.state.has_disk() {
            let size = self.store.size;
            self.send(Message::Size { size, is_request });
        }
    }

    pub(super) fn send_identity(&mut self, skips_first_sync: bool) {
        if self.kernel.state.has_disk() {
            self.send(Message::Identity(Identity {
                generations: self.store.generations,
                is_crashed_primary: self.kernel.is_crashed_primary,
                discards: self.kernel.discards,
                skips_first_sync,
            }));
        }
    }

    /// Begins the handshake on new sockets. Each side sends all of its part before it reads.
    pub(crate) fn greet(&mut self, session: u64, wins_ties: bool) {
        (self.kernel.session, self.kernel.wins_ties) = (Some(session), wins_ties);
        self.kernel.discards = std::mem::take(&mut self.kernel.discards_next);
        self.change(|state| state.link = Link::Greeting);
        self.send_size(false);
        self.send_identity(false);
        self.send(Message::State(self.kernel.state));
    }

    /// Moves up to `count` messages to the peer. They arrive even if the sender fails afterwards.
    pub(crate) fn transmit(&mut self, peer: &mut Self, count: usize) {
        let count = count.min(self.kernel.outbox.len());
        peer.kernel.inbox.extend(self.kernel.outbox.drain(..count));
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.kernel.outbox.is_empty()
    }

    pub(crate) fn has_input(&self) -> bool {
        !self.kernel.inbox.is_empty()
    }

    /// Handles the next message, if one has arrived.
    pub(crate) fn receive(&mut self) {
        match self.kernel.inbox.pop_front() {
            None => {}
            Some(Message::Size { size, is_request }) => self.receive_size(size, is_request),
            Some(Message::Identity(identity)) => self.receive_identity(identity),
            Some(Message::State(state)) => self.receive_state(state),
            Some(Message::Data(id, changes)) => self.receive_data(id, &changes),
            Some(Message::Ack { id, is_written }) => self.complete(id, is_written),
            Some(Message::Bitmap { blocks, is_full }) => self.receive_bitmap(blocks, is_full),
            Some(Message::SyncId(id)) => self.receive_sync_id(id),
            Some(Message::Pull(written)) => self.receive_pull(&written),
            Some(Message::Blocks { changes, is_last }) => self.receive_blocks(changes, is_last),
            Some(Message::Verify(content)) => self.receive_verify(&content),
            Some(Message::Verified(differing)) => self.end_verify(differing),
        }
    }

    fn refuse(&mut self, mark: &'static str) {
        self.marks.push(mark);
        self.close(Link::StandAlone);
    }

    fn receive_size(&mut self, peer_size: u64, is_request: bool) {
        let state = self.kernel.state;
        if !state.has_disk() {
            return;
        }
        let size = peer_size.min(self.store.size);
        if size < self.kernel.size && state.disk >= Disk::Outdated && !state.is_connected() {
            return self.refuse("the peer's disk is too small");
        }
        (self.kernel.size, self.store.agreed_size) = (size, size);
        if is_request {
            self.send_size(false);
        }
    }

    fn receive_identity(&mut self, identity: Identity) {
        let (state, current) = (self.kernel.state, identity.generations.current);
        self.kernel.peer_identity = Some(identity);
        if !state.has_disk() {
            if state.is_primary && !state.is_connected() && self.kernel.exposed != current {
                return self.refuse("a diskless primary refuses other data");
            }
            self.kernel.exposed = current;
        } else if identity.skips_first_sync && self.store.generations.current == JUST_CREATED {
            self.store.generations.current = current;
            self.change(|state| (state.disk, state.peer_disk) = (Disk::UpToDate, Disk::UpToDate));
        }
    }

    fn receive_state(&mut self, peer: State) {
        let old = self.kernel.state;
        let mut link = old.link.max(Link::Connected);
        if old.link == Link::SyncSource && peer.link == Link::Connected && peer.is_in_sync() {
            return self.finish_resync();
        }
        let wants_resync = matches!(peer.link, Link::BitmapSource | Link::BitmapTarget);
        let is_due = !old.is_connected() || (old.link == Link::Connected && wants_resync);
        if is_due && old.has_disk() && peer.has_disk() {
            match self.handshake(peer) {
                Ok(next) => link = next,
                Err(mark) => return self.refuse(mark),
            }
        }
        if !old.is_connected()
            && (link, peer.disk) == (Link::Connected, Disk::Consistent)
            && old.is_frozen()
            && self.kernel.owes_generation
        {
            // The peer has our state already, and considers itself current.
            self.marks.push("a rebooted peer thaws a primary");
            self.abandon_requests();
            self.settle_generation();
            return self.close(Link::Waiting);
        }
        let edit = |state: &mut State| {
            (state.link, state.peer_disk) = (link, peer.disk);
            state.is_peer_primary = peer.is_primary;
        };
        let defect = self.edited(edit).defect();
        if !old.is_connected() && defect.is_some() && defect != old.defect() {
            return self.refuse("the states of the nodes conflict");
        }
        self.change(edit);
        self.kernel.discards = false;
    }

    /// Decides who sends its data, as `drbd_sync_handshake` does.
    fn handshake(&mut self, peer: State) -> Result<Link, &'static str> {
        use Relation::{Newer, Older, Same, Split, Unrelated};
        let own = self.kernel.state;
        let identity = self.kernel.peer_identity.as_mut();
        let identity = identity.ok_or("the peer has sent no identity")?;
        let mut relation = self.store.generations.compare(&mut identity.generations);
        let towards =
            |is_source, is_full| if is_source { Newer { is_full } } else { Older { is_full } };
        let crashed = (self.kernel.is_crashed_primary, identity.is_crashed_primary);
        let is_new = self.store.generations.current == JUST_CREATED;
        if relation == Same && crashed != (false, false) && !is_new {
            let is_source = match (own.is_primary, peer.is_primary, crashed) {
                (true, true, _) => return Err("split brain"),
                (false, false, (true, true)) => self.kernel.wins_ties,
                (false, false, (has_crashed, _)) => has_crashed,
                (is_primary, ..) => is_primary,
            };
            relation = towards(is_source, false);
        }
        let is_usable = own.disk > Disk::Inconsistent;
        relation = match relation {
            Unrelated => return Err("unrelated data"),
            Newer { is_full } | Older { is_full } | Split { is_full }
                if is_usable != (peer.disk > Disk::Inconsistent) =>
            {
                towards(is_usable, is_full)
            }
            Same if is_usable != (peer.disk > Disk::Inconsistent) => towards(is_usable, false),
            Split { .. } if self.kernel.discards != identity.discards => {
                self.marks.push("a split brain is resolved");
                towards(identity.discards, false)
            }
            other => other,
        };
        let (link, is_full) = match relation {
            Split { .. } | Unrelated => return Err("split brain"),
            Same => return Ok(Link::Connected),
            Newer { .. } if !is_usable => return Err("an inconsistent source"),
            Older { .. } if own.is_primary && own.disk >= Disk::Consistent => {
                return Err("a primary would be overwritten");
            }
            Newer { is_full } => (Link::BitmapSource, is_full),
            Older { is_full } => (Link::BitmapTarget, is_full),
        };
        self.store.needs_full_sync |= is_full;
        Ok(link)
    }

    pub(super) fn enter_link_state(&mut self, link: Link) {
        match link {
            Link::BitmapSource => {
                self.marks.push("a resync is negotiated");
                self.send_bitmap();
            }
            Link::SyncSource => {
                let id = self.store.generations.begin_resync(self.dice.next_u64());
                self.send(Message::SyncId(id));
            }
            Link::SyncTarget => self.send(Message::Pull(Changes::new())),
            _ => {}
        }
    }

    fn send_bitmap(&mut self) {
        let (blocks, is_full) = (self.store.bitmap.clone(), self.store.needs_full_sync);
        self.send(Message::Bitmap { blocks, is_full });
    }

    fn receive_data(&mut self, id: u64, changes: &Changes) {
        let is_written = self.write(changes);
        if is_written && self.kernel.state.peer_disk == Disk::Diskless {
            self.store.bitmap.extend(changes.iter().map(|c| c.0));
        }
        // The acknowledgment has a socket of its own, so it can arrive before the new state.
        self.send(Message::Ack { id, is_written });
        if !is_written {
            self.detach();
        }
    }

    fn receive_bitmap(&mut self, mut blocks: Blocks, is_full: bool) {
        let next = match self.kernel.state.link {
            Link::BitmapSource => Link::SyncSource,
            Link::BitmapTarget => Link::AwaitingSyncId,
            _ => return,
        };
        let store = &mut self.store;
        store.bitmap.append(&mut blocks);
        store.needs_full_sync |= is_full;
        if store.needs_full_sync {
            store.bitmap.extend(&store.content);
        }
        if next == Link::AwaitingSyncId {
            self.send_bitmap();
        }
        self.change(|state| state.link = next);
    }

    fn receive_sync_id(&mut self, id: u64) {
        if self.kernel.state.link != Link::AwaitingSyncId {
            return;
        }
        // The target takes the identifier before it calls its handler.
        (self.store.generations.current, self.store.generations.bitmap) = (id, 0);
        if std::mem::take(&mut self.permits.resync) {
            self.change(|state| state.link = Link::SyncTarget)
        } else {
            self.refuse("a resync is refused")
        }
    }

    fn receive_pull(&mut self, written: &Changes) {
        if self.kernel.state.link != Link::SyncSource {
            return;
        }
        if self.is_broken {
            return self.detach();
        }
        let store = &mut self.store;
        for (block, _) in written {
            store.bitmap.remove(block);
        }
        if store.bitmap.is_empty() && !written.is_empty() {
            return self.finish_resync();
        }
        let count = if self.dice.one_in(RESYNC_ROUNDS) {
            store.bitmap.len()
        } else {
            store.bitmap.len().div_ceil(2)
        };
        let next = store.bitmap.iter().take(count);
        let changes = next.map(|b| (*b, store.content.contains(b))).collect();
        let is_last = count == store.bitmap.len();
        self.send(Message::Blocks { changes, is_last });
    }

    fn receive_blocks(&mut self, changes: Changes, is_last: bool) {
        if self.kernel.state.link != Link::SyncTarget {
            return;
        }
        if !self.write(&changes) {
            return self.detach();
        }
        for (block, _) in &changes {
            self.store.bitmap.remove(block);
        }
        if !changes.is_empty() {
            self.send(Message::Pull(changes));
        }
        self.kernel.has_last_block = is_last;
    }

    /// Ends a resync on one side. Either side can be the first.
    pub(super) fn finish_resync(&mut self) {
        let (store, source) = (&mut self.store, self.kernel.peer_identity);
        if let Some(source) = source.filter(|_| self.kernel.state.link == Link::SyncTarget) {
            store.generations.adopt(source.generations);
            self.marks.push("a resync ends on its target");
        }
        store.generations.rotate(0);
        store.bitmap.clear();
        store.needs_full_sync = false;
        self.change(|state| {
            state.link = Link::Connected;
            (state.disk, state.peer_disk) = (Disk::UpToDate, Disk::UpToDate);
        });
    }

    fn receive_verify(&mut self, content: &Blocks) {
        if self.kernel.state.link == Link::Connected && self.kernel.state.is_in_sync() {
            let differing = content.symmetric_difference(&self.store.content);
            let differing: Blocks = differing.copied().collect();
            self.store.bitmap.extend(&differing);
            self.send(Message::Verified(differing));
        }
    }

    fn end_verify(&mut self, mut differing: Blocks) {
        if self.kernel.state.link == Link::Verifying {
            self.store.bitmap.append(&mut differing);
            self.change(|state| state.link = Link::Connected);
        }
    }
}
