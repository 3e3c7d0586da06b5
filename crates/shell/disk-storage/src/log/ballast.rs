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

/// How much the log allocates ahead on a full disk. Another writer may get a piece first, so the
/// pieces are small and many.
pub(super) const STEP_BYTES: usize = 64 << 10;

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
    pub(super) fn release_for(&self, needed_bytes: usize) -> bool {
        // The surplus covers rounding to blocks, and the file system's own records.
        let piece = (needed_bytes + STEP_BYTES) as u64;
        let bytes = self.bytes();
        let is_short = crate::disk::available_bytes(&self.0).is_ok_and(|free| free < piece);
        let shrink = |file: File| file.set_len(bytes.saturating_sub(piece));
        is_short && bytes > 0 && self.open().and_then(shrink).is_ok()
    }
}
