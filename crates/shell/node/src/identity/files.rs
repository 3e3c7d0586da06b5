//! The node's identity on disk: certificates, key, and the seed of a cluster that is being founded.

use std::fs;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use manager::offline::MEMBER_FILE;
use pki::files::{
    CERTIFICATE_MODE, CHAIN_FILE, CredentialsError, KEY_FILE, NodeCredentials, ROOT_FILE,
};
use pki::{ChainError, Identity, NodeChain, PrivateKeyPem};
use storage::StateDir;
use types::Timestamp;

use crate::error::NodeError;
use crate::identity::key_files;

/// Key of the root certificate, kept only until the cluster's tables hold it.
pub(crate) const ROOT_KEY_FILE: &str = "swarm-root-ca.key";

/// A new chain until its key is in place.
pub(crate) const STAGED_CHAIN_FILE: &str = "swarm-node.crt.next";

/// A state directory to go on with must be there: a mistyped one is not made.
///
/// # Errors
/// If it is not.
pub(crate) fn must_exist(state_dir: &Path) -> Result<(), NodeError> {
    match state_dir.exists() {
        true => Ok(()),
        false => Err(NodeError::NotMember {
            dir: state_dir.display().to_string(),
        }),
    }
}

/// Reads a file that must be there.
///
/// # Errors
/// If it is missing or cannot be read.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, NodeError> {
    let file = path.display().to_string();
    match fs::read(path) {
        Ok(bytes) => Ok(bytes),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Err(NodeError::MissingFile { file }),
        Err(source) => Err(NodeError::File { file, source }),
    }
}

/// Writes a file so that it is there whole or not at all, with its mode from the start.
///
/// # Errors
/// If the file system refuses.
pub(crate) fn write(path: &Path, mode: u32, content: &[u8]) -> Result<(), NodeError> {
    let failed = |source| NodeError::File {
        file: path.display().to_string(),
        source,
    };
    // A name of its own for each file: what is left of one must not lend its mode to another.
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = PathBuf::from(temporary);
    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(mode);
    let mut file = options.open(&temporary).map_err(failed)?;
    std::io::Write::write_all(&mut file, content).map_err(failed)?;
    file.sync_all().map_err(failed)?;
    rename(&temporary, path)
}

/// Puts a file in the place of another, durably.
fn rename(from: &Path, to: &Path) -> Result<(), NodeError> {
    let dir = to.parent().unwrap_or(Path::new("."));
    let renamed = fs::rename(from, to).and_then(|()| storage::sync_dir(dir));
    renamed.map_err(|source| NodeError::File {
        file: to.display().to_string(),
        source,
    })
}

/// Stores roots, chain and key. Two files cannot be replaced at once, so the new chain waits beside
/// the old one until its key is there: whenever this is cut short, the key has its chain. What is
/// there already is not written again.
///
/// # Errors
/// If the file system refuses.
pub(crate) fn store(dir: &StateDir, node: &NodeCredentials) -> Result<(), NodeError> {
    settle(dir)?;
    if read_with(dir, CHAIN_FILE).is_ok_and(|files| files.hold(node)) {
        return Ok(());
    }
    let at = |name: &str| dir.certificates().join(name);
    let chain = node.chain.pem().as_bytes();
    write(&at(ROOT_FILE), CERTIFICATE_MODE, node.roots.pem())?;
    write(&at(STAGED_CHAIN_FILE), CERTIFICATE_MODE, chain)?;
    key_files::write(dir.vault(), KEY_FILE, node.key.expose().as_bytes())?;
    rename(&at(STAGED_CHAIN_FILE), &at(CHAIN_FILE))
}

/// Ends a [`store`] that was cut short after the key was replaced.
fn settle(dir: &StateDir) -> Result<(), NodeError> {
    let staged = dir.certificates().join(STAGED_CHAIN_FILE);
    match read_with(dir, STAGED_CHAIN_FILE) {
        Ok(files) if files.is_pair() => rename(&staged, &dir.certificates().join(CHAIN_FILE)),
        Ok(_) | Err(NodeError::MissingFile { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether anything of a raft member is in the directory.
pub(crate) fn has_raft_state(dir: &StateDir) -> bool {
    let has_snapshots = fs::read_dir(dir.snapshots()).is_ok_and(|mut all| all.next().is_some());
    has_snapshots || dir.raft_log().exists() || dir.raft().join(MEMBER_FILE).exists()
}

/// Removes every log of a node whose manager has stopped for good: the one that it used, and with
/// [`remove_retired_logs`] those that were set aside, and then their keys.
///
/// # Errors
/// If the file system refuses.
pub(crate) fn remove_logs(dir: &StateDir) -> Result<(), NodeError> {
    if has_raft_state(dir) {
        dir.retire_raft()?;
    }
    remove_retired_logs(dir)?;
    let images = image_dir(dir);
    if images.exists() {
        let file = images.display().to_string();
        fs::remove_dir_all(images).map_err(|source| NodeError::File { file, source })?;
    }
    key_files::release(dir.vault())?;
    Ok(dir.reset_format()?)
}

/// Where a manager keeps the blobs of stored images. A restore on the same machine leaves it there.
pub(crate) fn image_dir(dir: &StateDir) -> std::path::PathBuf {
    dir.root().join("images")
}

/// Removes logs that were set aside. A worker must not keep what managers know: they hold the
/// root's key and every secret. The other managers have all of it.
///
/// # Errors
/// If the file system refuses.
pub(crate) fn remove_retired_logs(dir: &StateDir) -> Result<(), NodeError> {
    let failed = |path: &Path, source| NodeError::File {
        file: path.display().to_string(),
        source,
    };
    let root = dir.root();
    for path in storage::retired_logs(root).map_err(|e| failed(root, e))? {
        fs::remove_dir_all(&path).map_err(|e| failed(&path, e))?;
    }
    Ok(())
}

/// What the certificate files hold, unchecked.
pub(crate) struct StoredFiles {
    /// Roots, PEM.
    pub roots: Vec<u8>,
    /// Chain, PEM.
    pub chain: String,
    /// Key.
    pub key: PrivateKeyPem,
}

/// Reads the certificate files.
///
/// # Errors
/// If one is missing or cannot be read.
pub(crate) fn load(dir: &StateDir) -> Result<StoredFiles, NodeError> {
    settle(dir)?;
    read_with(dir, CHAIN_FILE)
}

/// Who the stored chain says this node is, whatever became of the other files.
pub(crate) fn claimed(dir: &StateDir) -> Option<Identity> {
    [CHAIN_FILE, STAGED_CHAIN_FILE]
        .into_iter()
        .find_map(|name| {
            let chain = fs::read_to_string(dir.certificates().join(name)).ok()?;
            NodeChain::parse(&chain).ok()?.claimed_identity().ok()
        })
}

fn read_with(dir: &StateDir, chain: &str) -> Result<StoredFiles, NodeError> {
    let at = |name: &str| dir.certificates().join(name);
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Ok(StoredFiles {
        roots: read(&at(ROOT_FILE))?,
        chain: text(read(&at(chain))?),
        key: PrivateKeyPem::new(text(key_files::read(dir.vault(), KEY_FILE)?)),
    })
}

impl StoredFiles {
    /// Checks that the files fit each other and the present.
    ///
    /// # Errors
    /// If they do not; an expired certificate among them.
    pub(crate) fn check(self, now: Timestamp) -> Result<NodeCredentials, NodeError> {
        let claimed = self.claimed();
        let checked = NodeCredentials::check(&self.roots, &self.chain, self.key, now);
        checked.map_err(|error| match (error, claimed) {
            (CredentialsError::Refused(ChainError::Clock(_)), Some(claimed)) => {
                out_of_time(&claimed, now)
            }
            (error, _) => NodeError::Credentials(error),
        })
    }

    /// The same for a certificate that may have expired: the moment of its own end stands in for
    /// the present.
    ///
    /// # Errors
    /// If the files do not fit each other.
    pub(crate) fn check_but_clock(self) -> Result<NodeCredentials, NodeError> {
        let end = self.claimed().map(|identity| identity.not_after);
        let now = manager::clock::now();
        self.check(end.map_or(now, |end| end.min(now)))
    }

    /// Whether key and chain belong together, now or at another time.
    fn is_pair(&self) -> bool {
        let Some(claimed) = self.claimed() else {
            return false;
        };
        let now = manager::clock::now();
        let valid = now.min(claimed.not_after).max(claimed.not_before);
        NodeCredentials::check(&self.roots, &self.chain, self.key.clone(), valid).is_ok()
    }

    /// Whether they are those of these credentials.
    fn hold(&self, node: &NodeCredentials) -> bool {
        self.roots == node.roots.pem()
            && self.chain == node.chain.pem()
            && self.key.expose() == node.key.expose()
    }

    /// Who the chain says this node is, without checking it.
    pub(crate) fn claimed(&self) -> Option<Identity> {
        NodeChain::parse(&self.chain).ok()?.claimed_identity().ok()
    }
}

/// A certificate whose time this is not, with both times.
fn out_of_time(claimed: &Identity, now: Timestamp) -> NodeError {
    let shown = crate::identity::skew::shown;
    match now < claimed.not_before {
        true => NodeError::NotYetValid {
            begin: shown(claimed.not_before),
            now: shown(now),
        },
        false => NodeError::Expired {
            end: shown(claimed.not_after),
            now: shown(now),
        },
    }
}

#[cfg(test)]
mod tests {
    use manager::entropy::SystemEntropy;
    use pki::{RootCa, Serial};
    use types::{ClusterId, NodeId};

    use super::*;

    /// A node's certificates, one after the other, and its state directory with the first.
    fn renewals() -> (tempfile::TempDir, StateDir, [NodeCredentials; 3]) {
        let now = manager::clock::now();
        let root = RootCa::generate(now, Serial::draw(&mut SystemEntropy)).unwrap();
        let (cluster, node) = (ClusterId::MIN, NodeId::MIN);
        let renewals = std::array::from_fn(|_| {
            let (chain, key) = crate::identity::found::certificate(&root, cluster, node).unwrap();
            NodeCredentials::check(root.certificate_pem(), &chain, key, now).unwrap()
        });
        let temporary = tempfile::tempdir().unwrap();
        let dir = StateDir::open(&temporary.path().join("state")).unwrap();
        store(&dir, &renewals[0]).unwrap();
        (temporary, dir, renewals)
    }

    fn loaded(dir: &StateDir) -> String {
        let checked = load(dir).unwrap().check(manager::clock::now());
        checked.unwrap().chain.pem().to_owned()
    }

    #[test]
    fn a_renewal_that_is_cut_short_leaves_a_key_with_its_chain() {
        let (_temporary, dir, [first, second, third]) = renewals();
        let at = |name: &str| dir.certificates().join(name);
        // The key cannot be written: cut before it.
        let obstacle = at("swarm-node.key.new");
        fs::create_dir(&obstacle).unwrap();
        store(&dir, &second).unwrap_err();
        assert!(at(STAGED_CHAIN_FILE).exists());
        assert_eq!(loaded(&dir), first.chain.pem());
        // Cut after it.
        fs::write(at(KEY_FILE), second.key.expose()).unwrap();
        let staged = fs::read(at(STAGED_CHAIN_FILE)).unwrap();
        assert_eq!(loaded(&dir), second.chain.pem());
        // The next renewal is cut short while the one before still is.
        fs::write(at(CHAIN_FILE), first.chain.pem()).unwrap();
        fs::write(at(STAGED_CHAIN_FILE), staged).unwrap();
        store(&dir, &third).unwrap_err();
        assert_eq!(loaded(&dir), second.chain.pem());
        fs::remove_dir(&obstacle).unwrap();
        store(&dir, &third).unwrap();
        assert_eq!(loaded(&dir), third.chain.pem());
        assert!(!at(STAGED_CHAIN_FILE).exists());
    }

    #[test]
    fn a_first_chain_that_is_only_staged_is_found() {
        let (_temporary, dir, [first, ..]) = renewals();
        let at = |name: &str| dir.certificates().join(name);
        fs::rename(at(CHAIN_FILE), at(STAGED_CHAIN_FILE)).unwrap();
        assert_eq!(loaded(&dir), first.chain.pem());
    }
}
