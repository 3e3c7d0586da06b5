//! Detects a second cluster that a former manager runs.
//!
//! After a restore or a forced new cluster, the former managers may return with a majority. And a
//! manager that was removed may return with a disk from its time as the only one. The managers of
//! this cluster report either, since the operator is watching there.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leadership::member::Member;
use raft_node::Handle;
use tonic::{Code, Status};
use transport::Dialer;
use wire::swarm::v1::StatusResponse;

use crate::peer_status;
use crate::quorum::Quorum;
use crate::raft::Raft;

/// The file in the raft directory that lists the former managers' addresses, one per line.
const FILE: &str = "former-managers";

/// The polling interval.
const PERIOD: Duration = Duration::from_secs(5);

/// Polling stops this long after the last change of the list, because addresses get reused.
const WATCH_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// Saves the addresses of the former managers.
///
/// # Errors
/// If the file cannot be written.
pub fn save(raft_dir: &Path, addrs: &BTreeSet<String>) -> std::io::Result<()> {
    let lines: Vec<_> = addrs.iter().map(String::as_str).collect();
    disk_storage::write_atomic(&raft_dir.join(FILE), lines.join("\n").as_bytes())
}

/// Returns the saved addresses, however old they are.
pub fn load(raft_dir: &Path) -> BTreeSet<String> {
    let bytes = disk_storage::read_small_file(&raft_dir.join(FILE)).ok().flatten();
    String::from_utf8_lossy(&bytes.unwrap_or_default()).lines().map(str::to_owned).collect()
}

/// Returns the addresses to poll.
fn addresses(raft_dir: &Path) -> BTreeSet<String> {
    let age = || raft_dir.join(FILE).metadata().ok()?.modified().ok()?.elapsed().ok();
    if age().is_some_and(|age| age >= WATCH_MAX) { BTreeSet::new() } else { load(raft_dir) }
}

/// Adds the address of each other member that is removed to the list, until the raft node stops.
pub async fn record_removals(handle: Handle, raft_dir: PathBuf) {
    let mut statuses = handle.status();
    let mut known = handle.status_now().membership.clone();
    loop {
        let changed = statuses.wait_for(|status| status.membership != known).await;
        let Ok(current) = changed.map(|status| status.membership.clone()) else {
            return;
        };

        let removed: Vec<_> = known
            .members
            .iter()
            .filter(|(id, _)| **id != handle.id() && !current.members.contains_key(id))
            .map(|(_, member)| member.addr.clone())
            .collect();
        known = current;
        if removed.is_empty() {
            continue;
        }

        let saved = crate::offload::blocking(|| {
            let mut addrs = addresses(&raft_dir);
            addrs.extend(removed);
            save(&raft_dir, &addrs)
        });
        if let Err(error) = saved {
            tracing::warn!(%error, "cannot save the address of a former manager; continuing");
        }
    }
}

/// Returns whether a manager with the same root CA follows a leader outside `members`, or does not
/// know this manager at all.
pub fn is_second_cluster(answer: &Result<StatusResponse, Status>, members: &[Member]) -> bool {
    let status = match answer {
        Ok(status) => status,
        Err(refusal) => return refusal.code() == Code::PermissionDenied,
    };
    let mut theirs = status.members.iter();
    let leader = theirs.find(|member| member.node_id == status.leader_node_id);
    status.has_quorum && leader.is_some_and(|l| members.iter().all(|m| m.raft_id != l.raft_id))
}

/// Reports a second cluster to `raft` while one exists, until the future is dropped.
pub async fn watch(raft: Arc<Raft>, dialer: Dialer, raft_dir: PathBuf) {
    let mut reported = None;
    loop {
        let members = raft.members();
        let mut addrs = crate::offload::blocking(|| addresses(&raft_dir));
        addrs.retain(|addr| members.iter().all(|member| member.addr != *addr));

        let fetch_status = async |addr: String| {
            let answer = peer_status::fetch_status(dialer.connect(&addr).await.ok()?).await;
            is_second_cluster(&answer, &raft.members()).then_some(addr)
        };
        let answers = join_all(addrs.into_iter().map(fetch_status)).await;
        let rival = answers.into_iter().flatten().next();

        if rival != reported {
            match &rival {
                Some(addr) => tracing::error!(addr, "a former manager runs a second cluster"),
                None => tracing::info!("the second cluster is gone"),
            }
            raft.set_second_cluster(rival.clone());
            reported = rival;
        }

        tokio::time::sleep(PERIOD).await;
    }
}
