//! Takes a point-in-time copy of a directory. Containers are paused only while recently changed
//! files are copied. The other files are copied beforehand into a temporary directory, the *pool*.
//!
//! 1. [`Copier::prefetch`] runs while tasks write. It copies entries into a pool, named by their
//!    inode and change time. The pool's copy of a directory is empty. A second pass copies what
//!    was too new for the first, or changed during it.
//! 2. [`Copier::capture`] runs during the pause. It writes a manifest of the tree, and copies the
//!    entries for which the pool has no current version.
//! 3. [`Copier::assemble`] runs after the pause. It builds the tree from links into the pool.
//!
//! No list of files is kept in memory, and a file is never judged by its path or its modification
//! time, which tasks control.

mod manifest;
pub(crate) mod precopy;
pub(crate) mod server;

use std::ffi::OsStr;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read, Seek};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{self as unix, FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, SeekFrom, Timespec, XattrFlags};
use rustix::io::Errno;
use tokio_util::sync::CancellationToken;

use self::manifest::Record;
use crate::disk::ensure_free_space_above;
use crate::error::CANCELED;
use crate::host_path::FILE_ENTRY;

/// How long a file must be unchanged before it is prefetched. Timestamps are coarse, so a newer
/// file could change again and keep the same change time.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// If more entries than this are too new for the first pass, a second pass is worth the wait.
const UNSETTLED_MAX: u64 = 500;

/// The maximum number of bytes that are copied between two checks of the deadline.
const CHUNK_BYTES: u64 = 16 << 20;

/// The maximum directory depth. Each level uses two file descriptors and a stack frame.
const DEPTH_MAX: usize = 256;

/// The kernel's limit for the names of a file's attributes, and for each value.
const XATTR_BYTES_MAX: usize = 64 << 10;

/// The name of the manifest in the pool.
const MANIFEST: &str = "manifest";

/// Copies one directory.
#[derive(Debug, Clone)]
pub(crate) struct Copier {
    pub(crate) source: PathBuf,
    /// An empty directory on the same file system as the copy.
    pub(crate) pool: PathBuf,
    pub(crate) cancel: CancellationToken,
    /// Work fails with [`ErrorKind::TimedOut`] after this.
    pub(crate) deadline: Option<Instant>,
    /// How many bytes of the disk stay free, if that is more than usual.
    pub(crate) reserve: u64,
}

/// An open directory entry. It is not affected if a task renames the path or replaces it with a
/// link.
struct Handle {
    file: File,
    meta: Metadata,
}

impl Handle {
    /// Opens an entry with `O_PATH`, so that symlinks are not followed and devices are not opened.
    fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        let meta = file.metadata()?;
        Ok(Self { file, meta })
    }

    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }
}

fn changed_at(meta: &Metadata) -> SystemTime {
    let secs = u64::try_from(meta.ctime()).unwrap_or(0);
    UNIX_EPOCH + Duration::new(secs, u32::try_from(meta.ctime_nsec()).unwrap_or(0))
}

/// The name of this version of an entry in the pool.
fn version(meta: &Metadata) -> String {
    format!("{}-{}-{}-{}-{}", meta.dev(), meta.ino(), meta.ctime(), meta.ctime_nsec(), meta.len())
}

/// Whether an entry has changed since `at`. A time in the future is from before the clock was set
/// back.
fn is_newer(meta: &Metadata, at: SystemTime) -> bool {
    at < changed_at(meta) && changed_at(meta) <= SystemTime::now()
}

/// The state of [`Copier::capture`].
struct Capture {
    paused_at: SystemTime,
    manifest: manifest::Writer,
}

impl Copier {
    /// Copies the entries that have not changed recently into the pool. If that may leave much work
    /// for the pause, returns how long to wait before a second pass.
    pub(crate) fn prefetch(&self) -> io::Result<Option<Duration>> {
        let began = Instant::now();
        let settled = SystemTime::now() - SETTLE_TIME;

        // Flush dirty pages, so that later writes are detected: a write through a memory mapping
        // updates the change time only if its page was clean.
        rustix::fs::syncfs(File::open(&self.source)?)?;
        let unsettled = self.prefetch_entry(&self.source, settled, 0)?;

        let wait = SETTLE_TIME.saturating_sub(began.elapsed());
        Ok((wait.is_zero() || unsettled > UNSETTLED_MAX).then_some(wait))
    }

    /// Returns the number of entries that were too new to be copied.
    fn prefetch_entry(&self, path: &Path, settled: SystemTime, depth: usize) -> io::Result<u64> {
        self.check(depth)?;
        let entry = Handle::open(path)?;
        let is_settled = changed_at(&entry.meta) < settled;
        if is_settled {
            self.add_to_pool(path, &entry)?;
        }
        let mut unsettled = u64::from(!is_settled);
        if !entry.meta.is_dir() {
            return Ok(unsettled);
        }
        for child in fs::read_dir(entry.path())? {
            match self.prefetch_entry(&child?.path(), settled, depth + 1) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                other => unsettled += other?,
            }
        }
        Ok(unsettled)
    }

    /// Puts all that the copy needs into the pool. Nothing may write to the source meanwhile.
    pub(crate) fn capture(&self) -> io::Result<()> {
        self.capture_at(SystemTime::now())
    }

    fn capture_at(&self, paused_at: SystemTime) -> io::Result<()> {
        let mut capture =
            Capture { paused_at, manifest: manifest::Writer::create(&self.pool.join(MANIFEST))? };
        self.capture_entry(&self.source, &mut capture, 0)?;
        capture.manifest.finish()
    }

    fn capture_entry(&self, path: &Path, capture: &mut Capture, depth: usize) -> io::Result<()> {
        self.check(depth)?;
        let entry = Handle::open(path)?;
        let meta = &entry.meta;
        let name = path.file_name().unwrap_or_default();
        if meta.file_type().is_socket() {
            return Ok(());
        }

        self.add_to_pool(path, &entry)?;
        if meta.is_dir() {
            capture.manifest.enter(&version(meta), name)?;
            self.capture_children(&entry, capture, depth + 1)?;
            capture.manifest.leave()?;
        } else {
            capture.manifest.link(&version(meta), name)?;
        }

        if version(&entry.file.metadata()?) != version(meta) || is_newer(meta, capture.paused_at) {
            let text = format!("{name:?} changed while the volume's containers were paused");
            return Err(io::Error::other(text));
        }
        Ok(())
    }

    fn capture_children(
        &self,
        dir: &Handle,
        capture: &mut Capture,
        depth: usize,
    ) -> io::Result<()> {
        for child in fs::read_dir(dir.path())? {
            self.check(depth)?;
            let child = child?;
            let meta = child.metadata()?;
            let version = version(&meta);
            // Most files are already in the pool, and need not be opened.
            if !meta.is_dir() && !is_newer(&meta, capture.paused_at) && self.has(&version) {
                capture.manifest.link(&version, &child.file_name())?;
            } else {
                self.capture_entry(&child.path(), capture, depth)?;
            }
        }
        Ok(())
    }

    /// Creates the copy from the pool alone.
    pub(crate) fn assemble(&self, copy: &Path) -> io::Result<()> {
        let mut manifest = manifest::Reader::open(&self.pool.join(MANIFEST))?;
        match manifest.read()? {
            Record::Enter { version, .. } => self.assemble_dir(&mut manifest, &version, copy),
            // A host path may be a file.
            Record::Link { version, .. } => {
                fs::create_dir(copy)?;
                fs::hard_link(self.pool.join(version), copy.join(FILE_ENTRY))
            }
            Record::Leave => Err(ErrorKind::NotADirectory.into()),
        }
    }

    fn assemble_dir(
        &self,
        manifest: &mut manifest::Reader,
        version: &OsStr,
        copy: &Path,
    ) -> io::Result<()> {
        fs::create_dir(copy)?;
        loop {
            self.check(0)?;
            match manifest.read()? {
                Record::Link { version, name } => {
                    fs::hard_link(self.pool.join(version), copy.join(name))?;
                }
                Record::Enter { version, name } => {
                    self.assemble_dir(manifest, &version, &copy.join(name))?;
                }
                Record::Leave => break,
            }
        }
        let pooled = self.pool.join(version);
        copy_metadata(&pooled, &pooled.symlink_metadata()?, copy)
    }

    /// Fails if the job is canceled, the tree is too deep, or the deadline has passed.
    fn check(&self, depth: usize) -> io::Result<()> {
        if self.cancel.is_cancelled() {
            return Err(io::Error::other(CANCELED));
        }
        if depth > DEPTH_MAX {
            let text = format!("directories are nested more than {DEPTH_MAX} levels deep");
            return Err(io::Error::other(text));
        }
        if self.deadline.is_some_and(|at| Instant::now() >= at) {
            Err(ErrorKind::TimedOut.into())
        } else {
            Ok(())
        }
    }

    fn has(&self, version: &str) -> bool {
        self.pool.join(version).symlink_metadata().is_ok()
    }

    /// Copies this version of an entry into the pool, unless it is there. Sockets are not copied.
    fn add_to_pool(&self, path: &Path, entry: &Handle) -> io::Result<()> {
        let meta = &entry.meta;
        let version = version(meta);
        if meta.file_type().is_socket() || self.has(&version) {
            return Ok(());
        }

        let copy = self.pool.join(version);
        let created = self.create(entry, &copy);
        let copied = created.and_then(|()| copy_metadata(path, meta, &copy));
        if copied.is_err() {
            // An incomplete copy must not be mistaken for this version later.
            match copy.symlink_metadata() {
                Ok(left) if left.is_dir() => fs::remove_dir(&copy)?,
                Ok(_) => fs::remove_file(&copy)?,
                Err(_) => {}
            }
        }
        copied
    }

    fn create(&self, entry: &Handle, copy: &Path) -> io::Result<()> {
        let meta = &entry.meta;
        match FileType::from_raw_mode(meta.mode()) {
            FileType::RegularFile => {
                self.copy_data(&File::open(entry.path())?, meta, &File::create_new(copy)?)
            }
            FileType::Directory => fs::create_dir(copy),
            FileType::Symlink => {
                let target = rustix::fs::readlinkat(&entry.file, "", Vec::new())?;
                unix::symlink(OsStr::from_bytes(target.as_bytes()), copy)
            }
            kind => Ok(rustix::fs::mknodat(CWD, copy, kind, Mode::empty(), meta.rdev())?),
        }
    }

    /// Clones a file if the file system supports that. Otherwise copies it, preserving holes.
    fn copy_data(&self, mut from: &File, meta: &Metadata, mut to: &File) -> io::Result<()> {
        if rustix::fs::ioctl_ficlone(to, from).is_ok() {
            return Ok(());
        }

        ensure_free_space_above(&self.pool, meta.blocks() * 512, self.reserve)?;
        let mut offset = 0;
        while offset < meta.len() {
            self.check(0)?;

            // Find the next range of data. `ENXIO` means that only a hole is left.
            let extent = rustix::fs::seek(from, SeekFrom::Data(offset))
                .and_then(|start| Ok((start, rustix::fs::seek(from, SeekFrom::Hole(start))?)));
            let (start, end) = match extent {
                Err(Errno::NXIO) => break,
                found => found?,
            };

            let length = (end - start).clamp(1, CHUNK_BYTES);
            from.seek(io::SeekFrom::Start(start))?;
            to.seek(io::SeekFrom::Start(start))?;
            io::copy(&mut from.take(length), &mut to)?;
            offset = start + length;
        }

        to.set_len(meta.len())
    }
}

/// Copies the owner, extended attributes, mode and modification time. The owner is set first,
/// because changing it clears capabilities and the setuid bit.
fn copy_metadata(path: &Path, meta: &Metadata, copy: &Path) -> io::Result<()> {
    unix::lchown(copy, Some(meta.uid()), Some(meta.gid()))?;
    copy_attributes(path, copy)?;
    if !meta.is_symlink() {
        fs::set_permissions(copy, Permissions::from_mode(meta.mode()))?;
    }
    let modified = Timespec { tv_sec: meta.mtime(), tv_nsec: meta.mtime_nsec() };
    let times = rustix::fs::Timestamps { last_access: modified, last_modification: modified };
    Ok(rustix::fs::utimensat(CWD, copy, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

fn copy_attributes(path: &Path, copy: &Path) -> io::Result<()> {
    // Probe with a one-byte buffer, to avoid large allocations for the many files without
    // attributes. The call fails if the file has any.
    match rustix::fs::llistxattr(path, &mut [0u8; 1][..]) {
        Ok(0) | Err(Errno::NOTSUP) => return Ok(()),
        Ok(_) | Err(_) => {}
    }

    let mut names = vec![0u8; XATTR_BYTES_MAX];
    let mut value = vec![0u8; XATTR_BYTES_MAX];
    let length = rustix::fs::llistxattr(path, &mut names[..])?;
    for name in names[..length].split(|byte| *byte == 0) {
        let name = OsStr::from_bytes(name);
        if name.is_empty() {
            continue;
        }
        match rustix::fs::lgetxattr(path, name, &mut value[..]) {
            Ok(length) => rustix::fs::lsetxattr(copy, name, &value[..length], XattrFlags::empty())?,
            Err(Errno::NODATA) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    pub(super) fn sh(dir: &Path, script: &str) -> String {
        let mut command = Command::new("sh");
        let done = command.args(["-ec", script]).current_dir(dir).output();
        let done = done.unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    /// Names, types, modes, owners, times, link targets and contents.
    pub(super) fn listing(dir: &Path) -> String {
        let script = "find . -printf '%p %y %m %U:%G %T@ %l\\n' | sort; \
                      find . -type f -exec cksum {} + | sort";
        sh(dir, script)
    }

    /// Returns a time after all earlier changes and before all later ones. File timestamps are
    /// coarse.
    fn tick(dir: &Path) -> SystemTime {
        let (now, clock) = (SystemTime::now(), dir.join("clock"));
        loop {
            fs::write(&clock, "tick").unwrap();
            if changed_at(&clock.metadata().unwrap()) > now {
                return now;
            }
        }
    }

    /// Fills a source directory with a script, and copies all of it into the pool.
    fn prefetched(script: &str) -> (tempfile::TempDir, Copier) {
        let dir = tempfile::tempdir().unwrap();
        sh(dir.path(), &format!("mkdir source pool; cd source; {script}"));
        let copier = Copier {
            source: dir.path().join("source"),
            pool: dir.path().join("pool"),
            cancel: CancellationToken::new(),
            deadline: None,
            reserve: 0,
        };
        let settled = tick(dir.path());
        copier.prefetch_entry(&copier.source, settled, 0).unwrap();
        (dir, copier)
    }

    #[test]
    fn a_copy_keeps_names_links_holes_modes_and_attributes() {
        let (dir, copier) = prefetched(
            r#"mkdir -p 'a b/"c"' empty; echo 1 > 'a b/"c"/-rf'; echo 2 > "$(printf 'x\n\377')"
               ln 'a b/"c"/-rf' hard; ln -s /etc outside; mkfifo pipe; : > none; chmod 4711 hard
               truncate -s 5M holes; echo 3 >> holes; truncate -s 9M holes; chmod 750 ."#,
        );
        let (none, copy) = (copier.source.join("none"), dir.path().join("copy"));
        let labelled = rustix::fs::setxattr(&none, "user.a", b"b", XattrFlags::empty());
        copier.capture().unwrap();
        copier.assemble(&copy).unwrap();
        assert_eq!(listing(&copy), listing(&copier.source));
        let meta = |name: &str| copy.join(name).metadata().unwrap();
        assert_eq!(meta("hard").ino(), meta("a b/\"c\"/-rf").ino());
        assert!(meta("holes").blocks() < 1_000);
        let length = rustix::fs::getxattr(copy.join("none"), "user.a", &mut [0u8; 8][..]);
        assert_eq!(length, labelled.map(|()| 1));
    }

    #[test]
    fn recopies_only_changed_files_even_if_size_and_mtime_match() {
        let (dir, copier) = prefetched(
            "mkdir a b; echo a > a/f; echo b > b/f; echo 1 > c; echo 2 > gone; \
             touch -d 2020-01-01 a/f b/f c",
        );
        let changes = "mv a t; mv b a; mv t b; echo 9 > c; touch -d 2020-01-01 c; rm gone";
        sh(&copier.source, changes);
        let copy = dir.path().join("copy");
        copier.capture().unwrap();
        copier.assemble(&copy).unwrap();
        assert_eq!(listing(&copy), listing(&copier.source));
        let pooled = sh(&copier.pool, "cat $(find . -type f ! -name manifest) | sort");
        assert_eq!(pooled, "1\n2\n9\na\nb\n");
    }

    #[test]
    fn ignores_changes_after_the_pause() {
        let (dir, copier) = prefetched("mkdir -p a/b; echo 1 > a/b/f; ln -s f a/b/l; chmod 700 a");
        let before = "echo 2 > a/new; ln -sf new a/b/l; chmod 555 a; mkdir c; mkfifo c/p";
        sh(&copier.source, before);
        let expected = listing(&copier.source);
        copier.capture().unwrap();
        let after = "chmod 700 a; echo 3 >> a/b/f; rm -r a/new c; ln -sf x a/b/l; touch . a/b";
        sh(&copier.source, after);
        let copy = dir.path().join("copy");
        copier.assemble(&copy).unwrap();
        assert_eq!(listing(&copy), expected);
    }

    #[test]
    fn a_write_during_the_pause_and_a_pause_that_is_too_long_are_failures() {
        let (dir, mut copier) = prefetched("echo 1 > f");
        let paused_at = tick(dir.path());
        sh(&copier.source, "echo 2 > f");
        let written = copier.capture_at(paused_at);
        assert!(written.unwrap_err().to_string().contains("changed while"));
        copier.deadline = Some(Instant::now());
        let late = copier.capture();
        assert_eq!(late.unwrap_err().kind(), ErrorKind::TimedOut);
    }
}
