//! Finds the disks that are about to run out of bytes or inodes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use nix::sys::statvfs::{FsFlags, statvfs};

/// A disk is reported below this percentage of free bytes or inodes.
pub const FULL_BELOW: u64 = 10;

/// A full disk is reported until this percentage is free, so that the report does not flap.
const FULL_UNTIL: u64 = 12;

/// Percentages apply to at most this many inodes.
const INODES_MAX: u64 = 1_000_000;

/// The most directories that a report names.
const NAMED_MAX: usize = 3;

/// What a disk runs out of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// Bytes.
    Space,
    /// Inodes.
    Inodes,
}

/// Returns what the disk of `path` has less than `percent` of. The percentage applies to at most
/// `bytes_max`, because a tenth of a large disk is plenty. This call may block.
pub fn shortage(path: &Path, percent: u64, bytes_max: u64) -> Option<Shortage> {
    let stat = statvfs(path).ok().filter(|stat| !stat.flags().contains(FsFlags::ST_RDONLY))?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());

    // Some file systems report a total of zero, and are then never short.
    let is_below = |free: u64, total: u64| free < total * percent / 100;
    if is_below(bytes(stat.blocks_available()), bytes(stat.blocks()).min(bytes_max)) {
        Some(Shortage::Space)
    } else if is_below(stat.files_available(), stat.files().min(INODES_MAX)) {
        Some(Shortage::Inodes)
    } else {
        None
    }
}

/// Returns how many bytes can be written to the disk of `path` before less than `percent` of it is
/// free. This call may block.
pub fn bytes_above(path: &Path, percent: u64) -> Option<u64> {
    let stat = statvfs(path).ok()?;
    let blocks = stat.blocks_available().saturating_sub(stat.blocks() / 100 * percent);
    Some(blocks.saturating_mul(stat.fragment_size()))
}

/// The paths whose disks were almost full at the last check.
#[derive(Debug, Clone, Default)]
pub struct FullPaths(BTreeMap<PathBuf, Shortage>);

impl FullPaths {
    /// Checks these paths, forgets all others, and logs the changes. See [`shortage`].
    pub fn check(&mut self, paths: impl IntoIterator<Item = PathBuf>, bytes_max: u64) {
        let before = std::mem::take(&mut self.0);
        for path in paths {
            let was_full = before.contains_key(&path);
            let found = shortage(&path, if was_full { FULL_UNTIL } else { FULL_BELOW }, bytes_max);
            match (was_full, found) {
                (false, Some(lacks)) => tracing::warn!(?path, ?lacks, "a disk is almost full"),
                (true, None) => tracing::info!(?path, "a disk has space again"),
                _ => {}
            }
            self.0.extend(found.map(|shortage| (path, shortage)));
        }
    }

    /// Returns the value for a [`types::EngineLabel`] of disks, or `None` if no disk is full.
    pub fn describe(&self) -> Option<String> {
        let describe = |(path, shortage): (&PathBuf, &Shortage)| match shortage {
            Shortage::Space => format!("{:.200} is short of space", path.to_string_lossy()),
            Shortage::Inodes => format!("{:.200} is short of inodes", path.to_string_lossy()),
        };
        let named: Vec<_> = self.0.iter().take(NAMED_MAX).map(describe).collect();
        (!named.is_empty()).then(|| named.join(", "))
    }
}
