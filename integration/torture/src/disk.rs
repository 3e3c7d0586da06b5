//! A small tmpfs for one node's state, used to inject a full disk.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;

use anyhow::{Context, ensure};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tempfile::TempDir;

/// The capacity: several times the raft log of a small cluster and its reserved space.
const DISK_BYTES: &str = "size=192m";
/// The file that uses up the free space.
const FILLER: &str = "filler";
/// The size of each write.
const CHUNK_BYTES: usize = 1 << 16;

/// A tmpfs that is unmounted on drop.
#[derive(Debug)]
pub(crate) struct SmallDisk {
    dir: TempDir,
}

impl SmallDisk {
    /// Whether this process may mount disks.
    pub(crate) fn is_possible() -> bool {
        nix::unistd::geteuid().is_root()
    }

    /// Mounts the disk on a temporary directory. Hosts that are created later see it, and its
    /// content survives their power cuts.
    pub(crate) fn mount() -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("disk-").tempdir_in("/tmp")?;
        mount(Some("tmpfs"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some(DISK_BYTES))
            .with_context(|| format!("mount a disk at {}", dir.path().display()))?;
        Ok(Self { dir })
    }

    /// Returns the mount point.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Fills the disk completely.
    pub(crate) fn fill(&self) -> anyhow::Result<()> {
        let mut file = File::create(self.dir().join(FILLER))?;
        let chunk = [0_u8; CHUNK_BYTES];
        loop {
            match file.write_all(&chunk) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Frees the space again.
    pub(crate) fn free(&self) -> anyhow::Result<()> {
        let file = self.dir().join(FILLER);
        ensure!(file.exists(), "the disk was not full");
        Ok(std::fs::remove_file(file)?)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily: processes that still have files open are about to be killed.
        if let Err(error) = umount2(self.dir(), MntFlags::MNT_DETACH) {
            eprintln!("the disk at {} stays: {error}", self.dir().display());
        }
    }
}
