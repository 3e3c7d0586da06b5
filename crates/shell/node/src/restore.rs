//! A cluster comes back: from a backup, or from what a surviving manager holds.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

use manager::entropy::SystemEntropy;
use manager::force::{self, Alive};
use manager::offline::{Replayed, last_entry};
use manager::survey;
use pki::files::NodeCredentials;
use seal::{Key, Protection};
use storage::StateDir;
use store::State;
use transport::{Credentials, Dialer};
use types::{Availability, NodeId, NodeRole};
use wire::backup::Header;

use crate::config::{Memory, NodeConfig};
use crate::error::NodeError;
use crate::{files, found, key_files, locked, skew};

/// A backup file, read and checked.
pub struct Backup {
    header: Header,
    tables: State,
}

impl Backup {
    /// Reads one.
    ///
    /// # Errors
    /// Unless it is whole, of a version that this one knows, and in clear or sealed with `key`.
    pub fn read(path: &Path, key: Option<&Key>) -> Result<Self, NodeError> {
        let read = File::open(path)
            .map_err(Into::into)
            .and_then(|file| wire::backup::read(file, key));
        let file = path.display().to_string();
        let (header, tables) = read.map_err(|why| NodeError::Backup { file, why })?;
        Ok(Self { header, tables })
    }

    /// What is in it, in lines for a person.
    pub fn describe(&self) -> String {
        let Header {
            taken_at,
            version,
            managers,
            ..
        } = &self.header;
        let (taken_at, managers) = (skew::shown(*taken_at), managers.join(", "));
        let tables = describe(&self.tables);
        format!("Taken:     {taken_at} by version {version}\n{tables}\nManagers:  {managers}")
    }

    /// Makes an empty directory that of a new node, the only manager of these tables.
    pub(crate) async fn restore(
        &self,
        dir: &StateDir,
        config: &NodeConfig,
        memory: &Memory,
        drill: bool,
    ) -> Result<NodeCredentials, NodeError> {
        let (own, seed, availability) = if drill {
            // Tasks of production would call what production calls.
            let founded = found::generate(Availability::Drain)?;
            (founded.node, Some(founded.seed), Availability::Drain)
        } else {
            if let Some(alive) = self.objection(&memory.advertise_addr).await? {
                return Err(NodeError::NotLost(alive));
            }
            let own = found::recertify(&self.tables, NodeId::random(&mut SystemEntropy)).await?;
            (own, None, config.availability)
        };
        let tables = manager::backup::adopted(&self.tables, seed.as_ref(), &own, availability);
        let tables = tables.map_err(|why| NodeError::Identity(why.to_string()))?;
        memory.store(dir)?;
        if let Some(protection) = tables.cluster().and_then(|c| Protection::of(c)) {
            let adopted = dir.vault().adopt(&protection);
            adopted.map_err(|e| key_files::failed(dir.vault(), e))?;
        }
        // The log next: all else can be rebuilt from it.
        let (id, addr) = (own.identity.node_id, memory.advertise_addr.clone());
        if let Err(error) = manager::backup::write_log(dir, &self.header, tables, id, addr) {
            files::remove_logs(dir)?;
            return Err(error.into());
        }
        files::store(dir, &own)?;
        dir.bind_cluster(&own.identity.cluster_id.to_string())?;
        Ok(own)
    }

    /// Asks the managers of the backup, in the name of one of them: they answer no other node.
    async fn objection(&self, own_addr: &str) -> Result<Option<Alive>, NodeError> {
        let former = self
            .tables
            .nodes()
            .iter()
            .find(|node| node.role == NodeRole::Manager);
        let Some(former) = former.map(|node| node.id) else {
            return Ok(None);
        };
        let dialer = Dialer::member(Credentials::new(
            found::recertify(&self.tables, former).await?,
        )?);
        let mut addrs: BTreeSet<_> = self.header.managers.iter().cloned().collect();
        addrs.remove(own_addr);
        Ok(force::objection(&dialer, &addrs, former).await)
    }
}

/// What the state directory of a stopped manager holds, in lines for a person.
///
/// # Errors
/// If the manager runs, is locked with another key than `key`, or has no log that can be read.
pub fn describe_survivor(state_dir: &Path, key: Option<&Key>) -> Result<String, NodeError> {
    files::must_exist(state_dir)?;
    let dir = StateDir::open(state_dir)?;
    locked::unlock(&dir, key)?;
    let (last, log) = (last_entry(&dir)?, Replayed::read(&dir)?);
    let named = |(id, addr): (String, String)| {
        let name = id.parse().map_or(id, |id| survey::name(&log.tables, id));
        format!("{name} ({addr})").escape_debug().to_string()
    };
    let managers: Vec<_> = log.managers().map(named).collect();
    Ok(format!(
        "Log:       term {}, index {}, last change {}\n{}\nManagers:  {}",
        last.term,
        last.index,
        skew::shown(log.tables.time()),
        describe(&log.tables),
        managers.join(", ")
    ))
}

fn describe(tables: &State) -> String {
    format!(
        "Cluster:   {}, feature level {}\n\
         Objects:   {} nodes, {} services, {} tasks, {} networks, {} secrets, {} configs",
        tables
            .cluster()
            .map(|cluster| cluster.id.to_string())
            .unwrap_or_default(),
        tables.feature_level(),
        tables.nodes().len(),
        tables.services().len(),
        tables.tasks().len(),
        tables.networks().len(),
        tables.secrets().len(),
        tables.configs().len(),
    )
}
