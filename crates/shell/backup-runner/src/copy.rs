//! Copies a directory as it is at one moment, with a pause that covers only what changed lately.
//!
//! [`Copier::prefetch`] runs while tasks write. It copies files into a pool, named by their inode
//! and change time. [`Copier::finish`] runs during the pause. It builds the tree from links into
//! the pool, and copies the files for which the pool has no current version. No list of files is
//! kept in memory, and a file is never judged by its path or its modification time, which tasks
//! control.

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

use crate::disk::ensure_room;
use crate::error::CANCELED;

/// A file that changed more recently may change again without getting another change time.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The most that is copied between two looks at the deadline.
const CHUNK_BYTES: u64 = 16 << 20;

/// Each level of directories takes two descriptors and a frame of the stack.
const DEPTH_MAX: usize = 256;

/// The kernel's limit for the names of a file's attributes, and for each value.
const XATTR_BYTES_MAX: usize = 64 << 10;

/// Copies one directory.
#[derive(Debug, Clone)]
pub(crate) struct Copier {
    pub(crate) source: PathBuf,
    /// An empty directory on the same file system as the copy.
    pub(crate) pool: PathBuf,
    pub(crate) cancel: CancellationToken,
    /// Work fails with [`ErrorKind::TimedOut`] after this.
    pub(crate) deadline: Option<Instant>,
}

/// An entry that stays the same one, whatever a task renames or replaces with a link.
struct Handle {
    file: File,
    meta: Metadata,
}

impl Handle {
    /// Follows no link, and opens no device.
    fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        let meta = file.metadata()?;
        Ok(Self { file, meta })
    }

    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }

    fn changed_at(&self) -> SystemTime {
        let secs = u64::try_from(self.meta.ctime()).unwrap_or(0);
        UNIX_EPOCH + Duration::new(secs, u32::try_from(self.meta.ctime_nsec()).unwrap_or(0))
    }
}

impl Copier {
    /// Copies the files that are at rest into the pool.
    pub(crate) fn prefetch(&self) -> io::Result<()> {
        let settled = SystemTime::now() - SETTLE_TIME;
        // A write through a memory mapping sets the change time only if its page was clean.
        rustix::fs::syncfs(File::open(&self.source)?)?;
        self.prefetch_entry(&self.source, settled, 0)
    }

    fn prefetch_entry(&self, path: &Path, settled: SystemTime, depth: usize) -> io::Result<()> {
        self.check(depth)?;
        let entry = Handle::open(path)?;
        if entry.meta.is_file() && entry.changed_at() < settled {
            self.pooled(path, &entry)?;
        }
        if !entry.meta.is_dir() {
            return Ok(());
        }
        for child in fs::read_dir(entry.path())? {
            match self.prefetch_entry(&child?.path(), settled, depth + 1) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                other => other?,
            }
        }
        Ok(())
    }

    /// Creates the copy. Nothing may write to the source from the call on.
    pub(crate) fn finish(&self, copy: &Path) -> io::Result<()> {
        self.finish_entry(&self.source, copy, SystemTime::now(), 0)
    }

    fn finish_entry(
        &self,
        path: &Path,
        copy: &Path,
        at: SystemTime,
        depth: usize,
    ) -> io::Result<()> {
        self.check(depth)?;
        let entry = Handle::open(path)?;
        let (meta, kind) = (&entry.meta, entry.meta.file_type());
        if kind.is_file() {
            fs::hard_link(self.pooled(path, &entry)?, copy)?;
        } else if kind.is_dir() {
            fs::create_dir(copy)?;
            for child in fs::read_dir(entry.path())? {
                let child = child?;
                self.finish_entry(&child.path(), &copy.join(child.file_name()), at, depth + 1)?;
            }
        } else if kind.is_symlink() {
            unix::symlink(fs::read_link(path)?, copy)?;
        } else if kind.is_socket() {
            return Ok(());
        } else {
            let kind = FileType::from_raw_mode(meta.mode());
            rustix::fs::mknodat(CWD, copy, kind, Mode::empty(), meta.rdev())?;
        }
        if !kind.is_file() {
            copy_metadata(path, meta, copy)?;
        }
        let now = entry.file.metadata()?;
        let is_same = (now.ctime(), now.ctime_nsec()) == (meta.ctime(), meta.ctime_nsec());
        // A time in the future is from before the clock was set back.
        if !is_same || (at < entry.changed_at() && entry.changed_at() <= SystemTime::now()) {
            let name = path.file_name().unwrap_or_default();
            let text = format!("{name:?} changed while the volume's containers were paused");
            return Err(io::Error::other(text));
        }
        Ok(())
    }

    fn check(&self, depth: usize) -> io::Result<()> {
        if self.cancel.is_cancelled() {
            return Err(io::Error::other(CANCELED));
        }
        if depth > DEPTH_MAX {
            let text = format!("directories are nested more than {DEPTH_MAX} levels deep");
            return Err(io::Error::other(text));
        }
        match self.deadline.is_some_and(|at| Instant::now() >= at) {
            true => Err(ErrorKind::TimedOut.into()),
            false => Ok(()),
        }
    }

    /// The pool's copy of this version of a file, which is made if there is none.
    fn pooled(&self, path: &Path, entry: &Handle) -> io::Result<PathBuf> {
        let meta = &entry.meta;
        let (secs, nanos) = (meta.ctime(), meta.ctime_nsec());
        let name = format!(
            "{}-{}-{secs}-{nanos}-{}",
            meta.dev(),
            meta.ino(),
            meta.len()
        );
        let copy = self.pool.join(name);
        let to = match File::create_new(&copy) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(copy),
            created => created?,
        };
        let copied = File::open(entry.path()).and_then(|from| self.copy_data(&from, meta, &to));
        match copied.and_then(|()| copy_metadata(path, meta, &copy)) {
            Ok(()) => Ok(copy),
            Err(error) => {
                fs::remove_file(&copy)?;
                Err(error)
            }
        }
    }

    /// Clones a file where the file system can, and keeps its holes elsewhere.
    fn copy_data(&self, mut from: &File, meta: &Metadata, mut to: &File) -> io::Result<()> {
        if rustix::fs::ioctl_ficlone(to, from).is_ok() {
            return Ok(());
        }
        ensure_room(&self.pool, meta.blocks() * 512)?;
        let mut offset = 0;
        while offset < meta.len() {
            self.check(0)?;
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

/// The owner comes first, because changing it clears capabilities and the setuid bit.
fn copy_metadata(path: &Path, meta: &Metadata, copy: &Path) -> io::Result<()> {
    unix::lchown(copy, Some(meta.uid()), Some(meta.gid()))?;
    copy_attributes(path, copy)?;
    if !meta.is_symlink() {
        fs::set_permissions(copy, Permissions::from_mode(meta.mode()))?;
    }
    let modified = Timespec {
        tv_sec: meta.mtime(),
        tv_nsec: meta.mtime_nsec(),
    };
    let times = rustix::fs::Timestamps {
        last_access: modified,
        last_modification: modified,
    };
    Ok(rustix::fs::utimensat(
        CWD,
        copy,
        &times,
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}

fn copy_attributes(path: &Path, copy: &Path) -> io::Result<()> {
    // Few files have any. For those that do, this buffer is too small.
    match rustix::fs::llistxattr(path, &mut [0u8; 1][..]) {
        Ok(0) | Err(Errno::NOTSUP) => return Ok(()),
        Ok(_) | Err(_) => {}
    }
    let (mut names, mut value) = (vec![0u8; XATTR_BYTES_MAX], vec![0u8; XATTR_BYTES_MAX]);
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

    fn sh(dir: &Path, script: &str) -> String {
        let mut command = Command::new("sh");
        let done = command.args(["-ec", script]).current_dir(dir).output();
        let done = done.unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    /// Names, types, modes, owners, times, link targets and contents.
    fn listing(dir: &Path) -> String {
        let script = "find . -printf '%p %y %m %U:%G %T@ %l\\n' | sort; \
                      find . -type f -exec cksum {} + | sort";
        sh(dir, script)
    }

    /// A moment after all earlier changes, and before all later ones. The clock of files is coarse.
    fn tick(dir: &Path) -> SystemTime {
        let (now, clock) = (SystemTime::now(), dir.join("clock"));
        loop {
            fs::write(&clock, "tick").unwrap();
            if Handle::open(&clock).unwrap().changed_at() > now {
                return now;
            }
        }
    }

    /// A source that a script has filled, all of which is in the pool.
    fn prefetched(script: &str) -> (tempfile::TempDir, Copier) {
        let dir = tempfile::tempdir().unwrap();
        sh(
            dir.path(),
            &format!("mkdir source pool; cd source; {script}"),
        );
        let copier = Copier {
            source: dir.path().join("source"),
            pool: dir.path().join("pool"),
            cancel: CancellationToken::new(),
            deadline: None,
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
        copier.finish(&copy).unwrap();
        assert_eq!(listing(&copy), listing(&copier.source));
        let meta = |name: &str| copy.join(name).metadata().unwrap();
        assert_eq!(meta("hard").ino(), meta("a b/\"c\"/-rf").ino());
        assert!(meta("holes").blocks() < 1_000);
        let length = rustix::fs::getxattr(copy.join("none"), "user.a", &mut [0u8; 8][..]);
        assert_eq!(length, labelled.map(|()| 1));
    }

    #[test]
    fn changes_that_keep_size_and_time_are_seen_and_only_they_are_copied_again() {
        let (dir, copier) = prefetched(
            "mkdir a b; echo a > a/f; echo b > b/f; echo 1 > c; echo 2 > gone; \
             touch -d 2020-01-01 a/f b/f c",
        );
        let changes = "mv a t; mv b a; mv t b; echo 9 > c; touch -d 2020-01-01 c; rm gone";
        sh(&copier.source, changes);
        let copy = dir.path().join("copy");
        copier.finish(&copy).unwrap();
        assert_eq!(listing(&copy), listing(&copier.source));
        assert_eq!(fs::read_dir(&copier.pool).unwrap().count(), 5);
    }

    #[test]
    fn a_write_during_the_pause_and_a_pause_that_is_too_long_are_failures() {
        let (dir, mut copier) = prefetched("echo 1 > f");
        let paused_at = tick(dir.path());
        sh(&copier.source, "echo 2 > f");
        let written = copier.finish_entry(&copier.source, &dir.path().join("a"), paused_at, 0);
        assert!(written.unwrap_err().to_string().contains("changed while"));
        copier.deadline = Some(Instant::now());
        let late = copier.finish(&dir.path().join("b"));
        assert_eq!(late.unwrap_err().kind(), ErrorKind::TimedOut);
    }
}
