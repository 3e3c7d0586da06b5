//! The state directory during a restore: what may be replaced, and a marker by which a restore that
//! was killed is recognized and can be repeated.

use std::path::PathBuf;

use disk_storage::StateDir;
use manager::offline::ReplayedLog;
use seal::Key;
use types::{ClusterId, NodeId};

use crate::error::NodeError;
use crate::identity::files;
use crate::recovery::repair::{self, MARKER_FILE};

/// What a state directory held before a restore.
#[derive(Default)]
pub(super) struct Previous {
    /// The directory's node ID, if the directory belonged to the backup's cluster.
    pub node: Option<NodeId>,
    /// The saved node ID, if the directory's cluster is unknown.
    pub remembered: Option<NodeId>,
    /// Whether it had no files of any cluster.
    pub is_empty: bool,
}

fn display_path(dir: &StateDir) -> String {
    dir.root().display().to_string()
}

impl Previous {
    /// Inspects the directory into which `cluster` will be restored. A drill passes `None`.
    ///
    /// # Errors
    /// If it belongs to another cluster, or has a log that may be intact and `force` is not given.
    pub(super) fn inspect(
        dir: &StateDir,
        cluster: Option<ClusterId>,
        key: Option<&Key>,
        force: bool,
    ) -> Result<Self, NodeError> {
        let cluster = cluster.map(|id| id.to_string());
        if let Some(marker) = dir.read_small(MARKER_FILE)? {
            return Self::from_marker(dir, &String::from_utf8_lossy(&marker), cluster.as_deref());
        }

        match repair::find_cluster_id(dir) {
            Ok(None) => Ok(Self { is_empty: true, ..Self::default() }),
            Ok(found) if found == cluster => {
                if !force && may_have_intact_log(dir, key) {
                    return Err(NodeError::IntactLog { dir: display_path(dir) });
                }
                Ok(Self { node: repair::find_node_id(dir), ..Self::default() })
            }
            Ok(Some(cluster)) => {
                Err(NodeError::AlreadyMember { action: "restore", dir: display_path(dir), cluster })
            }
            Err(NodeError::UnidentifiedCluster { .. }) if cluster.is_some() => {
                Ok(Self { remembered: repair::find_node_id(dir), ..Self::default() })
            }
            Err(error) => Err(error),
        }
    }

    /// Reads the marker of an interrupted restore: `CLUSTER NODE`, or nothing.
    fn from_marker(dir: &StateDir, marker: &str, cluster: Option<&str>) -> Result<Self, NodeError> {
        match marker.split_once(' ') {
            None => Ok(Self::default()),
            Some((marked, node)) if Some(marked) == cluster => {
                Ok(Self { node: node.parse().ok(), ..Self::default() })
            }
            Some((marked, _)) => Err(NodeError::AlreadyMember {
                action: "restore",
                dir: display_path(dir),
                cluster: marked.to_owned(),
            }),
        }
    }
}

/// Returns whether the directory has a raft log that may be intact, and so newer than the backup. A
/// locked log cannot be checked, and counts as intact.
fn may_have_intact_log(dir: &StateDir, key: Option<&Key>) -> bool {
    if !dir.raft_log().exists() {
        return false;
    }

    let key_store = dir.key_store();
    if key_store.is_locked() && key.is_none_or(|key| key_store.unlock(key).is_err()) {
        return true;
    }

    match ReplayedLog::read(dir) {
        // An empty log does not count. It was left by a start that found no log.
        Ok(replayed) => replayed.state.cluster().is_some(),
        Err(error) => !error.is_data_loss() && !error.lacks_key(),
    }
}

/// Writes the marker and moves the old contents aside. Returns their new path, if there were any.
pub(super) fn begin(
    dir: &StateDir,
    kept: Option<(ClusterId, NodeId)>,
) -> Result<Option<PathBuf>, NodeError> {
    let marker = kept.map(|(cluster, node)| format!("{cluster} {node}"));
    dir.write_small(MARKER_FILE, marker.unwrap_or_default().as_bytes())?;
    Ok(dir.set_state_aside()?)
}

/// Removes the output of a failed restore, which may have filled the disk. The marker remains for
/// the next attempt, unless the directory was empty before.
pub(super) fn abandon(dir: &StateDir, was_empty: bool) -> Result<(), NodeError> {
    if files::has_raft_state(dir) {
        let partial = dir.retire_raft()?;
        std::fs::remove_dir_all(&partial)
            .map_err(|source| NodeError::File { file: partial.display().to_string(), source })?;
    }

    if was_empty && files::unverified_identity(dir).is_none() {
        files::remove_logs(dir)?;
        finish(dir)?;
    }
    Ok(())
}

/// Removes the marker, so that the directory no longer counts as partly restored.
pub(super) fn finish(dir: &StateDir) -> Result<(), NodeError> {
    Ok(dir.remove_small(MARKER_FILE)?)
}
