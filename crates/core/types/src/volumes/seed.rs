//! The initial content of a volume, as a tar archive.
//!
//! A small archive reaches the node as secrets of the task. A large one is *stored*: the managers
//! keep it encrypted in a blob, and only its key is a secret.

use std::fmt;
use std::str::FromStr;

use crate::container::{ContainerSpec, Mount};
use crate::image::Blob;
use crate::secret::Secret;

/// Volume label: the number of secrets that hold the archive. It is 0 for a stored archive.
pub const PARTS_LABEL: &str = "swarm.volume.seed";

/// Volume label: the [`Owner`] of a new volume that has no archive.
pub const OWNER_LABEL: &str = "swarm.volume.seed.owner";

/// Volume label: the path in a compose project that the volume stands for.
pub const DIRECTORY_LABEL: &str = "swarmctl.project-directory";

/// Volume label: `true` marks a read-only copy of an archive, which a node deletes once no
/// container uses it.
pub const COPY_LABEL: &str = "swarmctl.project-copy";

/// Secret label: the blob that the secret has the key of. Managers keep it as long as the secret.
pub const BLOB_LABEL: &str = "swarmctl.content-blob";

/// The directory in the archive that becomes the root of the volume.
pub const ROOT: &str = "data";

/// The name of the only file in a volume that stands for a single file.
pub const FILE: &str = "project-file";

/// The maximum size of a stored archive.
pub const STORED_BYTES_MAX: u64 = crate::image::LAYER_BYTES_MAX;

/// Secrets with a target in this directory are not mounted into the container.
const TARGET_DIR: &str = "/.swarm-seed/";

/// The target of the secret that holds a part of a volume's archive. Parts count from 0.
pub fn target(volume: &str, part: usize) -> String {
    format!("{TARGET_DIR}{volume}/{part}")
}

/// The target of the secret that holds the [`Ticket`] of a volume's stored archive.
pub fn ticket_target(volume: &str) -> String {
    format!("{TARGET_DIR}{volume}/ticket")
}

/// Whether a secret with this target belongs to an archive.
pub fn is_target(path: &str) -> bool {
    path.starts_with(TARGET_DIR)
}

/// Whether a secret with this target belongs to the archive of this volume.
pub fn is_target_of(volume: &str, path: &str) -> bool {
    let rest = path.strip_prefix(TARGET_DIR);
    let owner = rest.and_then(|rest| rest.rsplit_once('/'));
    owner.is_some_and(|(owner, _)| owner == volume)
}

/// The number of parts of a mount's archive, if it has one.
pub fn parts(mount: &Mount) -> Option<usize> {
    mount.volume.as_ref()?.labels.get(PARTS_LABEL)?.parse().ok()
}

/// Whether the archive of a container's mount is stored.
pub fn is_stored(container: &ContainerSpec, mount: &Mount) -> bool {
    let mut targets = container.secrets.iter().flat_map(|secret| &secret.file);
    parts(mount) == Some(0) && targets.any(|file| file.name == ticket_target(&mount.source))
}

/// The value of [`BLOB_LABEL`] for a blob.
pub fn blob_label(blob: Blob) -> String {
    format!("{}/{}", blob.digest, blob.size_bytes)
}

/// Reads the value of [`BLOB_LABEL`].
pub fn parse_blob(text: &str) -> Option<Blob> {
    let (digest, size) = text.split_once('/')?;
    Some(Blob {
        digest: digest.parse().ok()?,
        size_bytes: size.parse().ok().filter(|size| *size <= STORED_BYTES_MAX)?,
    })
}

/// The blob that a secret has the key of, if any.
pub fn blob_of(secret: &Secret) -> Option<Blob> {
    parse_blob(secret.spec.annotations.labels.get(BLOB_LABEL)?)
}

/// What a node needs to fetch and decrypt a stored archive. It is the value of a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Ticket {
    /// The key of the archive.
    pub key: [u8; 32],
    /// The encrypted archive.
    pub blob: Blob,
}

impl Ticket {
    /// The value of the secret.
    pub fn to_bytes(&self) -> Vec<u8> {
        [&self.key[..], blob_label(self.blob).as_bytes()].concat()
    }

    /// Reads the value of the secret.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (key, blob) = bytes.split_first_chunk()?;
        Some(Self { key: *key, blob: parse_blob(str::from_utf8(blob).ok()?)? })
    }
}

/// The owner and mode of a directory, written `UID:GID:MODE` with an octal mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    /// The user ID.
    pub uid: u32,
    /// The group ID.
    pub gid: u32,
    /// The permission bits.
    pub mode: u32,
}

impl Owner {
    /// What the engine gives a new volume.
    pub const ROOT: Self = Self { uid: 0, gid: 0, mode: 0o755 };
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{:o}", self.uid, self.gid, self.mode)
    }
}

impl FromStr for Owner {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let (uid, rest) = text.split_once(':')?;
            let (gid, mode) = rest.split_once(':')?;
            Some(Self {
                uid: uid.parse().ok()?,
                gid: gid.parse().ok()?,
                mode: u32::from_str_radix(mode, 8).ok().filter(|m| *m <= 0o7777)?,
            })
        };
        read().ok_or_else(|| format!("{text:?} is not UID:GID:MODE, such as 1000:1000:755"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::Sha256;

    #[test]
    fn a_ticket_is_read_back_and_a_short_one_never_names_its_blob() {
        let blob = Blob { digest: Sha256([7; 32]), size_bytes: 40 << 20 };
        let ticket = Ticket { key: [9; 32], blob };
        let bytes = ticket.to_bytes();
        assert!(Ticket::from_bytes(&bytes) == Some(ticket));
        for length in 0..bytes.len() {
            let read = Ticket::from_bytes(&bytes[..length]);
            assert!(read.is_none_or(|read| read.blob != blob), "{length}");
        }
        assert_eq!(parse_blob(&format!("{}/{}", blob.digest, u64::MAX)), None);
    }

    #[test]
    fn an_owner_has_two_ids_and_an_octal_mode() {
        let owner: Owner = "1000:50:2770".parse().unwrap();
        assert_eq!((owner.uid, owner.gid, owner.mode), (1000, 50, 0o2770));
        assert_eq!(owner.to_string(), "1000:50:2770");
        for text in ["", "1:2", "1:2:8", "-1:2:7", "1:2:17777", "1:2:7:0"] {
            assert!(text.parse::<Owner>().is_err(), "{text}");
        }
    }
}
