//! The records of created machines, one file for each.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use docker_cli::parse::input::read_text;
use manager_client::error::{CliError, Result};
use serde::{Deserialize, Serialize};

use crate::config;
use crate::context::Selection;
use crate::login::Login;
use crate::{cluster, failed};

/// A machine that a driver was asked to create.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    pub name: String,
    /// The driver's name, or its absolute path.
    pub driver: String,
    pub options: BTreeMap<String, String>,
    pub tag: String,
    /// The provider's ID, once the driver has reported it.
    pub id: Option<String>,
    pub login: Option<Login>,
    pub node_id: Option<String>,
    pub contents: Contents,
    /// Whether `machine stop` has drained the node, so that `machine start` activates it.
    pub is_drained_by_stop: bool,
}

/// What is known about the data on a machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Contents {
    /// The machine has never been set up.
    #[default]
    New,
    /// It may have run tasks.
    Used,
    /// It was removed with `--abandon-volumes`.
    Abandoned,
    /// `machine rm --destroy` has found no data that exists only there.
    Disposable,
}

fn dir() -> Option<PathBuf> {
    Some(config::dir()?.join("machines"))
}

/// Returns the path of one of a machine's files, and creates its directory.
fn path_of(name: &str, extension: &str) -> io::Result<PathBuf> {
    let dir = dir().ok_or_else(|| io::Error::other("HOME is not set"))?;
    fs::create_dir_all(&dir)?;
    Ok(dir.join(format!("{name}.{extension}")))
}

fn cannot_write(error: io::Error) -> CliError {
    let hint = "set SWARMCTL_CONFIG to a directory that you can write to";
    failed(format!("cannot record the machine: {error}"), hint)
}

/// Reads all records, ordered by name.
pub(crate) fn load() -> Result<Vec<Record>> {
    let entries = dir().and_then(|dir| fs::read_dir(dir).ok()).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    paths.sort();
    paths.iter().map(|path| read(path)).collect()
}

fn read(path: &Path) -> Result<Record> {
    let parsed = read_text(path).and_then(|text| Ok(serde_json::from_str(&text)?));
    parsed.map_err(|error| {
        let hint = "correct the file; if you delete it, the machine remains at its provider";
        failed(format!("cannot read {}: {error}", path.display()), hint)
    })
}

/// Keeps other commands from creating or destroying a machine until the file is dropped.
pub(crate) fn lock(name: &str) -> Result<File> {
    let file = path_of(name, "lock").and_then(File::create).map_err(cannot_write)?;
    file.try_lock().map_err(|_| {
        failed(format!("another command is changing machine {name}"), "wait until it has ended")
    })?;
    Ok(file)
}

/// Returns the record of a node's machine, if it was created here.
pub(crate) fn of_node(node_id: &str) -> Result<Option<Record>> {
    Ok(load()?.into_iter().find(|record| record.is_node(node_id)))
}

/// Records that the machine with this login is a node, if it was created here.
pub(crate) fn record_node(login: &Login, node_id: &str) -> Result<()> {
    for record in load()?.into_iter().filter(|record| record.login.as_ref() == Some(login)) {
        Record { node_id: Some(node_id.to_owned()), contents: Contents::Used, ..record }.save()?;
    }
    Ok(())
}

/// Finds created machines by their own names, or by those of their nodes.
pub(crate) async fn named(selection: &Selection, names: &[String]) -> Result<Vec<Record>> {
    let all = load()?;
    let mut records: Vec<Record> = Vec::new();
    for name in names {
        let mut found = all.iter().find(|record| record.name == *name).cloned();
        if found.is_none() && selection.has_cluster()? {
            let client = selection.connect().await?;
            found = of_node(&cluster::find(&client, name).await?.id)?;
        }

        let record = found.ok_or_else(|| {
            let cause = format!("machine {name} was not created by this user's swarmctl");
            failed(cause, "start, stop or delete it at its provider")
        })?;
        if records.iter().all(|other| other.name != record.name) {
            records.push(record);
        }
    }
    Ok(records)
}

impl Record {
    /// Returns whether this is a node's machine.
    pub(crate) fn is_node(&self, node_id: &str) -> bool {
        self.node_id.as_deref() == Some(node_id)
    }

    /// Writes the record durably.
    pub(crate) fn save(&self) -> Result<()> {
        let path = path_of(&self.name, "json").map_err(cannot_write)?;
        config::write_json(&path, self).map_err(cannot_write)
    }

    /// Deletes the record.
    pub(crate) fn forget(&self) -> Result<()> {
        path_of(&self.name, "json").and_then(fs::remove_file).map_err(cannot_write)
    }

    /// Reports progress. A closed output must not stop the work halfway.
    pub(crate) fn report(&self, text: &str) {
        let _unread = manager_client::out::print(&format!("{}: {text}", self.name));
    }
}
