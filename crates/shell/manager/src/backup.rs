//! Takes a backup of the tables, and makes the log of a first manager from one.

use std::sync::Arc;

use control::{ControlError, recovery};
use replica::Storage;
use storage::StateDir;
use store::State;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use types::NodeId;
use wire::backup::Header;
use wire::swarm::v1::BackupChunk;

use crate::machine::Captured;
use crate::manager::StartError;
use crate::quorum::Quorum;
use crate::seed::{self, Seed};
use crate::{clock, raft};

/// Pieces that wait for a slow reader; most have 256 KiB.
const QUEUE: usize = 4;

pub(crate) type Chunks = ReceiverStream<Result<BackupChunk, tonic::Status>>;

/// The backup of a state, written as fast as it is read. A state never changes, so no write waits.
pub(crate) fn chunks(state: Arc<State>, quorum: &dyn Quorum) -> Chunks {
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
    let (out, chunks) = mpsc::channel(QUEUE);
    // The only error is a reader that has gone.
    let send = move |data| out.blocking_send(Ok(BackupChunk { data })).map_err(drop);
    tokio::task::spawn_blocking(move || wire::backup::write(&header, &state, send));
    ReceiverStream::new(chunks)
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
