//! Restores the cluster state from a backup, and inspects the state of a surviving manager.
//!
//! A restore runs all checks first. It then writes a marker, moves the old files aside, writes a
//! new log with this node as its only manager, and removes the marker. A *drill* restores the
//! objects into a cluster with a new identity. See `design/recovery.md`.

mod directory;
mod identity;
mod kit;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use cluster_state::State;
use disk_storage::StateDir;
use manager::entropy::SystemEntropy;
use manager::force_new_cluster;
use manager::offline::{ReplayedLog, last_entry};
use manager::peer_status;
use manager::seed::Seed;
use pki::files::NodeCredentials;
use seal::{Key, KeyProtection};
use transport::{Credentials, Dialer};
use types::{Availability, NodeId, NodeRole};
use wire::state_backup::Header;

use self::directory::Previous;
pub use self::kit::KitOptions;
use self::kit::Source;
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
    /// Where a kit has found the backup, followed by any warnings. Empty without a kit.
    pub kit_notes: Vec<String>,
}

/// A verified backup of the cluster state.
pub struct StateBackup {
    header: Header,
    state: State,
    /// The snapshot that it was fetched from, if a kit has led to it.
    source: Option<Source>,
}

/// The node that a restore makes the cluster's only manager.
struct FirstManager {
    credentials: NodeCredentials,
    availability: Availability,
    /// The machine's previous node ID, if it keeps that.
    kept_node: Option<NodeId>,
    /// The identity of the separate cluster, in a drill.
    seed: Option<Seed>,
    /// The addresses of the lost cluster's other managers.
    former_managers: BTreeSet<String>,
}

impl FirstManager {
    fn for_drill() -> Result<Self, NodeError> {
        // Drain the node, because the restored tasks would contact production systems.
        let availability = Availability::Drain;
        let new_cluster = bootstrap::generate(availability)?;
        Ok(Self {
            credentials: new_cluster.node,
            availability,
            kept_node: None,
            seed: Some(new_cluster.seed),
            former_managers: BTreeSet::new(),
        })
    }
}

impl StateBackup {
    /// Reads and verifies a backup file, or else the backup that a kit leads to.
    ///
    /// # Errors
    /// If the backup cannot be fetched, is damaged, has an unsupported version, or cannot be
    /// decrypted with `key`.
    pub async fn open(
        path: &Path,
        kit: Option<&KitOptions>,
        key: Option<&Key>,
    ) -> Result<Self, NodeError> {
        match kit {
            Some(options) => Box::pin(kit::fetch(options, key)).await.map_err(NodeError::Kit),
            None => Self::read(path, key),
        }
    }

    fn read(path: &Path, key: Option<&Key>) -> Result<Self, NodeError> {
        let read = File::open(path)
            .map_err(Into::into)
            .and_then(|file| wire::state_backup::read(file, key));
        let file = path.display().to_string();
        let (header, state) = read.map_err(|why| NodeError::Backup { file, why })?;
        Ok(Self { header, state, source: None })
    }

    /// Returns a human-readable summary.
    pub fn describe(&self) -> String {
        let Header { taken_at, version, managers, .. } = &self.header;
        let taken_at = clock_skew::format_time(*taken_at);
        let managers = managers.join(", ");
        let state = describe(&self.state);
        let summary =
            format!("Taken:     {taken_at} by version {version}\n{state}\nManagers:  {managers}");
        [vec![summary], self.kit_notes()].concat().join("\n")
    }

    fn kit_notes(&self) -> Vec<String> {
        self.source.as_ref().map(|source| source.notes.clone()).unwrap_or_default()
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
        let cluster =
            if options.drill { None } else { self.state.cluster().map(|cluster| cluster.id) };
        let previous = Previous::inspect(dir, cluster, config.unlock_key.as_ref(), options.force)?;

        let FirstManager { credentials, availability, kept_node, seed, former_managers } =
            if options.drill {
                FirstManager::for_drill()?
            } else {
                self.choose_first_manager(&previous, config, saved, options).await?
            };
        let state = manager::state_backup::restored_state(
            &self.state,
            seed.as_ref(),
            &credentials,
            availability,
        )
        .map_err(|error| NodeError::Identity(error.to_string()))?;

        // Fetch the images first. The restored cluster backs itself up at once, and that snapshot
        // must not lack them. They only add files, so a failure here still leaves the old state.
        if let Some(source) = &self.source {
            Box::pin(source.fetch_images(&files::image_dir(dir))).await.map_err(NodeError::Kit)?;
        }

        // All checks have passed, so the directory may be changed.
        let replaced = directory::begin(dir, cluster.zip(kept_node))?;
        saved.managers.clear();
        saved.joined_through.clear();
        if let Err(error) = self.write(dir, saved, &credentials, state, &former_managers) {
            directory::abandon(dir, previous.is_empty)?;
            return Err(error);
        }
        directory::finish(dir)?;

        let restored = Restored {
            taken_at: clock_skew::format_time(self.header.taken_at),
            is_drill: options.drill,
            kept_node,
            replaced,
            kit_notes: self.kit_notes(),
        };
        Ok((credentials, restored))
    }

    /// Checks that the backup's cluster is lost, and issues this node's credentials in it.
    async fn choose_first_manager(
        &self,
        previous: &Previous,
        config: &NodeConfig,
        saved: &SavedState,
        options: RestoreOptions,
    ) -> Result<FirstManager, NodeError> {
        let mut former_managers: BTreeSet<_> = self.header.managers.iter().cloned().collect();
        former_managers.extend(saved.peers().map(|peer| peer.addr));
        former_managers.remove(&saved.advertise_addr);
        if !options.allow_second_cluster {
            self.require_lost(&former_managers).await?;
        }

        let remembered = previous.remembered.filter(|id| self.state.nodes().contains(*id));
        let stored_id = previous.node.or(remembered);
        let kept_node = identity::of_machine(&self.state, stored_id, config).await?;
        let node_id = kept_node.unwrap_or_else(|| NodeId::random(&mut SystemEntropy));

        Ok(FirstManager {
            credentials: bootstrap::self_issue(&self.state, node_id).await?,
            availability: config.availability,
            kept_node,
            seed: None,
            former_managers,
        })
    }

    fn write(
        &self,
        dir: &StateDir,
        saved: &SavedState,
        credentials: &NodeCredentials,
        state: State,
        former_managers: &BTreeSet<String>,
    ) -> Result<(), NodeError> {
        saved.store(dir)?;
        if let Some(protection) = state.cluster().and_then(|cluster| KeyProtection::of(cluster)) {
            let adopted = dir.key_store().adopt(&protection);
            adopted.map_err(|error| key_files::failed(dir.key_store(), error))?;
        }

        let id = credentials.identity.node_id;
        let addr = saved.advertise_addr.clone();
        manager::state_backup::write_log(dir, &self.header, state, id, addr)?;
        manager::former_managers::save(&dir.raft(), former_managers)
            .map_err(manager::StartError::from)?;

        files::store(dir, credentials)?;
        Ok(dir.bind_cluster(&credentials.identity.cluster_id.to_string())?)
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

    let last = last_entry(&dir)?;
    let log = ReplayedLog::read(&dir)?;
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
