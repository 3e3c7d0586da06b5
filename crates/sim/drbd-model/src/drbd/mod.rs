//! One DRBD 8.4 device with protocol C, `fencing resource-and-stonith`, `on-io-error detach` and
//! `on-no-data-accessible suspend-io`. It follows the behavior of `drivers/block/drbd` in Linux.

mod commands;
mod generations;
mod protocol;
mod requests;
mod state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};

use types::{Entropy, NodeId};

pub(crate) use self::commands::Result;
use self::generations::Generations;
use self::protocol::{Identity, Message};
use self::requests::Request;
pub(crate) use self::requests::{Changes, Outcome};
pub(crate) use self::state::{Disk, Link, State};
use crate::Dice;

/// A block of the device. Each write of a task goes to a block of its own, so a set of blocks
/// describes the content of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Block {
    pub(crate) directory: u64,
    pub(crate) number: u64,
}

pub(crate) type Blocks = BTreeSet<Block>;

/// The files of a copy, which survive a power cut.
#[derive(Debug, Clone, Default)]
pub(crate) struct Store {
    /// The size of the data file, or 0 if there is none.
    pub(crate) size: u64,
    pub(crate) content: Blocks,
    /// The size that the device last had.
    agreed_size: u64,
    generations: Generations,
    /// The blocks that may differ from the peer's.
    bitmap: Blocks,
    needs_full_sync: bool,
    /// The activity log: the blocks of the writes in flight.
    activity: Blocks,
    /// The disk state at the last change, which the kernel stores as two flags.
    last_disk: Disk,
    was_primary: bool,
    is_peer_outdated: bool,
}

impl Store {
    /// `drbdmeta create-md`: replaces the metadata, and keeps the data.
    pub(crate) fn create_metadata(&mut self) {
        let content = std::mem::take(&mut self.content);
        *self = Self { size: self.size, content, ..Self::default() };
    }

    /// `drbdmeta set-gi`: sets the flags for a full resync, and possibly for a crashed primary.
    pub(crate) fn distrust(&mut self, is_crashed_primary: bool) {
        self.needs_full_sync = true;
        self.was_primary |= is_crashed_primary;
    }
}

/// The files that the handlers look for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Permits {
    pub(crate) write: bool,
    pub(crate) resync: bool,
}

/// What the kernel has in memory about a device.
#[derive(Debug, Default)]
struct Kernel {
    is_configured: bool,
    state: State,
    size: u64,
    /// The node whose address is configured.
    peer: Option<NodeId>,
    /// Identifies the pair of sockets, while they exist.
    session: Option<u64>,
    /// Whether this side of the sockets is the source if both nodes are crashed primaries.
    wins_ties: bool,
    inbox: VecDeque<Message>,
    outbox: VecDeque<Message>,
    peer_identity: Option<Identity>,
    /// `discard-my-data` for the next connection, and for the current handshake.
    discards_next: bool,
    discards: bool,
    is_crashed_primary: bool,
    /// Whether a new generation begins when the freeze ends without the peer.
    owes_generation: bool,
    /// The generation that the file system has seen.
    exposed: u64,
    /// Whether the `fence-peer` handler is waiting for the permit.
    is_fencing: bool,
    /// Whether the target of a resync has written its last block.
    has_last_block: bool,
    requests: VecDeque<Request>,
    /// How often the local copy was written to.
    written: u64,
}

/// A device, its files and its permits.
#[derive(Debug)]
pub(crate) struct Drbd {
    pub(crate) store: Store,
    pub(crate) permits: Permits,
    /// Whether the disk below the files returns errors.
    pub(crate) is_broken: bool,
    pub(crate) freezes_without_data: bool,
    /// The writes that have ended, for the owner to take.
    pub(crate) completed: Vec<(u64, Outcome)>,
    /// The notable situations that have occurred, for the owner to take.
    pub(crate) marks: Vec<&'static str>,
    kernel: Kernel,
    dice: Dice,
}

impl Drbd {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            store: Store::default(),
            permits: Permits::default(),
            is_broken: false,
            freezes_without_data: true,
            completed: Vec::new(),
            marks: Vec::new(),
            kernel: Kernel::default(),
            dice: Dice::new(seed),
        }
    }

    /// The state, or `None` if the device is not configured.
    pub(crate) fn state(&self) -> Option<State> {
        self.kernel.is_configured.then_some(self.kernel.state)
    }

    pub(crate) fn size(&self) -> u64 {
        self.kernel.size
    }

    pub(crate) fn peer(&self) -> Option<NodeId> {
        self.kernel.peer
    }

    pub(crate) fn session(&self) -> Option<u64> {
        self.kernel.session
    }

    pub(crate) fn written(&self) -> u64 {
        self.kernel.written
    }

    pub(crate) fn out_of_sync(&self) -> usize {
        self.store.bitmap.len()
    }

    pub(crate) fn cut_power(&mut self) {
        (self.kernel, self.permits) = Default::default();
        self.completed.clear();
    }

    /// Lets the kernel's threads and the waiting handler run once.
    pub(crate) fn run(&mut self) {
        if std::mem::take(&mut self.kernel.has_last_block) {
            self.finish_resync();
        }
        if self.kernel.is_fencing && self.permits.write {
            self.kernel.is_fencing = false;
            self.outdate_peer();
        }
    }

    /// Applies the success of the `fence-peer` handler.
    fn outdate_peer(&mut self) {
        if self.kernel.state.link >= Link::Greeting {
            return;
        }
        self.change(|state| state.peer_disk = Disk::Outdated);
        if self.kernel.state.awaits_fence {
            self.settle_generation();
            self.abandon_requests();
            self.change(|state| state.awaits_fence = false);
        }
    }

    /// Makes a change that cannot be refused.
    fn change(&mut self, edit: impl FnOnce(&mut State)) {
        let (old, new) = (self.kernel.state, self.edited(edit));
        if new == old {
            return;
        }
        self.kernel.state = new;
        if new.has_disk() {
            self.store.last_disk = new.disk;
            self.store.is_peer_outdated =
                matches!(new.peer_disk, Disk::Inconsistent | Disk::Outdated);
            self.store.was_primary = self.kernel.is_crashed_primary
                || new.is_primary
                || (new.is_peer_primary && new.peer_disk == Disk::Diskless);
            if old.disk < Disk::Consistent && new.disk >= Disk::Consistent {
                self.kernel.exposed = self.store.generations.current;
            }
        }
        self.after_change(old, new);
    }

    fn edited(&self, edit: impl FnOnce(&mut State)) -> State {
        let mut new = self.kernel.state;
        edit(&mut new);
        new.sanitized(self.kernel.state, self.freezes_without_data)
    }

    /// Does what `after_state_ch` does.
    fn after_change(&mut self, old: State, new: State) {
        self.kernel.is_crashed_primary &= !new.is_in_sync();
        let is_reconnected = new.is_connected() && !old.is_connected();
        if is_reconnected {
            // The kernel ignores the result of a handler that began before a connection.
            self.kernel.is_fencing = false;
            if new.is_frozen() {
                self.marks.push("a frozen primary reconnects");
                self.kernel.owes_generation = false;
                self.kernel.state.awaits_fence = false;
                self.kernel.state.awaits_data = false;
                self.resend_requests();
            }
        }
        if new.link != old.link {
            self.enter_link_state(new.link);
        }
        let has_writer = new.is_primary || new.is_peer_primary;
        let serves_diskless =
            new.peer_disk == Disk::Diskless && new.is_peer_primary && !old.is_peer_primary;
        if ((new.has_lost_peer_data(old) && has_writer) || serves_diskless)
            && new.disk == Disk::UpToDate
            && self.store.generations.bitmap == 0
        {
            self.kernel.owes_generation = true;
            if !self.kernel.state.is_frozen() {
                self.settle_generation();
                self.send_identity(false);
            }
        }
        let has_resynced = old.link == Link::SyncTarget && new.link == Link::Connected;
        let is_news = old.has_disk() != new.has_disk() || old.is_primary != new.is_primary;
        if new.is_connected() && (is_reconnected || has_resynced || is_news) {
            self.send(Message::State(new));
        }
        self.start_requests();
    }

    /// Begins the generation that a freeze has postponed.
    fn settle_generation(&mut self) {
        if std::mem::take(&mut self.kernel.owes_generation) {
            self.begin_generation();
        }
    }

    fn begin_generation(&mut self) {
        self.kernel.exposed = self.dice.next_u64();
        if self.kernel.state.has_disk() {
            self.store.generations.begin(self.kernel.exposed);
        }
    }

    /// Detaches the disk, as after an I/O error.
    pub(crate) fn detach(&mut self) {
        if self.kernel.state.has_disk() {
            self.marks.push(if self.kernel.state.is_primary {
                "a primary loses its disk"
            } else {
                "a standby loses its disk"
            });
            self.kernel.has_last_block = false;
            self.change(|state| state.disk = Disk::Diskless);
        }
    }

    /// Closes the sockets. `next` is whether the device waits for its peer or stands alone.
    pub(crate) fn close(&mut self, next: Link) {
        let kernel = &mut self.kernel;
        (kernel.session, kernel.peer_identity) = (None, None);
        kernel.has_last_block = false;
        kernel.inbox.clear();
        kernel.outbox.clear();
        self.change(|state| state.link = next);
        let state = self.kernel.state;
        if state.is_primary && state.peer_disk == Disk::Unknown {
            if state.disk >= Disk::Consistent {
                self.kernel.is_fencing = true;
            } else {
                self.change(|state| state.awaits_fence = false)
            }
        }
        if !self.kernel.state.is_frozen() {
            self.abandon_requests();
        }
    }
}
