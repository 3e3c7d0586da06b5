//! The node's identity on disk: its certificates, its key and, during `init`, the root key.

use std::fs;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use disk_storage::StateDir;
use manager::offline::MEMBER_FILE;
use pki::files::{
    CERTIFICATE_MODE, CHAIN_FILE, CredentialsError, KEY_FILE, NodeCredentials, ROOT_FILE,
};
use pki::{ChainError, Identity, NodeChain, PrivateKeyPem};
use types::Timestamp;

use crate::error::NodeError;
use crate::identity::key_files;

/// The root key, which is kept only until it is in the cluster state.
pub(crate) const ROOT_KEY_FILE: &str = "swarm-root-ca.key";

/// The file that holds a new certificate chain until the matching key has been written.
pub(crate) const STAGED_CHAIN_FILE: &str = "swarm-node.crt.next";

/// Checks that the state directory exists, so that a mistyped path is not created.
///
/// # Errors
/// If it does not exist.
pub(crate) fn must_exist(state_dir: &Path) -> Result<(), NodeError> {
    if state_dir.exists() {
        Ok(())
    } else {
        Err(NodeError::NotMember { dir: state_dir.display().to_string() })
    }
}

/// Reads a required file.
///
/// # Errors
/// If it is missing or cannot be read.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, NodeError> {
    let file = path.display().to_string();
    match fs::read(path) {
        Ok(bytes) => Ok(bytes),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Err(NodeError::MissingFile { file })
        }
        Err(source) => Err(NodeError::File { file, source }),
    }
}

/// Writes a file atomically. The file has its final mode from the start.
///
/// # Errors
/// If the file cannot be written.
pub(crate) fn write(path: &Path, mode: u32, content: &[u8]) -> Result<(), NodeError> {
    let failed = |source| NodeError::File { file: path.display().to_string(), source };

    // Each file has its own temporary name, so that it never inherits the mode of another's
    // leftover.
    let mut temporary = PathBuf::from(path);
    temporary.as_mut_os_string().push(".new");

    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(mode);
    let mut file = options.open(&temporary).map_err(failed)?;
    std::io::Write::write_all(&mut file, content).map_err(failed)?;
    file.sync_all().map_err(failed)?;

    rename(&temporary, path)
}

/// Renames a file durably.
fn rename(from: &Path, to: &Path) -> Result<(), NodeError> {
    let dir = to.parent().unwrap_or(Path::new("."));
    let renamed = fs::rename(from, to).and_then(|()| disk_storage::sync_dir(dir));
    renamed.map_err(|source| NodeError::File { file: to.display().to_string(), source })
}

/// Stores the roots, the chain and the key, unless they are unchanged. Two files cannot be replaced
/// atomically, so the new chain is staged until its key is written. After a crash at any point, the
/// key has a matching chain.
///
/// # Errors
/// If a file cannot be written.
pub(crate) fn store(dir: &StateDir, node: &NodeCredentials) -> Result<(), NodeError> {
    finish_interrupted_store(dir)?;
    if read_files(dir, CHAIN_FILE).is_ok_and(|files| files.matches(node)) {
        return Ok(());
    }

    let path_of = |name: &str| dir.certificates().join(name);
    let chain = node.chain.pem().as_bytes();
    write(&path_of(ROOT_FILE), CERTIFICATE_MODE, node.roots.pem())?;
    write(&path_of(STAGED_CHAIN_FILE), CERTIFICATE_MODE, chain)?;
    key_files::write(dir.key_store(), KEY_FILE, node.key.expose().as_bytes())?;
    rename(&path_of(STAGED_CHAIN_FILE), &path_of(CHAIN_FILE))
}

/// Completes a [`store`] that was interrupted after it replaced the key.
fn finish_interrupted_store(dir: &StateDir) -> Result<(), NodeError> {
    let staged = dir.certificates().join(STAGED_CHAIN_FILE);
    match read_files(dir, STAGED_CHAIN_FILE) {
        Ok(files) if files.is_pair() => rename(&staged, &dir.certificates().join(CHAIN_FILE)),
        Ok(_) | Err(NodeError::MissingFile { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns whether the directory has any raft state.
pub(crate) fn has_raft_state(dir: &StateDir) -> bool {
    let has_snapshots =
        fs::read_dir(dir.snapshots()).is_ok_and(|mut entries| entries.next().is_some());
    has_snapshots || dir.raft_log().exists() || dir.raft().join(MEMBER_FILE).exists()
}

/// Removes a former manager's current and retired raft logs, its stored images and kept logs, and
/// then its data keys.
///
/// # Errors
/// If a file cannot be removed.
pub(crate) fn remove_logs(dir: &StateDir) -> Result<(), NodeError> {
    if has_raft_state(dir) {
        dir.retire_raft()?;
    }
    remove_retired_logs(dir)?;

    for path in [image_dir(dir), manager::history_dir(dir.root())] {
        if path.exists() {
            let file = path.display().to_string();
            fs::remove_dir_all(path).map_err(|source| NodeError::File { file, source })?;
        }
    }

    key_files::release(dir.key_store())?;
    Ok(dir.reset_format()?)
}

/// Where a manager keeps the blobs of stored images. A restore on the same machine leaves it there.
pub(crate) fn image_dir(dir: &StateDir) -> std::path::PathBuf {
    dir.root().join("images")
}

/// Removes retired raft logs. A worker must not keep them, because they contain the root key and
/// all secrets. The remaining managers have the same data.
///
/// # Errors
/// If a file cannot be removed.
pub(crate) fn remove_retired_logs(dir: &StateDir) -> Result<(), NodeError> {
    let failed = |path: &Path, source| NodeError::File { file: path.display().to_string(), source };
    let root = dir.root();
    for path in disk_storage::retired_logs(root).map_err(|error| failed(root, error))? {
        fs::remove_dir_all(&path).map_err(|error| failed(&path, error))?;
    }
    Ok(())
}

/// The unverified contents of the certificate files.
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
    finish_interrupted_store(dir)?;
    read_files(dir, CHAIN_FILE)
}

/// Returns the unverified identity in the stored chain, even if the other files are lost.
pub(crate) fn unverified_identity(dir: &StateDir) -> Option<Identity> {
    [CHAIN_FILE, STAGED_CHAIN_FILE].into_iter().find_map(|name| {
        let chain = fs::read_to_string(dir.certificates().join(name)).ok()?;
        NodeChain::parse(&chain).ok()?.claimed_identity().ok()
    })
}

fn read_files(dir: &StateDir, chain_file: &str) -> Result<StoredFiles, NodeError> {
    let path_of = |name: &str| dir.certificates().join(name);
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Ok(StoredFiles {
        roots: read(&path_of(ROOT_FILE))?,
        chain: text(read(&path_of(chain_file))?),
        key: PrivateKeyPem::new(text(key_files::read(dir.key_store(), KEY_FILE)?)),
    })
}

impl StoredFiles {
    /// Verifies that the files match each other and are valid at `now`.
    ///
    /// # Errors
    /// If they do not match, or the certificate is outside its validity period.
    pub(crate) fn check(self, now: Timestamp) -> Result<NodeCredentials, NodeError> {
        let claimed = self.unverified_identity();
        let checked = NodeCredentials::check(&self.roots, &self.chain, self.key, now);
        checked.map_err(|error| match (error, claimed) {
            (CredentialsError::Refused(ChainError::Clock(_)), Some(claimed)) => {
                validity_error(&claimed, now)
            }
            (error, _) => NodeError::Credentials(error),
        })
    }

    /// Like `check`, but accepts an expired certificate by verifying it as of its expiry time.
    ///
    /// # Errors
    /// If the files do not match, or the certificate is not valid yet.
    pub(crate) fn check_ignoring_expiry(self) -> Result<NodeCredentials, NodeError> {
        let expiry = self.unverified_identity().map(|identity| identity.not_after);
        let now = manager::clock::now();
        self.check(expiry.map_or(now, |expiry| expiry.min(now)))
    }

    /// Returns whether the key matches the chain, ignoring the validity period.
    fn is_pair(&self) -> bool {
        let Some(claimed) = self.unverified_identity() else {
            return false;
        };

        let now = manager::clock::now();
        let valid_time = now.min(claimed.not_after).max(claimed.not_before);
        NodeCredentials::check(&self.roots, &self.chain, self.key.clone(), valid_time).is_ok()
    }

    /// Returns whether the files contain these credentials.
    fn matches(&self, node: &NodeCredentials) -> bool {
        self.roots == node.roots.pem()
            && self.chain == node.chain.pem()
            && self.key.expose() == node.key.expose()
    }

    /// Returns the unverified identity in the chain.
    pub(crate) fn unverified_identity(&self) -> Option<Identity> {
        NodeChain::parse(&self.chain).ok()?.claimed_identity().ok()
    }
}

/// Returns the error for a certificate that is outside its validity period.
fn validity_error(claimed: &Identity, now: Timestamp) -> NodeError {
    let format_time = crate::identity::clock_skew::format_time;
    if now < claimed.not_before {
        NodeError::NotYetValid { begin: format_time(claimed.not_before), now: format_time(now) }
    } else {
        NodeError::Expired { end: format_time(claimed.not_after), now: format_time(now) }
    }
}

#[cfg(test)]
mod tests {
    use manager::entropy::SystemEntropy;
    use pki::{RootCa, Serial};
    use types::{ClusterId, NodeId};

    use super::*;

    /// Returns three certificates of one node, and a state directory that holds the first.
    fn renewals() -> (tempfile::TempDir, StateDir, [NodeCredentials; 3]) {
        let now = manager::clock::now();
        let root = RootCa::generate(now, Serial::draw(&mut SystemEntropy)).unwrap();
        let (cluster, node) = (ClusterId::MIN, NodeId::MIN);
        let renewals = std::array::from_fn(|_| {
            let (chain, key) =
                crate::identity::bootstrap::issue_manager_certificate(&root, cluster, node)
                    .unwrap();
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
    fn interrupted_renewal_leaves_a_matching_key_and_chain() {
        let (_temporary, dir, [first, second, third]) = renewals();
        let at = |name: &str| dir.certificates().join(name);
        // Interrupt the renewal before the key is written.
        let obstacle = at("swarm-node.key.new");
        fs::create_dir(&obstacle).unwrap();
        store(&dir, &second).unwrap_err();
        assert!(at(STAGED_CHAIN_FILE).exists());
        assert_eq!(loaded(&dir), first.chain.pem());
        // Interrupt it after the key is written.
        fs::write(at(KEY_FILE), second.key.expose()).unwrap();
        let staged = fs::read(at(STAGED_CHAIN_FILE)).unwrap();
        assert_eq!(loaded(&dir), second.chain.pem());
        // Interrupt the next renewal while the previous one is still incomplete.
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
