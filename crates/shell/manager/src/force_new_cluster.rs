//! Safety checks for `--force-new-cluster`. Verifies that the cluster is really lost, and records
//! where the log forks, so that removed managers can tell whether rejoining would lose writes.
//!
//! See `design/recovery.md`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use consensus::{LogPosition, RaftId};
use control::recovery;
pub use control::recovery::ClusterAlive;
use futures_util::future::join_all;
use raft_node::Storage;
use raft_node::net::Forks;
use raft_store::{former_managers, peer_status};
use tonic::Code;
use tonic::metadata::{MetadataMap, MetadataValue};
use transport::{DialError, Dialer};
use types::NodeId;

pub use crate::config::ForceOptions;
use crate::config::{ManagerConfig, StartError};

/// The file in the raft directory with the raft ID, term and index of each forcibly removed member.
const FORKS_FILE: &str = "forks";
const FORKS_METADATA: &str = "swarm-forks-bin";

/// The delay between the two rounds of probes. It is long enough for a leader without a quorum to
/// step down, and for a quorum to elect a leader.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// Asks the managers at `addrs` for evidence that the cluster is running without `node_id`.
pub async fn objection(
    dialer: &Dialer,
    addrs: &BTreeSet<String>,
    node_id: NodeId,
) -> Option<ClusterAlive> {
    let probe_all = || join_all(addrs.iter().map(|addr| probe(dialer, addr, node_id)));
    if probe_all().await.iter().all(|answer| *answer == ProbeResult::NoResponse) {
        return None;
    }

    // This manager may have only just stopped, so wait for the others to notice.
    tokio::time::sleep(SETTLE_TIME).await;
    probe_all().await.into_iter().find_map(|answer| match answer {
        ProbeResult::Objection(alive) => Some(alive),
        ProbeResult::NoResponse | ProbeResult::Leaderless => None,
    })
}

/// What one manager reveals about the existing cluster. An objection is evidence that it is alive.
#[derive(PartialEq)]
enum ProbeResult {
    NoResponse,
    Leaderless,
    Objection(ClusterAlive),
}

async fn probe(dialer: &Dialer, addr: &str, node_id: NodeId) -> ProbeResult {
    let channel = match dialer.connect(addr).await {
        Ok(channel) => channel,
        Err(error) => {
            return failed_handshake(addr, &error)
                .map_or(ProbeResult::NoResponse, ProbeResult::Objection);
        }
    };

    let objection = match peer_status::fetch_status(channel).await {
        Ok(status) => recovery::objection(&status, addr, node_id),
        Err(refusal) if refusal.code() == Code::PermissionDenied => {
            Some(ClusterAlive::Excluded(addr.to_owned()))
        }
        Err(_) => return ProbeResult::NoResponse,
    };
    objection.map_or(ProbeResult::Leaderless, ProbeResult::Objection)
}

/// Treats a handshake that failed over certificates as evidence that the cluster is alive. The
/// manager at `addr` is running, and may be the leader.
fn failed_handshake(addr: &str, error: &DialError) -> Option<ClusterAlive> {
    if error.is_other_root() {
        return Some(ClusterAlive::OtherRoot(addr.to_owned()));
    }
    match error {
        DialError::Clock { .. } | DialError::CertificateRefused { .. } => {
            Some(ClusterAlive::Unverified(error.to_string()))
        }
        _ => None,
    }
}

/// Checks that the cluster is lost, then records the fork position. A failed check changes nothing.
pub(crate) async fn prepare(
    force: &ForceOptions,
    config: &ManagerConfig,
    id: RaftId,
    storage: &mut Storage,
) -> Result<(), StartError> {
    let (end, mut membership) = storage.end()?;
    membership.members.remove(&id);

    let logged = membership.members.values().map(|member| &member.addr);
    let mut addrs: BTreeSet<_> = logged.chain(&force.managers).cloned().collect();
    addrs.remove(&config.advertise_addr);
    if !force.allow_second_cluster {
        let dialer = Dialer::member(config.credentials.clone());
        if let Some(alive) = objection(&dialer, &addrs, config.node_id).await {
            return Err(StartError::NotLost(alive));
        }
    }

    former_managers::save(&config.raft_dir, &addrs)?;
    let mut forks = load_forks(&config.raft_dir);
    forks.extend(membership.members.keys().map(|id| (*id, end)));
    Ok(disk_storage::write_atomic(&config.raft_dir.join(FORKS_FILE), &encode_forks(&forks))?)
}

fn encode_forks(forks: &Forks) -> Vec<u8> {
    let numbers = forks.iter().flat_map(|(id, position)| [id.get(), position.term, position.index]);
    numbers.flat_map(u64::to_be_bytes).collect()
}

/// Adds the fork positions to a join response, since a removed member may contact the new manager
/// first.
pub(crate) fn add_to_join_response(forks: &Forks, answer: &mut MetadataMap) {
    if !forks.is_empty() {
        answer.insert_bin(FORKS_METADATA, MetadataValue::from_bytes(&encode_forks(forks)));
    }
}

/// Saves the fork positions from a join response.
pub(crate) fn save_from_join_response(
    answer: &MetadataMap,
    raft_dir: &Path,
) -> std::io::Result<()> {
    match answer.get_bin(FORKS_METADATA).and_then(|encoded| encoded.to_bytes().ok()) {
        Some(encoded) => disk_storage::write_atomic(&raft_dir.join(FORKS_FILE), &encoded),
        None => Ok(()),
    }
}

/// Returns whether this manager belongs to a cluster that was forced.
pub(crate) fn was_forced(raft_dir: &Path) -> bool {
    raft_dir.join(FORKS_FILE).exists()
}

/// Loads the fork positions. Without the file, forcibly removed members are treated like any other
/// removed member.
pub(crate) fn load_forks(raft_dir: &Path) -> Forks {
    let bytes = match disk_storage::read_small_file(&raft_dir.join(FORKS_FILE)) {
        Ok(bytes) => bytes.unwrap_or_default(),
        Err(error) => {
            tracing::warn!(%error, "a note of forced removals is lost");
            Vec::new()
        }
    };

    // Each fork is three big-endian numbers.
    let numbers: Vec<_> = bytes.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect();
    let fork =
        |&[id, term, index]: &[u64; 3]| Some((RaftId::new(id)?, LogPosition { term, index }));
    numbers.as_chunks().0.iter().filter_map(fork).collect()
}
