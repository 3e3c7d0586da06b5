//! A state machine that records its entries, and helpers that wait with a timeout.

use std::io::{Read, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consensus::{Member, Membership, RaftId};
use raft_node::{Applied, Handle, RestoreError, SnapshotSource, StateMachine, Status};

/// The timeout of every wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// A leader that gets no CPU time for eight ticks loses its leadership, so this must not be short.
pub(crate) const TICK: Duration = Duration::from_millis(80);

pub(crate) fn raft_id(id: u64) -> RaftId {
    RaftId::new(id).unwrap()
}

pub(crate) fn member(id: u64, addr: &str) -> Member {
    Member { raft_id: raft_id(id), node_id: format!("node{id}"), addr: addr.to_owned() }
}

/// What a state machine has seen.
#[derive(Clone, Default)]
pub(crate) struct Recorded {
    entries: Arc<Mutex<Vec<(u64, Bytes)>>>,
    restored: Arc<Mutex<u64>>,
}

impl Recorded {
    pub(crate) fn entries(&self) -> Vec<(u64, Bytes)> {
        self.entries.lock().unwrap().clone()
    }

    /// How many snapshots were restored.
    pub(crate) fn restored(&self) -> u64 {
        *self.restored.lock().unwrap()
    }
}

/// A state machine that records its entries. It panics on an entry whose data is `panic`.
pub(crate) struct Recorder(pub Recorded);

struct Capture(Vec<(u64, Bytes)>);

impl StateMachine for Recorder {
    fn apply(&mut self, committed: &[Applied]) {
        let mut entries = self.0.entries.lock().unwrap();
        for Applied { index, data, .. } in committed {
            assert!(entries.last().is_none_or(|(last, _)| last < index), "applied twice");
            assert_ne!(data, "panic");
            entries.push((*index, data.clone()));
        }
    }

    fn membership(&mut self, _membership: &Arc<Membership>) {}

    fn capture(&self) -> Box<dyn SnapshotSource> {
        Box::new(Capture(self.0.entries()))
    }

    fn restore(&mut self, payload: &mut dyn Read) -> Result<(), RestoreError> {
        let mut bytes = Vec::new();
        payload.read_to_end(&mut bytes)?;
        let mut entries = Vec::new();
        let mut rest = &bytes[..];
        while let Some((head, tail)) = rest.split_first_chunk::<12>() {
            let index = u64::from_be_bytes(head[..8].try_into()?);
            let length = u32::from_be_bytes(head[8..].try_into()?) as usize;
            entries.push((index, Bytes::copy_from_slice(&tail[..length])));
            rest = &tail[length..];
        }
        *self.0.entries.lock().unwrap() = entries;
        *self.0.restored.lock().unwrap() += 1;
        Ok(())
    }
}

impl SnapshotSource for Capture {
    fn write_to(&self, out: &mut dyn Write) -> std::io::Result<()> {
        for (index, data) in &self.0 {
            out.write_all(&index.to_be_bytes())?;
            out.write_all(&(data.len() as u32).to_be_bytes())?;
            out.write_all(data)?;
        }
        Ok(())
    }
}

/// Returns whether a node that keeps three snapshots has compacted its log past `index`. Each
/// snapshot truncates the log up to the previous one before the next is started.
pub(crate) async fn has_dropped(at: &Handle, index: u64) -> bool {
    let store = at.snapshots();
    let list = tokio::task::spawn_blocking(move || store.list().unwrap());
    let files = list.await.unwrap();
    files.len() > 2 && files[0].id.index > index
}

/// Waits until the status satisfies `wanted`.
pub(crate) async fn wait(handle: &Handle, wanted: impl Fn(&Status) -> bool) -> Arc<Status> {
    let mut status = handle.status();
    let waited = tokio::time::timeout(TIMEOUT, status.wait_for(|s| wanted(s))).await;
    match waited {
        Ok(Ok(status)) => status.clone(),
        Ok(Err(_)) => panic!("the replica is gone: {:?}", handle.status_now()),
        Err(_) => panic!("waited in vain: {:?}", handle.status_now()),
    }
}
