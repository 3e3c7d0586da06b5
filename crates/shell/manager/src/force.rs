//! Before a manager goes on alone: whether its cluster is really lost, and a note of how much of
//! the log it had, by which the others tell whether joining it would lose anything.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use consensus::{LogPosition, RaftId};
use control::recovery;
pub use control::recovery::Alive;
use futures_util::future::join_all;
use manager_store::{former, survey};
use replica::Storage;
use replica::net::Forks;
use tonic::Code;
use tonic::metadata::{MetadataMap, MetadataValue};
use transport::{DialError, Dialer};
use types::NodeId;

pub use crate::config::Force;
use crate::config::{ManagerConfig, StartError};

/// In the raft directory: raft id, term and index for each member that was removed by force.
const FORKS_FILE: &str = "forks";
const FORKS_METADATA: &str = "swarm-forks-bin";

/// Time in which a leader without a majority steps down, and a majority without a leader elects.
const SETTLE: Duration = Duration::from_secs(3);

/// What the managers at these addresses say against a cluster of node `own` alone.
pub async fn objection(dialer: &Dialer, addrs: &BTreeSet<String>, own: NodeId) -> Option<Alive> {
    let round = || join_all(addrs.iter().map(|addr| ask(dialer, addr, own)));
    if round()
        .await
        .iter()
        .all(|answer| *answer == Answer::Silence)
    {
        return None;
    }
    // This manager may have been stopped a moment ago: what the others say is about to change.
    tokio::time::sleep(SETTLE).await;
    round().await.into_iter().find_map(|answer| match answer {
        Answer::Objection(alive) => Some(alive),
        Answer::Silence | Answer::Leaderless => None,
    })
}

#[derive(PartialEq)]
enum Answer {
    Silence,
    Leaderless,
    Objection(Alive),
}

async fn ask(dialer: &Dialer, addr: &str, own: NodeId) -> Answer {
    let channel = match dialer.connect(addr).await {
        Ok(channel) => channel,
        Err(error) => {
            return failed_handshake(addr, &error).map_or(Answer::Silence, Answer::Objection);
        }
    };
    let objection = match survey::ask(channel).await {
        Ok(status) => recovery::objection(&status, addr, own),
        Err(refusal) if refusal.code() == Code::PermissionDenied => {
            Some(Alive::Excluded(addr.to_owned()))
        }
        Err(_) => return Answer::Silence,
    };
    objection.map_or(Answer::Leaderless, Answer::Objection)
}

/// A manager that runs and cannot be asked may well lead.
fn failed_handshake(addr: &str, error: &DialError) -> Option<Alive> {
    match error {
        _ if error.is_other_root() => Some(Alive::OtherRoot(addr.to_owned())),
        DialError::Clock { .. } | DialError::CertificateRefused { .. } => {
            Some(Alive::Unverified(error.to_string()))
        }
        _ => None,
    }
}

/// Asks the others, then notes where this log parts from theirs. A refusal changes nothing.
pub(crate) async fn prepare(
    force: &Force,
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
    former::remember(&config.raft_dir, &addrs)?;
    let mut forks = forks(&config.raft_dir);
    forks.extend(membership.members.keys().map(|id| (*id, end)));
    Ok(storage::write_atomic(
        &config.raft_dir.join(FORKS_FILE),
        &encode(&forks),
    )?)
}

fn encode(forks: &Forks) -> Vec<u8> {
    let numbers = forks
        .iter()
        .flat_map(|(id, at)| [id.get(), at.term, at.index]);
    numbers.flat_map(u64::to_be_bytes).collect()
}

/// Gives the note to a manager that joins: those who were removed may ask it first.
pub(crate) fn hand_on(forks: &Forks, answer: &mut MetadataMap) {
    if !forks.is_empty() {
        answer.insert_bin(FORKS_METADATA, MetadataValue::from_bytes(&encode(forks)));
    }
}

/// Keeps the note that came with the answer to a join.
pub(crate) fn take_over(answer: &MetadataMap, raft_dir: &Path) -> std::io::Result<()> {
    match answer
        .get_bin(FORKS_METADATA)
        .and_then(|note| note.to_bytes().ok())
    {
        Some(note) => storage::write_atomic(&raft_dir.join(FORKS_FILE), &note),
        None => Ok(()),
    }
}

/// Who was removed by force. Without the note they are told as any removed member.
pub(crate) fn forks(raft_dir: &Path) -> Forks {
    let read = storage::read_small_file(&raft_dir.join(FORKS_FILE));
    let read =
        read.inspect_err(|error| tracing::warn!(%error, "a note of forced removals is lost"));
    let bytes = read.ok().flatten().unwrap_or_default();
    let numbers: Vec<_> = bytes
        .as_chunks()
        .0
        .iter()
        .copied()
        .map(u64::from_be_bytes)
        .collect();
    let fork =
        |&[id, term, index]: &[u64; 3]| Some((RaftId::new(id)?, LogPosition { term, index }));
    numbers.as_chunks().0.iter().filter_map(fork).collect()
}
