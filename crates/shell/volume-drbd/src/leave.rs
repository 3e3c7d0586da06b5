//! What happens to the copies of a node that leaves its cluster. Their files are never deleted.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use executor::Executor;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use types::id::ReplicationGroupId;
use types::replication::{GroupSpec, LinkState, Order};
use types::{ClusterId, NodeId, SecretBytes};
use volume_replication_lifecycle::{Control, Work};

use crate::backing::DATA_FILE;
use crate::damage::Damage;
use crate::files::{self, Result};
use crate::host::{Facts, Host, Job, Step};
use crate::layout::Layout;
use crate::machine::{Machine, remove_run_dir};
use crate::record::Stored;
use crate::volumes::Imports;

/// How long the release of one copy may take.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a step may fail, for example while killed processes are still ending.
const FAILURES_MAX: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A copy on this machine's disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredCopy {
    /// The image of the ext4 file system.
    pub file: PathBuf,
    /// The names of its volumes, if its record can be read.
    pub volumes: Vec<String>,
    /// The primary, as far as this node knows.
    pub primary: Option<NodeId>,
}

/// Lists the copies that a node has for a cluster.
///
/// # Errors
/// If their directory cannot be read.
pub fn stored_copies(state_dir: &Path, cluster: ClusterId) -> Result<Vec<StoredCopy>> {
    let layout = Layout::new(state_dir, cluster);
    let mut copies = Vec::new();
    for dir in layout.replication_groups()?.into_iter().map(|id| layout.copy(id).storage) {
        let spec = Stored::load(&dir, cluster).ok().flatten().map(|stored| stored.spec);
        let volumes = spec.iter().flat_map(|spec| spec.volumes.keys().cloned());
        if files::exists(&dir.join(DATA_FILE))? {
            copies.push(StoredCopy {
                file: dir.join(DATA_FILE),
                volumes: volumes.collect(),
                primary: spec.as_ref().map(|spec| spec.primary),
            });
        }
    }
    Ok(copies)
}

/// Removes the devices, mounts and guards of a stopped node.
///
/// # Errors
/// If something remains. Everything else is still removed.
pub async fn release_copies(
    state_dir: &Path,
    cluster: ClusterId,
    executor: Option<Arc<dyn Executor>>,
) -> Result<()> {
    let layout = Layout::new(state_dir, cluster);
    let mut result = Ok(());
    for id in layout.replication_groups()? {
        let machine = Machine {
            cluster,
            dirs: layout.copy(id),
            executor: executor.clone(),
            link: None,
            imports: Imports::default(),
            damage: Damage::default(),
        };
        let release = async {
            if let Some(stored) = Stored::load(&machine.dirs.storage, cluster)? {
                release(&machine, machine.dirs.id, stored.spec).await?;
            }
            remove_run_dir(&machine.dirs)
        };

        let released = timeout(RELEASE_TIMEOUT, Box::pin(release)).await;
        let slow = |_| Err(format!("the device of replication group {id} does not stop"));
        result = result.and(released.unwrap_or_else(slow));
    }
    result
}

pub(crate) async fn release(
    host: &dyn Host,
    id: ReplicationGroupId,
    spec: GroupSpec,
) -> Result<()> {
    let order = Order {
        id,
        spec,
        secret: SecretBytes::default(),
        is_obsolete: false,
        known_sequence: 0,
        must_invalidate: false,
    };
    host.revoke_permits().await?;

    let mut failures = 0;
    let mut are_users_killed = false;
    while let Some(action) = next(&host.observe(&order.spec).await?, are_users_killed) {
        let result = match action {
            Action::Control(step) => {
                let result = host.control(step, &order).await;
                are_users_killed |= step == Control::KillUsers && result.is_ok();
                result
            }
            Action::Work(work) => {
                let job = Job {
                    step: Step::Work(work),
                    spec: order.spec.clone(),
                    has_copy: true,
                    device_size: 0,
                    cancel: CancellationToken::new(),
                };
                host.work(&job).await
            }
        };

        if result.is_err() {
            failures += 1;
            if failures == FAILURES_MAX {
                return result;
            }
            sleep(RETRY_DELAY).await;
        }
    }
    Ok(())
}

enum Action {
    Control(Control),
    Work(Work),
}

/// Returns the next step of the release, or `None` when it is complete. A primary steps down while
/// it is connected, so that its standby stays current.
fn next(facts: &Facts, are_users_killed: bool) -> Option<Action> {
    let Some(device) = facts.status.map(|status| status.device) else {
        let guarded = facts.volumes.keys().next();
        return guarded.map(|name| Action::Work(Work::Unguard(name.clone())));
    };

    let has_link = device.link != LinkState::StandAlone;
    if !device.is_primary {
        return Some(Action::Control(if has_link { Control::Disconnect } else { Control::Down }));
    }

    Some(if !are_users_killed {
        Action::Control(Control::KillUsers)
    } else if device.is_frozen && has_link {
        Action::Control(Control::Disconnect)
    } else if device.is_frozen {
        Action::Control(Control::Unfreeze)
    } else if facts.is_mounted {
        Action::Work(Work::Unmount)
    } else {
        Action::Control(Control::Demote)
    })
}
