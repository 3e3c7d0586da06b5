//! The raft state machine, which applies entries and snapshots to the replicated store.

use std::io;
use std::sync::Arc;

use cluster_state::State;
use consensus::Membership;
use raft_node::{Applied, RestoreError, SnapshotSource, StateMachine};
use tokio::sync::watch;
use wire::log::decode_transaction;
use wire::snapshot::{Reader, Writer};

use crate::replicated::ReplicatedStore;

/// The buffer size for reading a snapshot.
const READ_BYTES: usize = 256 * 1024;

/// Applies committed entries to the store.
pub struct StoreStateMachine {
    store: Arc<ReplicatedStore>,
    membership: watch::Sender<Arc<Membership>>,
}

impl StoreStateMachine {
    /// Creates the state machine, and a receiver for membership changes.
    pub fn new(store: Arc<ReplicatedStore>) -> (Self, watch::Receiver<Arc<Membership>>) {
        let (membership, changes) = watch::channel(Arc::default());
        (Self { store, membership }, changes)
    }
}

impl StateMachine for StoreStateMachine {
    /// # Panics
    /// If an entry cannot be decoded or applied. Either a newer release wrote it, or the managers
    /// have diverged. In both cases this manager must stop.
    fn apply(&mut self, committed: &[Applied]) {
        let read = |entry: &Applied| {
            let index = entry.index;
            decode_transaction(&entry.data).unwrap_or_else(|e| {
                panic!("log entry {index} cannot be applied by this program: {e}")
            })
        };
        let entries = committed.iter();
        self.store.apply(entries.map(|entry| (entry.term, move || read(entry))));
    }

    fn membership(&mut self, membership: &Arc<Membership>) {
        self.membership.send_replace(membership.clone());
    }

    fn capture(&self) -> Box<dyn SnapshotSource> {
        Box::new(StateSnapshot(self.store.state()))
    }

    fn restore(&mut self, payload: &mut dyn io::Read) -> Result<(), RestoreError> {
        let mut reader = Reader::new();
        let mut piece = vec![0; READ_BYTES];
        loop {
            match payload.read(&mut piece)? {
                0 => break,
                n => reader.feed(&piece[..n])?,
            }
        }
        self.store.restore(reader.finish()?);
        Ok(())
    }
}

/// A state from which a snapshot is written.
pub struct StateSnapshot(pub Arc<State>);

impl SnapshotSource for StateSnapshot {
    fn write_to(&self, out: &mut dyn io::Write) -> io::Result<()> {
        Writer::new(&self.0).try_for_each(|piece| out.write_all(&piece))
    }
}
