//! Reads and writes `contexts.json`, which stores contexts and the SSH logins of nodes.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use atomic_write_file::AtomicWriteFile;
use atomic_write_file::unix::OpenOptionsExt as _;
use docker_cli::parse::input::read_text;
use manager_client::error::{CliError, Result};
use serde::{Deserialize, Serialize};

use crate::failed;
use crate::login::Login;

const FILE: &str = "contexts.json";

/// How long commands go straight to the manager that answered after a failover. Each attempt to
/// reach a machine without power takes several seconds.
const FAILOVER_SECS: u64 = 5 * 60;

/// The contents of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Config {
    /// The name of the current context.
    pub current: Option<String>,
    /// Whether the user selected it, so that it takes precedence over a local daemon.
    pub selected: bool,
    pub contexts: BTreeMap<String, Context>,
    /// By node ID.
    pub machines: BTreeMap<String, Access>,
    /// By the URL of the manager that was unreachable.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failovers: BTreeMap<String, Failover>,
}

/// The manager that answered in place of a context's own.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Failover {
    pub url: String,
    /// Seconds since the Unix epoch.
    pub at: u64,
}

/// The manager through which a cluster is reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Context {
    /// As for `--host`.
    pub host: String,
    #[serde(default)]
    pub sudo: bool,
}

/// How to become root on a node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Access {
    pub login: Login,
    #[serde(default)]
    pub sudo: bool,
    /// The ID of the cluster, if the node was a manager when its login was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manager_of: Option<String>,
}

impl Access {
    /// The context for the manager on this node.
    pub(crate) fn context(&self) -> Context {
        Context { host: self.login.url(), sudo: self.sudo }
    }
}

pub(crate) fn dir() -> Option<PathBuf> {
    let var = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let below = |name, path| var(name).map(|dir| PathBuf::from(dir).join(path));
    let own = var("SWARMCTL_CONFIG").map(PathBuf::from);
    own.or_else(|| below("XDG_CONFIG_HOME", "swarmctl"))
        .or_else(|| below("HOME", ".config/swarmctl"))
}

impl Config {
    /// Reads the user's file. A user without one has no contexts.
    pub(crate) fn load() -> Result<Self> {
        dir().map_or_else(|| Ok(Self::default()), |dir| Self::load_from(&dir))
    }

    /// Records the login of a node. Older records with the same login are stale, so they stop being
    /// used as fallback managers.
    pub(crate) fn record(&mut self, node_id: &str, access: Access) {
        let earlier = self.machines.values_mut();
        for other in earlier.filter(|other| other.login == access.login) {
            other.manager_of = None;
        }
        self.machines.insert(node_id.to_owned(), access);
    }

    /// Returns the other recorded managers in the same cluster as the manager at `url`.
    pub(crate) fn peer_managers(&self, url: &str) -> Vec<&Access> {
        let managers = self.machines.values().filter(|m| m.manager_of.is_some());
        let (own, mut others): (Vec<_>, Vec<_>) = managers.partition(|m| m.login.url() == url);
        others.retain(|other| own.iter().any(|own| own.manager_of == other.manager_of));
        others
    }

    /// Returns the manager that has recently answered in place of the one at `url`.
    pub(crate) fn recent_fallback(&self, url: &str, now: u64) -> Option<&Access> {
        let failover = self.failovers.get(url)?;
        let is_recent = now.checked_sub(failover.at)? < FAILOVER_SECS;
        let mut peers = self.peer_managers(url).into_iter();
        peers.find(|peer| is_recent && peer.login.url() == failover.url)
    }

    fn load_from(dir: &Path) -> Result<Self> {
        let path = dir.join(FILE);
        // Treat an inaccessible directory like a missing file. After a change of the user ID,
        // `HOME` may still name the previous user's directory.
        if !path.exists() {
            return Ok(Self::default());
        }
        let read = || -> io::Result<Self> {
            match read_text(&path)?.trim() {
                "" => Ok(Self::default()),
                text => Ok(serde_json::from_str(text)?),
            }
        };
        read().map_err(|error| {
            let cause = format!("cannot read {}: {error}", path.display());
            failed(cause, "correct or delete the file")
        })
    }

    /// Updates `contexts.json` under a lock, because other commands may update it concurrently.
    pub(crate) fn update(change: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let unknown = || failed("cannot save contexts", "set HOME or SWARMCTL_CONFIG");
        Self::update_in(&dir().ok_or_else(unknown)?, change)
    }

    fn update_in(dir: &Path, change: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let cannot = |error: io::Error| -> CliError {
            let cause = format!("cannot write to {}: {error}", dir.display());
            let hint = match error.kind() {
                ErrorKind::StorageFull => "free up space on that disk",
                _ => "set SWARMCTL_CONFIG to a directory that you can write to",
            };
            failed(cause, hint)
        };
        std::fs::create_dir_all(dir).map_err(cannot)?;
        let lock = std::fs::File::create(dir.join("lock")).map_err(cannot)?;
        lock.lock().map_err(cannot)?;
        let mut config = Self::load_from(dir)?;
        change(&mut config)?;
        write_json(&dir.join(FILE), &config).map_err(cannot)
    }
}

/// Replaces a file durably. Only its owner may read it.
pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let mut file = AtomicWriteFile::options().preserve_mode(false).mode(0o600).open(path)?;
    writeln!(file, "{}", serde_json::to_string_pretty(value)?)?;
    file.commit()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_updates_are_not_lost() {
        let dir = tempfile::tempdir().unwrap();
        let add = |name: usize| {
            Config::update_in(dir.path(), |config| {
                let (host, sudo) = ("ssh://m1".into(), false);
                config.contexts.insert(name.to_string(), Context { host, sudo });
                Ok(())
            })
        };
        std::thread::scope(|scope| {
            for name in 0..8 {
                scope.spawn(move || add(name).unwrap());
            }
        });
        assert_eq!(Config::load_from(dir.path()).unwrap().contexts.len(), 8);
    }

    #[test]
    fn a_failover_is_remembered_for_five_minutes() {
        let mut config = Config::default();
        for host in ["m1", "m2", "m3"] {
            let access = Access {
                login: host.parse().unwrap(),
                sudo: false,
                manager_of: Some("cluster".to_owned()),
            };
            config.record(host, access);
        }
        let [own, url] = ["m1", "m3"].map(|id| config.machines[id].login.url());
        let failover = Failover { url: url.clone(), at: 1000 };
        config.failovers.insert(own.clone(), failover);
        let at = |now| Some(config.recent_fallback(&own, now)?.login.url());
        let expected = [None, Some(url.clone()), Some(url), None];
        assert_eq!([999, 1000, 1299, 1300].map(at), expected);
    }

    #[test]
    fn falls_back_only_to_managers_of_the_same_cluster() {
        let mut config = Config::default();
        let mut record = |id: &str, login: &str, cluster: Option<&str>| {
            let access = Access {
                login: login.parse().unwrap(),
                sudo: false,
                manager_of: cluster.map(str::to_owned),
            };
            config.record(id, access);
        };
        record("1", "m1", Some("old"));
        record("2", "m2", Some("old"));
        record("3", "m1", Some("new"));
        record("4", "m3", Some("new"));
        record("5", "w1", None);
        record("6", "w2", None);
        let peers = |url| -> Vec<_> {
            let peers = config.peer_managers(url).into_iter();
            peers.map(|access| access.login.url()).collect()
        };
        assert_eq!(peers("ssh://m1"), ["ssh://m3"]);
        for alone in ["ssh://m2", "ssh://w1", "ssh://unknown"] {
            assert!(peers(alone).is_empty(), "{alone}");
        }
    }

    #[test]
    fn reads_an_edited_file_and_never_overwrites_a_corrupt_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        std::fs::write(&path, "\u{feff}{\"current\": \"a\"}\r\n").unwrap();
        let config = Config::load_from(dir.path()).unwrap();
        assert_eq!(config.current.as_deref(), Some("a"));
        for damaged in ["{", r#"{"machines": {"n1": {"login": "-v"}}}"#] {
            std::fs::write(&path, damaged).unwrap();
            let error = Config::update_in(dir.path(), |_| Ok(())).unwrap_err();
            assert!(error.to_string().contains(FILE), "{error}");
            assert_eq!(std::fs::read_to_string(&path).unwrap(), damaged);
        }
    }
}
