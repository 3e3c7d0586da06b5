//! Detects a split brain after a restore or a forced new cluster. If the former managers return and
//! form a second cluster, the recovered manager reports it, since the operator is watching there.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leadership::member::Member;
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

/// Polling stops this long after the recovery, because addresses are eventually reused.
const WATCH_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// Saves the addresses of the former managers.
///
/// # Errors
/// If the file cannot be written.
pub fn save(raft_dir: &Path, addrs: &BTreeSet<String>) -> std::io::Result<()> {
    let lines: Vec<_> = addrs.iter().map(String::as_str).collect();
    disk_storage::write_atomic(&raft_dir.join(FILE), lines.join("\n").as_bytes())
}

fn addresses(raft_dir: &Path) -> Option<Vec<String>> {
    let path = raft_dir.join(FILE);
    let age = path.metadata().ok()?.modified().ok()?.elapsed();
    let bytes = disk_storage::read_small_file(&path).ok()??;
    let text = String::from_utf8(bytes).ok()?;
    (age.unwrap_or_default() < WATCH_MAX).then(|| text.lines().map(str::to_owned).collect())
}

/// Returns whether a manager with the same root CA follows a leader outside `members`, or does not
/// know this manager at all.
fn is_second_cluster(answer: &Result<StatusResponse, Status>, members: &[Member]) -> bool {
    let status = match answer {
        Ok(status) => status,
        Err(refusal) => return refusal.code() == Code::PermissionDenied,
    };
    let mut theirs = status.members.iter();
    let leader = theirs.find(|member| member.node_id == status.leader_node_id);
    status.has_quorum && leader.is_some_and(|l| members.iter().all(|m| m.raft_id != l.raft_id))
}

/// Reports a second cluster to `raft` while one exists. Returns when the address list is missing or
/// has expired.
pub async fn watch(raft: Arc<Raft>, dialer: Dialer, raft_dir: PathBuf) {
    let mut reported = None;
    while let Some(mut addrs) = crate::offload::blocking(|| addresses(&raft_dir)) {
        let members = raft.members();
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
    raft.set_second_cluster(None);
}
