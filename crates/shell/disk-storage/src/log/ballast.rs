//! The *ballast* is a file that only occupies space, which the log takes when the disk is full.
//!
//! Free space is not safe, because a runaway writer takes it too. The ballast is therefore
//! released in pieces, each at the moment when the log allocates it. See `design/storage.md`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use nix::fcntl::{FallocateFlags, fallocate};

pub(super) const BALLAST_BYTES: u32 = 16 << 20;

/// Twice what the log allocates at once, because another writer may get a part of it.
const PIECE_BYTES: u64 = 4 << 20;

#[derive(Debug, Clone)]
pub(super) struct Ballast(pub(super) PathBuf);

impl Ballast {
    pub(super) fn bytes(&self) -> u64 {
        fs::metadata(&self.0).map_or(0, |metadata| metadata.len())
    }

    fn open(&self) -> io::Result<File> {
        File::options().write(true).create(true).truncate(false).mode(0o600).open(&self.0)
    }

    /// Allocates the whole file. Fails on file systems that cannot allocate ahead.
    pub(super) fn fill(&self) -> io::Result<()> {
        Ok(fallocate(&self.open()?, FallocateFlags::empty(), 0, BALLAST_BYTES.into())?)
    }

    /// Frees a piece if the disk lacks space for an allocation of `needed_bytes`. Returns whether
    /// it did.
    pub(super) fn release_for(&self, needed_bytes: u64) -> bool {
        let bytes = self.bytes();
        let is_short = crate::disk::available_bytes(&self.0)
            .is_ok_and(|free| free < needed_bytes.max(PIECE_BYTES));
        let shrink = |file: File| file.set_len(bytes.saturating_sub(PIECE_BYTES));
        is_short && bytes > 0 && self.open().and_then(shrink).is_ok()
    }
}
