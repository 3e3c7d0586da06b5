//! Rebuilds lost files of a state directory from the remaining ones, or else suggests a remedy.
//!
//! | lost | rebuilt from |
//! |---|---|
//! | `cluster` | the certificate, or the log |
//! | `raft/member` | the log's members and the certificate |
//! | a manager's certificates | the root's key in the log |
//! | a manager's `state.json` | the log's members |

use std::net::SocketAddr;

use disk_storage::{StateDir, StateDirError};
use manager::offline::{MEMBER_FILE, ReplayedLog, member_of};
use pki::files::{KEY_FILE, NodeCredentials};
use types::NodeId;

use crate::error::{LEAVE_WARNING, NodeError, RESTORE_HINT};
use crate::identity::{bootstrap, files};
use crate::saved_state::{STATE_FILE, SavedState};

/// The marker file that exists while a restore changes the state directory. If the node keeps its
/// identity, the marker holds the cluster ID and the node ID, because the restore moves the files
/// with those IDs away. Otherwise the marker is empty.
pub(super) const MARKER_FILE: &str = "restore-in-progress";

/// Replays the raft log, or returns `None` if the directory has none.
fn replay(dir: &StateDir) -> Result<Option<ReplayedLog>, manager::StartError> {
    dir.raft_log().exists().then(|| ReplayedLog::read(dir)).transpose()
}

/// Rejects a directory with an unfinished restore.
fn require_finished(dir: &StateDir) -> Result<(), NodeError> {
    if dir.root().join(MARKER_FILE).exists() {
        Err(NodeError::RestoreInterrupted { dir: dir.root().display().to_string() })
    } else {
        Ok(())
    }
}

/// Returns the ID of the directory's cluster, and rebuilds the `cluster` file if necessary.
///
/// # Errors
/// If the directory has files of an unidentifiable cluster, or a restore did not finish.
pub(crate) fn find_cluster_id(dir: &StateDir) -> Result<Option<String>, NodeError> {
    require_finished(dir)?;

    let unreadable = match dir.cluster_id() {
        lost @ (Ok(None) | Err(StateDirError::Damaged { .. })) => lost,
        read => return Ok(read?),
    };

    let id_in_log = || Some(replay(dir).ok()??.state.cluster()?.id);
    if let Some(id) =
        files::unverified_identity(dir).map(|identity| identity.cluster_id).or_else(id_in_log)
    {
        dir.unbind_cluster()?;
        dir.bind_cluster(&id.to_string())?;
        tracing::warn!(cluster = %id, "the file `cluster` was missing or damaged and is rebuilt");
        return Ok(Some(id.to_string()));
    }

    // Nothing names a cluster. The directory is unused only if it has no trace of one.
    let knows_managers = !SavedState::load(dir)?.managers.is_empty();
    if knows_managers || files::has_raft_state(dir) || dir.certificates().join(KEY_FILE).exists() {
        return Err(NodeError::UnidentifiedCluster { dir: dir.root().display().to_string() });
    }
    Ok(unreadable?)
}

/// Returns the directory's node ID, without reading the log.
pub(crate) fn find_node_id(dir: &StateDir) -> Option<NodeId> {
    let remembered = || SavedState::load(dir).ok()?.node_id.parse().ok();
    files::unverified_identity(dir).map(|identity| identity.node_id).or_else(remembered)
}

/// Loads the saved state of a resuming node, or rebuilds it from the log if it is lost.
///
/// # Errors
/// If the directory belongs to no cluster or cannot be read.
pub(crate) fn load_saved_state(dir: &StateDir) -> Result<SavedState, NodeError> {
    if find_cluster_id(dir)?.is_none() {
        return Err(NodeError::NotMember { dir: dir.root().display().to_string() });
    }

    let mut saved = SavedState::load(dir)?;
    if saved != SavedState::default() {
        return Ok(saved);
    }

    tracing::warn!(
        "{STATE_FILE} is missing or damaged: addresses and executor that were given to this node \
         before count only if they are given again"
    );

    // A log that cannot be read is reported when the manager starts.
    if let Ok(Some(log)) = replay(dir) {
        saved.managers = log.managers().collect();
    }

    let local_addr = find_node_id(dir).and_then(|node_id| saved.managers.get(&node_id.to_string()));
    if let Some(port) = local_addr.and_then(|addr| addr.rsplit_once(':')?.1.parse().ok()) {
        saved.listen_addr = SocketAddr::from(([0, 0, 0, 0], port)).to_string();
    }
    Ok(saved)
}

/// Issues new credentials for a manager whose files failed to load with `error`.
///
/// # Errors
/// Returns `error` unless a file is lost or damaged and this node is a member in its log.
pub(crate) async fn reissue_credentials(
    dir: &StateDir,
    error: NodeError,
) -> Result<NodeCredentials, NodeError> {
    let lost = match &error {
        NodeError::MissingFile { file } => format!("{file} is missing"),
        NodeError::Credentials(why) => why.to_string(),
        _ => return Err(error),
    };

    let Ok(Some(log)) = replay(dir) else {
        return Err(error);
    };
    let is_member = |node_id: &NodeId| log.managers().any(|(id, _)| id == node_id.to_string());
    let node_id = log.node_of(&dir.raft()).or_else(|| find_node_id(dir).filter(is_member));
    let credentials = bootstrap::self_issue(&log.state, node_id.ok_or(error)?).await?;

    tracing::warn!("{lost}; this manager has made new certificate files from its log");
    Ok(credentials)
}

/// Rebuilds a lost member file. If the log does not list this node, the file is removed and the
/// manager joins again.
///
/// # Errors
/// If the log cannot be read or the file cannot be written.
pub(crate) fn rebuild_member_file(dir: &StateDir, node_id: NodeId) -> Result<(), NodeError> {
    let raft = dir.raft();
    if member_of(&raft).is_some() {
        return Ok(());
    }

    let path = raft.join(MEMBER_FILE);
    let failed = |source| NodeError::File { file: path.display().to_string(), source };
    if let Some(log) = replay(dir)?
        && log.write_member_file(&raft, node_id).map_err(failed)?
    {
        tracing::warn!("{} was missing or damaged and is rebuilt", path.display());
    } else if path.exists() {
        std::fs::remove_file(&path).map_err(failed)?;
    }
    Ok(())
}

/// Adds recovery instructions to an error about data loss in the log.
pub(crate) fn with_remedy(error: NodeError, dir: &StateDir, has_peers: bool) -> NodeError {
    let source = match error {
        NodeError::Manager(source) if source.is_data_loss() || source.lacks_key() => source,
        other => return other,
    };

    let mut damage = source.to_string();
    if source.lacks_key() {
        let file = dir.root().join(disk_storage::KEYS_FILE);
        damage += &format!(": {} is lost, damaged or of another time", file.display());
    }

    let mut remedy = String::new();
    if has_peers {
        let aside = disk_storage::unused_name(&dir.raft(), "retired");
        remedy = format!(
            "while a majority of the managers runs, `mv {} {}` and `swarmd run` make this one \
             join again, with its tasks; where no other manager is left, ",
            dir.raft().display(),
            aside.display()
        );
    }
    remedy += &format!("{RESTORE_HINT}, or ");
    remedy += &match source.end_mark() {
        Some(mark) => format!(
            "continue without what is missing: `rm {}` and `swarmd run{}`",
            mark.display(),
            if has_peers { " --force-new-cluster" } else { "" }
        ),
        None => {
            let give_up = "give the cluster up: `swarmd leave --force` and `swarmd init`";
            format!("{give_up} ({LEAVE_WARNING})")
        }
    };

    NodeError::DamagedLog { damage, remedy }
}
