//! Takes a backup of the tables, and makes the log of a first manager from one.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use control::{ControlError, recovery};
use manager_store::ledger::Ledger;
use manager_store::machine::Captured;
use manager_store::quorum::Quorum;
use manager_store::{clock, raft};
use replica::Storage;
use storage::StateDir;
use store::State;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use types::NodeId;
use wire::backup::Header;
use wire::swarm::v1::BackupChunk;

use crate::config::StartError;
use crate::seed::{self, Seed};

/// Pieces that wait for a slow reader; most have 256 KiB.
const QUEUE: usize = 4;

/// Beside writes, a backup rests this many times as long as it works: it takes a twentieth of one
/// processor.
const REST_FACTOR: u32 = 19;

/// A piece that took long has waited for a processor, and its reader does not wait for ever.
const REST_MAX: Duration = Duration::from_millis(500);

/// The tables count as written to for so long after their last change: longer than a commit takes.
const BUSY_FOR: Duration = Duration::from_millis(100);

pub(crate) type Chunks = Pin<Box<dyn Stream<Item = Result<BackupChunk, tonic::Status>> + Send>>;

/// Makes a backup leave the processors to writes.
struct Pace {
    version: u64,
    changed_at: Option<Instant>,
}

impl Pace {
    /// How long to rest after a piece that took from `began` to `now`; `version` is the tables'.
    fn rest(&mut self, began: Instant, now: Instant, version: u64) -> Duration {
        if std::mem::replace(&mut self.version, version) != version {
            self.changed_at = Some(now);
        }
        match self.changed_at {
            Some(at) if now < at + BUSY_FOR => ((now - began) * REST_FACTOR).min(REST_MAX),
            _ => Duration::ZERO,
        }
    }
}

/// The backup of a state, written as it is read. A state never changes, so no write waits.
pub(crate) fn chunks(state: Arc<State>, ledger: &Arc<Ledger>, quorum: &dyn Quorum) -> Chunks {
    let header = Header {
        taken_at: clock::now(),
        term: quorum.standing().term,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        managers: quorum
            .members()
            .into_iter()
            .map(|member| member.addr)
            .collect(),
    };
    let (out, chunks) = mpsc::channel::<(_, Duration)>(QUEUE);
    let mut pace = Pace {
        version: state.version(),
        changed_at: None,
    };
    // A reader that stands still keeps no stopped manager's log open.
    let (ledger, mut began) = (Arc::downgrade(ledger), Instant::now());
    // The only errors are a reader and a manager that have gone.
    let send = move |data| {
        let version = ledger.upgrade().ok_or(())?.state().version();
        let rest = pace.rest(began, Instant::now(), version);
        let sent = out.blocking_send((data, rest)).map_err(drop);
        began = Instant::now();
        sent
    };
    tokio::task::spawn_blocking(move || wire::backup::write(&header, &state, send));
    // The queue is short, so the writer rests when its reader does.
    Box::pin(ReceiverStream::new(chunks).then(|(data, rest)| async move {
        if !rest.is_zero() {
            tokio::time::sleep(rest).await;
        }
        Ok(BackupChunk { data })
    }))
}

/// The tables of a backup with the node `own` as a manager in them. With a seed they become that
/// other cluster's, with its root and tokens: no node of the first is let in.
///
/// # Errors
/// If the tables refuse that.
pub fn adopted(
    state: &State,
    seed: Option<&Seed>,
    own: &pki::files::NodeCredentials,
    availability: types::Availability,
) -> Result<State, ControlError> {
    let drill = seed.map(seed::cluster).map(|c| (c.id, c.root_ca));
    let (id, chain) = (own.identity.node_id, own.chain.pem().as_bytes());
    let manager = recovery::first_manager(id, chain, availability);
    recovery::restored(state, manager, drill, clock::now())
}

/// Writes a log that holds these tables and has `own` at `addr` as its only member.
///
/// # Errors
/// If the directory holds a log, or the disk refuses.
pub fn write_log(
    dir: &StateDir,
    header: &Header,
    state: State,
    own: NodeId,
    addr: String,
) -> Result<(), StartError> {
    let founder = consensus::Member {
        raft_id: raft::fresh_raft_id(),
        node_id: own.to_string(),
        addr,
    };
    let storage = Storage::open(&dir.raft(), founder.raft_id, dir.vault().keys())?;
    Ok(storage.import(founder, header.term.max(1), &Captured(Arc::new(state)))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_rests_while_the_tables_change_and_only_then() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut pace = Pace {
            version: 7,
            changed_at: None,
        };
        let mut rest = |began, now, version| pace.rest(at(began), at(now), version).as_millis();
        assert_eq!(rest(0, 2, 7), 0);
        assert_eq!(rest(2, 4, 8), 38);
        assert_eq!(rest(42, 43, 8), 19, "the next commit is under way");
        assert_eq!(rest(200, 202, 8), 0);
        assert_eq!(rest(202, 900, 9), 500);
    }
}
