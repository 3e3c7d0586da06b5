//! Restores the cluster state from a backup, and inspects the state of a surviving manager.

mod directory;
mod identity;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use cluster_state::State;
use disk_storage::StateDir;
use manager::entropy::SystemEntropy;
use manager::force_new_cluster;
use manager::offline::{ReplayedLog, last_entry};
use manager::peer_status;
use pki::files::NodeCredentials;
use seal::{Key, KeyProtection};
use transport::{Credentials, Dialer};
use types::{Availability, NodeId, NodeRole};
use wire::state_backup::Header;

use self::directory::Previous;
use crate::config::{NodeConfig, RestoreOptions};
use crate::error::NodeError;
use crate::identity::{bootstrap, clock_skew, files, key_files};
use crate::recovery::locked;
use crate::saved_state::SavedState;

/// The summary of a restore, for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// When the backup was taken.
    pub taken_at: String,
    /// Whether the restore was a drill, which creates a separate cluster.
    pub is_drill: bool,
    /// The machine's previous node ID, if the restore kept it.
    pub kept_node: Option<NodeId>,
    /// Where the previous content of the state directory is now.
    pub replaced: Option<PathBuf>,
}

/// A verified backup of the cluster state.
pub struct StateBackup {
    header: Header,
    state: State,
}

impl StateBackup {
    /// Reads and verifies a backup file.
    ///
    /// # Errors
    /// If the file is damaged, has an unsupported version, or cannot be decrypted with `key`.
    pub fn read(path: &Path, key: Option<&Key>) -> Result<Self, NodeError> {
        let read = File::open(path)
            .map_err(Into::into)
            .and_then(|file| wire::state_backup::read(file, key));
        let file = path.display().to_string();
        let (header, state) = read.map_err(|why| NodeError::Backup { file, why })?;
        Ok(Self { header, state })
    }

    /// Returns a human-readable summary.
    pub fn describe(&self) -> String {
        let Header { taken_at, version, managers, .. } = &self.header;
        let (taken_at, managers) = (clock_skew::format_time(*taken_at), managers.join(", "));
        let state = describe(&self.state);
        format!("Taken:     {taken_at} by version {version}\n{state}\nManagers:  {managers}")
    }

    /// Restores the backup into `dir`, with this node as the only manager. A failed check changes
    /// nothing.
    pub(crate) async fn restore(
        &self,
        dir: &StateDir,
        config: &NodeConfig,
        saved: &mut SavedState,
        options: RestoreOptions,
    ) -> Result<(NodeCredentials, Restored), NodeError> {
        let cluster = self.state.cluster().map(|cluster| cluster.id);
        let cluster = cluster.filter(|_| !options.drill);
        let before = Previous::inspect(dir, cluster, config.unlock_key.as_ref(), options.force)?;
        let mut former = BTreeSet::new();
        let (own, seed, availability, kept) = if options.drill {
            // Drain the node, because the restored tasks would contact production systems.
            let new_cluster = bootstrap::generate(Availability::Drain)?;
            (new_cluster.node, Some(new_cluster.seed), Availability::Drain, None)
        } else {
            former.extend(self.header.managers.iter().cloned());
            former.extend(saved.peers().map(|peer| peer.addr));
            former.remove(&saved.advertise_addr);
            if !options.allow_second_cluster {
                self.require_lost(&former).await?;
            }
            let remembered = before.remembered.filter(|id| self.state.nodes().contains(*id));
            let stated = before.node.or(remembered);
            let kept = identity::of_machine(&self.state, stated, config).await?;
            let id = kept.unwrap_or_else(|| NodeId::random(&mut SystemEntropy));
            let own = bootstrap::self_issue(&self.state, id).await?;
            (own, None, config.availability, kept)
        };
        let state =
            manager::state_backup::restored_state(&self.state, seed.as_ref(), &own, availability);
        let state = state.map_err(|why| NodeError::Identity(why.to_string()))?;
        let replaced = directory::begin(dir, cluster.zip(kept))?;
        (saved.managers, saved.joined_through) = Default::default();
        if let Err(error) = self.write(dir, saved, &own, state, &former) {
            directory::abandon(dir, before.is_empty)?;
            return Err(error);
        }
        directory::finish(dir)?;
        let restored = Restored {
            taken_at: clock_skew::format_time(self.header.taken_at),
            is_drill: options.drill,
            kept_node: kept,
            replaced,
        };
        Ok((own, restored))
    }

    fn write(
        &self,
        dir: &StateDir,
        saved: &SavedState,
        own: &NodeCredentials,
        state: State,
        former: &BTreeSet<String>,
    ) -> Result<(), NodeError> {
        saved.store(dir)?;
        if let Some(protection) = state.cluster().and_then(|c| KeyProtection::of(c)) {
            let adopted = dir.key_store().adopt(&protection);
            adopted.map_err(|e| key_files::failed(dir.key_store(), e))?;
        }
        let (id, addr) = (own.identity.node_id, saved.advertise_addr.clone());
        manager::state_backup::write_log(dir, &self.header, state, id, addr)?;
        manager::former_managers::save(&dir.raft(), former).map_err(manager::StartError::from)?;
        files::store(dir, own)?;
        Ok(dir.bind_cluster(&own.identity.cluster_id.to_string())?)
    }

    /// Checks that the backup's cluster is not still running at `addrs`. The check dials with the
    /// node ID of a former manager, because managers reject unknown nodes.
    async fn require_lost(&self, addrs: &BTreeSet<String>) -> Result<(), NodeError> {
        let mut nodes = self.state.nodes().iter();
        let former = nodes.find(|node| node.role == NodeRole::Manager);
        let Some(former) = former.map(|node| node.id) else {
            return Ok(());
        };
        let dialer =
            Dialer::member(Credentials::new(bootstrap::self_issue(&self.state, former).await?)?);
        match force_new_cluster::objection(&dialer, addrs, former).await {
            None => Ok(()),
            Some(alive) => Err(NodeError::NotLost(alive)),
        }
    }
}

/// Returns a human-readable summary of a stopped manager's state.
///
/// # Errors
/// If the manager is running, cannot be unlocked with `key`, or has no readable log.
pub fn describe_survivor(state_dir: &Path, key: Option<&Key>) -> Result<String, NodeError> {
    files::must_exist(state_dir)?;
    let dir = StateDir::open(state_dir)?;
    locked::unlock(&dir, key)?;
    let (last, log) = (last_entry(&dir)?, ReplayedLog::read(&dir)?);
    let named = |(id, addr): (String, String)| {
        let name = id.parse().map_or(id, |id| peer_status::name(&log.state, id));
        format!("{name} ({addr})").escape_debug().to_string()
    };
    let managers: Vec<_> = log.managers().map(named).collect();
    Ok(format!(
        "Log:       term {}, index {}, last change {}\n{}\nManagers:  {}",
        last.term,
        last.index,
        clock_skew::format_time(log.state.time()),
        describe(&log.state),
        managers.join(", ")
    ))
}

fn describe(state: &State) -> String {
    format!(
        "Cluster:   {}, feature level {}\n\
         Objects:   {} nodes, {} services, {} tasks, {} networks, {} secrets, {} configs",
        state.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default(),
        state.feature_level(),
        state.nodes().len(),
        state.services().len(),
        state.tasks().len(),
        state.networks().len(),
        state.secrets().len(),
        state.configs().len(),
    )
}
