//! Leaves a cluster. Tasks and networks are removed before the state directory is cleared, so an
//! interrupted leave can be repeated. The node object remains until a manager removes it.

use std::path::Path;
use std::sync::Arc;

use disk_storage::StateDir;
use executor::Executor;
use pki::files::{CHAIN_FILE, KEY_FILE, ROOT_FILE};
use transport::Credentials;
use types::{NodeId, NodeRole, TaskId};

use crate::error::NodeError;
use crate::identity::files::{self, ROOT_KEY_FILE, STAGED_CHAIN_FILE};
use crate::identity::key_files;
use crate::recovery::repair;
use crate::saved_state::SavedState;
use crate::{connect, departure};

/// The result of leaving a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Left {
    /// The cluster that was left.
    pub cluster: String,
    /// Whether there are other managers, which may still list this node.
    pub had_others: bool,
    /// Whether a replicated log was deleted.
    pub had_log: bool,
    /// Tasks that were stopped and removed.
    pub tasks_removed: usize,
    /// Why tasks may still be running, if `force` was given.
    pub tasks_left: Option<String>,
    /// Why other resources, such as networks, could not be removed.
    pub remains: Option<String>,
    /// The copies of replicated volumes, whose files are kept.
    pub copies: Vec<volume_drbd::StoredCopy>,
    /// The engine's volumes with the data of removed volumes, which no daemon will delete now.
    pub spares: Vec<String>,
}

/// Removes a stopped node from its cluster. A manager must be demoted first, unless `force` is set.
/// `executor` is the node's executor, or the reason why it is unavailable.
///
/// # Errors
/// If the node runs or belongs to no cluster. Without `force`, also if it is a manager or the
/// primary of a replicated volume, or if its tasks cannot be stopped.
pub async fn leave(
    state_dir: &Path,
    force: bool,
    executor: Result<Arc<dyn Executor>, String>,
) -> Result<Left, NodeError> {
    files::must_exist(state_dir)?;
    let dir = StateDir::open(state_dir)?;
    let Some(cluster) = repair::find_cluster_id(&dir)? else {
        return Err(NodeError::NotMember { dir: dir.root().display().to_string() });
    };

    // Refuse before anything is changed.
    let identity = files::unverified_identity(&dir);
    let had_log = files::has_raft_state(&dir);
    let is_manager = identity.map_or(had_log, |identity| identity.role == NodeRole::Manager);
    if is_manager && !force {
        return Err(NodeError::LeavesManager { cluster });
    }
    let copies = check_copies(&dir, &cluster, force)?;

    let removal = match (repair::find_node_id(&dir), &executor) {
        (Some(node), Ok(executor)) => remove_tasks(executor, node).await,
        (_, Err(why)) => Err(why.clone()),
        (None, Ok(_)) => Err("the node's certificate cannot be read".to_owned()),
    };
    let (tasks_removed, tasks_left) = match removal {
        Ok(removed) => (removed, None),
        Err(why) if force => (0, Some(why)),
        Err(why) => return Err(NodeError::TasksLeft { cluster, why }),
    };
    let spares = list_spares(executor.as_deref().ok()).await.unwrap_or_default();
    let remains = Box::pin(tear_down(dir.root(), &cluster, executor.ok())).await;

    // Tell the managers while the node still has its certificate.
    let saved = SavedState::load(&dir).unwrap_or_default();
    let others = repair::find_node_id(&dir).map_or_else(Vec::new, |node| saved.others(node));
    if let (Some(credentials), Some(machine)) =
        (load_credentials(&dir), connect::machine(dir.root()))
    {
        departure::announce_leave(credentials, &others, machine).await;
    }

    let proxy_dir = crate::ingress::dir(&dir.worker());
    crate::ingress::floating::remove_all(&proxy_dir);
    ingress_proxy::retire_all(&proxy_dir);
    files::remove_logs(&dir)?;
    remove_cluster_files(&dir, tasks_left.is_none())?;

    Ok(Left {
        cluster,
        had_others: !had_log || !others.is_empty(),
        had_log,
        tasks_removed,
        tasks_left,
        remains,
        copies,
        spares,
    })
}

async fn list_spares(executor: Option<&dyn Executor>) -> Option<Vec<String>> {
    let volumes = executor?.volumes()?.list().await.ok()?;
    let names = volumes.into_iter().map(|volume| volume.name);
    Some(names.filter(|name| types::removal::is_spare(name)).collect())
}

/// Lists the node's copies of replicated volumes. Without `force`, it must not be their primary.
fn check_copies(
    dir: &StateDir,
    cluster: &str,
    force: bool,
) -> Result<Vec<volume_drbd::StoredCopy>, NodeError> {
    let Ok(id) = cluster.parse() else {
        return Ok(Vec::new());
    };
    let copies = volume_drbd::stored_copies(dir.root(), id).map_err(|why| NodeError::File {
        file: dir.root().display().to_string(),
        source: std::io::Error::other(why),
    })?;

    let node = repair::find_node_id(dir);
    let volume = copies
        .iter()
        .filter(|copy| node.is_none() || copy.primary == node)
        .flat_map(|copy| &copy.volumes)
        .next()
        .cloned();
    match volume {
        Some(volume) if !force => {
            Err(NodeError::LeavesPrimary { cluster: cluster.to_owned(), volume })
        }
        _ => Ok(copies),
    }
}

/// Removes the cluster's setup from the machine, and returns why some of it remains. The
/// replication groups come first, because they need the network.
async fn tear_down(
    state_dir: &Path,
    cluster: &str,
    executor: Option<Arc<dyn Executor>>,
) -> Option<String> {
    let replication = match cluster.parse() {
        Ok(id) => volume_drbd::release_copies(state_dir, id, executor.clone()).await,
        Err(_) => Ok(()),
    };
    let rest = match executor {
        Some(executor) => executor.tear_down().await.map_err(|error| error.to_string()),
        None => Ok(()),
    };
    replication.and(rest).err()
}

/// Returns the node's credentials, unless they are lost, locked or expired.
fn load_credentials(dir: &StateDir) -> Option<Arc<Credentials>> {
    let node = files::load(dir).ok()?.check(manager::clock::now()).ok()?;
    Credentials::new(node).ok()
}

/// Stops every task of the node, each with its grace period, and removes it.
async fn remove_tasks(executor: &Arc<dyn Executor>, node: NodeId) -> Result<usize, String> {
    let found = executor.adopt(node).await.map_err(|error| error.to_string())?;
    let count = found.len();

    let mut removals = tokio::task::JoinSet::new();
    for task in found.into_iter().map(|found| found.task_id) {
        let executor = executor.clone();
        removals.spawn(async move { stop_and_remove(executor.as_ref(), task).await });
    }

    while let Some(removal) = removals.join_next().await {
        removal.map_err(|error| error.to_string())??;
    }
    Ok(count)
}

async fn stop_and_remove(executor: &dyn Executor, task: TaskId) -> Result<(), String> {
    executor.stop(task).await.map_err(|error| error.to_string())?;
    executor.remove(task).await.map_err(|error| error.to_string())
}

/// Removes the cluster's files. If tasks could not be stopped, their records are kept so that they
/// can be found later.
fn remove_cluster_files(dir: &StateDir, tasks_ended: bool) -> Result<(), NodeError> {
    let names = [ROOT_FILE, CHAIN_FILE, STAGED_CHAIN_FILE, KEY_FILE, ROOT_KEY_FILE];
    for name in names {
        let path = dir.certificates().join(name);
        if let Err(source) = std::fs::remove_file(&path)
            && source.kind() != std::io::ErrorKind::NotFound
        {
            return Err(NodeError::File { file: path.display().to_string(), source });
        }
    }
    key_files::discard(dir.key_store())?;

    if tasks_ended {
        let path = dir.worker();
        std::fs::remove_dir_all(&path)
            .map_err(|source| NodeError::File { file: path.display().to_string(), source })?;
    }

    dir.remove_small("state.json")?;
    Ok(dir.unbind_cluster()?)
}
