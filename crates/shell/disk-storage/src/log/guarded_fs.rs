//! The file system wrapper that intercepts raft-engine's syncs.
//!
//! The engine panics when a sync fails, which would leave its locks in an unknown state. The
//! wrapper therefore reports success and sets a permanent flag, which the log checks before it
//! acknowledges a write.
//!
//! Tests make the disk fail through [`DiskFaults`]; in production nothing sets them.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission, WriteExt};

use super::ballast::{Ballast, STEP_BYTES};

type InnerHandle = <DefaultFileSystem as FileSystem>::Handle;
type InnerReader = <DefaultFileSystem as FileSystem>::Reader;
type InnerWriter = <DefaultFileSystem as FileSystem>::Writer;

/// Failures of the disk that a test can switch on.
#[derive(Debug, Clone, Default)]
pub struct DiskFaults {
    flags: Arc<Flags>,
}

#[derive(Debug, Default)]
struct Flags {
    full: AtomicBool,
    fail_sync: AtomicBool,
}

impl DiskFaults {
    /// Sets whether writes fail as on a full disk.
    pub fn set_full(&self, full: bool) {
        self.flags.full.store(full, Ordering::SeqCst);
    }

    /// Makes every later sync fail.
    pub fn fail_syncs(&self) {
        self.flags.fail_sync.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.flags.full.load(Ordering::SeqCst)
    }

    pub(crate) fn syncs_fail(&self) -> bool {
        self.flags.fail_sync.load(Ordering::SeqCst)
    }
}

/// The file system given to the engine.
#[derive(Debug, Clone, Default)]
pub(super) struct GuardedFs {
    faults: DiskFaults,
    sync_failed: Arc<AtomicBool>,
    pub(super) ballast: Option<Ballast>,
}

impl GuardedFs {
    pub(super) fn new(faults: DiskFaults, ballast: Option<Ballast>) -> Self {
        Self { faults, ballast, sync_failed: Arc::default() }
    }

    /// Whether any sync has failed since the log was opened.
    pub(super) fn sync_failed(&self) -> bool {
        self.sync_failed.load(Ordering::SeqCst)
    }

    fn handle(&self, inner: InnerHandle) -> GuardedHandle {
        GuardedHandle { inner: Arc::new(inner), fs: self.clone() }
    }
}

pub(super) struct GuardedHandle {
    inner: Arc<InnerHandle>,
    fs: GuardedFs,
}

pub(super) struct GuardedWriter {
    inner: InnerWriter,
    /// The part of the file that the engine has failed to allocate.
    unallocated: Range<usize>,
    ballast: Option<Ballast>,
    faults: DiskFaults,
}

/// The errors for too many open files in the process or the system.
pub(super) const NO_DESCRIPTOR: [i32; 2] = [Errno::EMFILE as i32, Errno::ENFILE as i32];

pub(super) fn lacks_descriptors(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| NO_DESCRIPTOR.contains(&code))
}

// The engine recognises a full disk by this text in the error.
fn no_space() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "nospace")
}

impl FileSystem for GuardedFs {
    type Handle = GuardedHandle;
    type Reader = InnerReader;
    type Writer = GuardedWriter;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<Self::Handle> {
        // Reserve a descriptor. The engine opens the directory next, and panics if no descriptor is
        // left for that.
        let _spare = std::fs::File::open(crate::disk::parent(path.as_ref()))?;
        let created = DefaultFileSystem.create(path).map_err(|error| {
            // The engine's error lacks the errno.
            Some(io::Error::last_os_error()).filter(lacks_descriptors).unwrap_or(error)
        });
        created.map(|inner| self.handle(inner))
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<Self::Handle> {
        DefaultFileSystem.open(path, permission).map(|inner| self.handle(inner))
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        DefaultFileSystem.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<Self::Handle>) -> io::Result<Self::Reader> {
        DefaultFileSystem.new_reader(handle.inner.clone())
    }

    fn new_writer(&self, handle: Arc<Self::Handle>) -> io::Result<Self::Writer> {
        let inner = DefaultFileSystem.new_writer(handle.inner.clone())?;
        Ok(GuardedWriter {
            inner,
            unallocated: 0..0,
            ballast: self.ballast.clone(),
            faults: self.faults.clone(),
        })
    }
}

impl Handle for GuardedHandle {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        Handle::truncate(&*self.inner, offset)
    }

    fn file_size(&self) -> io::Result<usize> {
        self.inner.file_size()
    }

    fn sync(&self) -> io::Result<()> {
        let injected = self.fs.faults.syncs_fail();
        if injected || Handle::sync(&*self.inner).is_err() {
            self.fs.sync_failed.store(true, Ordering::SeqCst);
        }
        Ok(())
    }
}

impl Write for GuardedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.faults.is_full() {
            // Write half of the bytes, as a real full disk might.
            self.inner.write_all(&bytes[..bytes.len() / 2])?;
            return Err(no_space());
        }
        if !self.unallocated.is_empty() {
            self.allocate_from_ballast(bytes.len())?;
        }
        self.inner.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl Seek for GuardedWriter {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.inner.seek(position)
    }
}

impl Read for GuardedWriter {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer)
    }
}

impl WriteExt for GuardedWriter {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        self.unallocated.end = self.unallocated.end.min(offset);
        self.inner.truncate(offset)
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        if self.faults.is_full() {
            return Err(no_space());
        }

        self.inner.allocate(offset, size).inspect_err(|_| {
            // The engine ignores the error, and writes to that range anyway.
            let start = if self.unallocated.is_empty() { offset } else { self.unallocated.start };
            self.unallocated = start..offset + size;
        })
    }
}

impl GuardedWriter {
    /// Takes the space for the next write from the ballast, if its allocation has failed.
    fn allocate_from_ballast(&mut self, bytes: usize) -> io::Result<()> {
        let Some(ballast) = &self.ballast else { return Ok(()) };
        let Range { start, end } = self.unallocated;
        let write_end = self.inner.stream_position()? as usize + bytes;
        if write_end <= start {
            return Ok(());
        }

        let size = (write_end + STEP_BYTES).min(end) - start;
        while self.inner.allocate(start, size).is_err() {
            if !ballast.release_for(size) {
                // The write itself reports the full disk.
                return Ok(());
            }
        }
        self.unallocated.start += size;
        Ok(())
    }
}
