//! Finds the data of a replicated volume on a node, and copies it.
//!
//! The engine knows a replicated volume as an ordinary local one. Its home directory has a marker,
//! which is a symbolic link to the volume's home directory in the replication group:
//!
//! ```text
//! HOME/swarmd-mirror -> MOUNT/volumes/NAME
//! HOME/_data            empty and immutable; on the primary, a bind of MOUNT/volumes/NAME/_data
//! ```
//!
//! The driver, the executor and the runner of backups share only these files. To replace the data,
//! rename another directory onto [`ReplicatedVolume::group_data`]. The volume is then no longer
//! bound, so no task starts until the driver has bound the new directory.

mod announcement;
mod copy;
pub mod precopy;
mod programs;

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub use self::announcement::announced_bytes;
pub use self::copy::Extent;
pub use self::programs::{Arg, Programs, find_program};

/// The directory that holds a volume's files, in both of its home directories.
pub const DATA: &str = "_data";

/// The name of the marker in the engine's home directory of the volume.
pub const MARKER: &str = "swarmd-mirror";

/// The error is a cause, optionally followed by a `hint:` line.
pub type Result<T> = std::result::Result<T, String>;

/// A local volume whose data is in a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicatedVolume {
    /// The engine's directory for the volume.
    pub home: PathBuf,
    /// The volume's directory in the group. It exists only while the group is mounted.
    pub group_home: PathBuf,
}

impl ReplicatedVolume {
    /// Reads the marker in a volume's home directory. Returns `None` for an ordinary volume.
    ///
    /// # Errors
    /// If it is unknown whether the marker exists.
    pub fn at(home: &Path) -> io::Result<Option<Self>> {
        match fs::read_link(home.join(MARKER)) {
            Ok(group_home) => Ok(Some(Self { home: home.to_owned(), group_home })),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The directory that the engine mounts into containers.
    pub fn data(&self) -> PathBuf {
        self.home.join(DATA)
    }

    /// The directory that has the data.
    pub fn group_data(&self) -> PathBuf {
        self.group_home.join(DATA)
    }

    /// Whether anything is mounted on [`Self::data`].
    pub fn is_covered(&self) -> bool {
        is_mount_point(&self.data())
    }

    /// Whether a container would get the data. The kernel keeps the entries of a bound directory in
    /// memory, so this does not wait for a frozen group.
    pub fn is_bound(&self) -> bool {
        let identity = |dir: PathBuf| dir.metadata().ok().map(|it| (it.dev(), it.ino()));
        self.is_covered() && identity(self.data()) == identity(self.group_data())
    }
}

/// Whether a directory is on a different file system from its parent.
pub fn is_mount_point(dir: &Path) -> bool {
    let Some(Ok(parent)) = dir.parent().map(Path::metadata) else {
        return false;
    };
    match dir.metadata() {
        Ok(own) => own.dev() != parent.dev(),
        // A file system that has shut down after an error may not even describe its root.
        Err(error) => error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()),
    }
}
