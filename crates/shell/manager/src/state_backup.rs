//! Backs up the cluster state, and creates a raft log from such a backup.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_state::{Draft, State};
use control::ca::join_tokens;
use control::{ControlError, recovery};
use disk_storage::StateDir;
use raft_node::Storage;
use raft_store::ReplicatedStore;
use raft_store::entropy::SystemEntropy;
use raft_store::quorum::Quorum;
use raft_store::state_machine::StateSnapshot;
use raft_store::{clock, raft};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use types::NodeId;
use wire::state_backup::Header;
use wire::swarm::v1::BackupChunk;

use crate::config::StartError;
use crate::seed::{self, Seed};

/// The number of chunks that are buffered for a slow reader. Most are 256 KiB.
const QUEUE: usize = 4;

/// During writes, a backup sleeps this many times as long as it works, so it uses 5% of one CPU.
const DELAY_FACTOR: u32 = 19;

/// The maximum sleep per chunk. A very slow chunk was probably waiting for the CPU instead of using
/// it, and a longer sleep could make the reader time out.
const DELAY_MAX: Duration = Duration::from_millis(500);

/// The store counts as busy for this long after a change. It exceeds the commit latency.
const BUSY_FOR: Duration = Duration::from_millis(100);

pub(crate) type Chunks = Pin<Box<dyn Stream<Item = Result<BackupChunk, tonic::Status>> + Send>>;

/// Throttles a backup while the store is being written to.
struct Throttle {
    version: u64,
    changed_at: Option<Instant>,
}

impl Throttle {
    /// Returns how long to sleep after a chunk that took from `began` to `now`. `version` is the
    /// store's current version.
    fn delay(&mut self, began: Instant, now: Instant, version: u64) -> Duration {
        if std::mem::replace(&mut self.version, version) != version {
            self.changed_at = Some(now);
        }
        match self.changed_at {
            Some(changed_at) if now < changed_at + BUSY_FOR => {
                ((now - began) * DELAY_FACTOR).min(DELAY_MAX)
            }
            _ => Duration::ZERO,
        }
    }
}

/// Returns the header of a backup that is taken now.
pub(crate) fn header(quorum: &dyn Quorum) -> Header {
    Header {
        taken_at: clock::now(),
        term: quorum.raft_status().term,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        managers: quorum.members().into_iter().map(|member| member.addr).collect(),
    }
}

/// Streams a backup of `state`. A state is immutable, so this blocks no writes.
pub(crate) fn chunks(
    state: Arc<State>,
    store: &Arc<ReplicatedStore>,
    quorum: &dyn Quorum,
) -> Chunks {
    let header = header(quorum);

    let (out, chunks) = mpsc::channel::<(_, Duration)>(QUEUE);
    let mut throttle = Throttle { version: state.version(), changed_at: None };
    // Weak, so that a stalled reader does not keep a stopped manager's log open.
    let store = Arc::downgrade(store);
    let mut began = Instant::now();
    // This fails only if the reader or the manager is gone.
    let send = move |data| {
        let version = store.upgrade().ok_or(())?.state().version();
        let delay = throttle.delay(began, Instant::now(), version);
        let sent = out.blocking_send((data, delay)).map_err(drop);
        began = Instant::now();
        sent
    };
    tokio::task::spawn_blocking(move || wire::state_backup::write(&header, &state, send));

    // The queue is short, so sleeping here also throttles the writer.
    Box::pin(ReceiverStream::new(chunks).then(|(data, delay)| async move {
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        Ok(BackupChunk { data })
    }))
}

/// Returns the migrated state of a backup, with `node` as a manager and new join tokens. For a
/// drill, `seed` replaces the cluster ID and root CA, so that no node of the original cluster can
/// connect.
///
/// # Errors
/// If the changes cannot be applied to the state.
pub fn restored_state(
    state: &State,
    seed: Option<&Seed>,
    node: &pki::files::NodeCredentials,
    availability: types::Availability,
) -> Result<State, ControlError> {
    let drill = seed.map(seed::initial_cluster).map(|cluster| (cluster.id, cluster.root_ca));
    let chain = node.chain.pem().as_bytes();
    let manager = recovery::first_manager(node.identity.node_id, chain, availability);
    let restored = recovery::restored(&migration::migrated(state)?, manager, drill, clock::now())?;

    // The tokens of the backup may have been revoked since.
    let mut draft = Draft::new(&restored, clock::now());
    join_tokens::revoke_all(&mut draft, &mut SystemEntropy)?;
    let (_, _, state) = draft.finish();
    Ok(state)
}

/// Writes a raft log that contains `state` and has `node` at `addr` as its only member.
///
/// # Errors
/// If the directory already has a log, or cannot be written.
pub fn write_log(
    dir: &StateDir,
    header: &Header,
    state: State,
    node: NodeId,
    addr: String,
) -> Result<(), StartError> {
    let first_member =
        consensus::Member { raft_id: raft::random_raft_id(), node_id: node.to_string(), addr };
    let storage = Storage::open(&dir.raft(), first_member.raft_id, dir.key_store().keys())?;
    Ok(storage.import(first_member, header.term.max(1), &StateSnapshot(Arc::new(state)))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttles_only_during_writes() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut throttle = Throttle { version: 7, changed_at: None };
        let mut delay =
            |began, now, version| throttle.delay(at(began), at(now), version).as_millis();
        assert_eq!(delay(0, 2, 7), 0);
        assert_eq!(delay(2, 4, 8), 38);
        assert_eq!(delay(42, 43, 8), 19, "the next commit is under way");
        assert_eq!(delay(200, 202, 8), 0);
        assert_eq!(delay(202, 900, 9), 500);
    }
}
