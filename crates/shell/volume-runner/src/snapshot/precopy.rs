//! Prepares a capture whose duration is downtime.
//!
//! A database changes a few pages in each of its large files, even as it shuts down, so a plain
//! [`Copier`] would copy them all again. A [`Precopy`] copies large files beforehand even if they
//! are changing. During the capture, it compares them, and writes only the blocks that differ.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::{Copier, Handle, SETTLE_TIME, XATTR_BYTES_MAX, changed_at, copy_metadata, version};
use crate::disk::ensure_free_space;

/// The size from which a file is compared instead of copied again.
const LARGE_BYTES: u64 = 4 << 20;

/// The maximum number of such files. Each keeps a file descriptor open.
const LARGE_FILES_MAX: usize = 256;

/// The unit of the comparison. Two blocks fit into a processor's cache.
const BLOCK_BYTES: usize = 64 << 10;

/// The number of threads that compare one file.
const THREADS: u64 = 4;

/// A volume that has been measured, and is being copied.
pub(crate) struct Precopy {
    pub(crate) copier: Copier,
    /// The disk space that the volume takes.
    pub(crate) bytes: u64,
    /// Whether the file system can share the data between the volume and its copy.
    pub(crate) has_reflinks: bool,
    large_files: Vec<LargeFile>,
}

struct LargeFile {
    original: Handle,
    /// Its copy in the pool, which may be outdated.
    copy: PathBuf,
}

impl Precopy {
    /// Measures the source of a copier.
    pub(crate) fn measure(copier: Copier) -> io::Result<Self> {
        let source = copier.source.clone();
        let has_reflinks = has_reflinks(&source, &copier.pool)?;

        let mut precopy = Self { copier, bytes: 0, has_reflinks, large_files: Vec::new() };
        precopy.measure_entry(&source, 0)?;
        Ok(precopy)
    }

    fn measure_entry(&mut self, path: &Path, depth: usize) -> io::Result<()> {
        self.copier.check(depth)?;
        let entry = Handle::open(path)?;
        let bytes = entry.meta.blocks() * 512;
        self.bytes += bytes;

        if entry.meta.is_dir() {
            for child in fs::read_dir(entry.path())? {
                match self.measure_entry(&child?.path(), depth + 1) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    other => other?,
                }
            }
            return Ok(());
        }

        // A comparison reads holes too, so it does not suit a sparse file.
        let is_large = entry.meta.is_file() && bytes >= LARGE_BYTES.max(entry.meta.len() / 2);
        if is_large && !self.has_reflinks {
            self.add_large_file(entry);
        }
        Ok(())
    }

    /// Remembers a file, and forgets the smallest one if there are too many.
    fn add_large_file(&mut self, original: Handle) {
        let name = format!("changing-{}-{}", original.meta.dev(), original.meta.ino());
        let copy = self.copier.pool.join(name);
        if self.large_files.iter().any(|known| known.copy == copy) {
            return;
        }

        let index = self
            .large_files
            .partition_point(|known| known.original.meta.len() >= original.meta.len());
        self.large_files.insert(index, LargeFile { original, copy });
        self.large_files.truncate(LARGE_FILES_MAX);
    }

    /// Copies as much as possible while the tasks run.
    pub(crate) fn copy(&mut self) -> io::Result<()> {
        let settled = SystemTime::now() - SETTLE_TIME;
        for LargeFile { original, copy } in &mut self.large_files {
            // A write through a memory mapping updates the change time only if its page was clean.
            File::open(original.path())?.sync_data()?;
            original.meta = original.file.metadata()?;

            self.copier.create(original, copy)?;
            if changed_at(&original.meta) < settled {
                match publish(&self.copier, original, copy) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    published => *copy = published?,
                }
            }
        }

        // After a long first pass, a second one copies what has changed meanwhile.
        if self.copier.prefetch()?.is_some() {
            self.copier.prefetch()?;
        }

        // Otherwise the disk would be busy with this copy when the old task shuts down.
        Ok(rustix::fs::syncfs(File::open(&self.copier.pool)?)?)
    }

    /// Completes the pool. Nothing may write to the source meanwhile.
    pub(crate) fn capture(&mut self) -> io::Result<()> {
        let paused_at = SystemTime::now();
        for LargeFile { mut original, copy } in std::mem::take(&mut self.large_files) {
            original.meta = original.file.metadata()?;

            // If only another link to the file remains, the copier finds it there.
            if has_its_name(&original) && !self.copier.has(&version(&original.meta)) {
                update(&self.copier, &original, &copy)?;
                publish(&self.copier, &original, &copy)?;
            }
        }

        self.copier.capture_at(paused_at)
    }
}

fn has_reflinks(source: &Path, pool: &Path) -> io::Result<bool> {
    let probe = pool.join("probe");
    fs::write(&probe, "probe")?;
    let cloned = rustix::fs::ioctl_ficlone(File::create(pool.join("clone"))?, File::open(probe)?);
    Ok(cloned.is_ok() && source.metadata()?.dev() == pool.metadata()?.dev())
}

/// Returns whether the name by which a file was opened still exists, possibly after a rename.
fn has_its_name(file: &Handle) -> bool {
    let named = fs::read_link(file.path()).and_then(fs::symlink_metadata);
    named.is_ok_and(|named| named.dev() == file.meta.dev() && named.ino() == file.meta.ino())
}

/// Gives a copy the metadata of its original, and the name under which the copier finds it.
fn publish(copier: &Copier, original: &Handle, copy: &Path) -> io::Result<PathBuf> {
    copy_metadata(&fs::read_link(original.path())?, &original.meta, copy)?;

    let published = copier.pool.join(version(&original.meta));
    fs::rename(copy, &published)?;
    Ok(published)
}

/// Gives an outdated copy the content of its original.
fn update(copier: &Copier, original: &Handle, copy: &Path) -> io::Result<()> {
    fs::set_permissions(copy, Permissions::from_mode(0o600))?;
    let from = &File::open(original.path())?;
    let to = &File::options().read(true).write(true).open(copy)?;
    clear_attributes(to);

    let added_blocks = original.meta.blocks().saturating_sub(to.metadata()?.blocks());
    ensure_free_space(&copier.pool, added_blocks * 512)?;
    let length = original.meta.len();
    to.set_len(length)?;

    let share = length.div_ceil(THREADS).next_multiple_of(BLOCK_BYTES as u64);
    std::thread::scope(|scope| {
        let ranges = (0..THREADS).map(|index| index * share..length.min((index + 1) * share));
        let threads: Vec<_> = ranges
            .map(|range| scope.spawn(move || update_range(copier, from, to, range)))
            .collect();
        threads.into_iter().try_for_each(|thread| {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    })
}

fn update_range(copier: &Copier, from: &File, to: &File, range: Range<u64>) -> io::Result<()> {
    let mut wanted = vec![0; BLOCK_BYTES];
    let mut found = vec![0; BLOCK_BYTES];

    for offset in range.clone().step_by(BLOCK_BYTES) {
        copier.check(0)?;
        let length =
            usize::try_from(range.end - offset).map_or(BLOCK_BYTES, |rest| rest.min(BLOCK_BYTES));
        from.read_exact_at(&mut wanted[..length], offset)?;
        to.read_exact_at(&mut found[..length], offset)?;
        if wanted[..length] != found[..length] {
            to.write_all_at(&wanted[..length], offset)?;
        }
    }
    Ok(())
}

/// Removes the extended attributes of a copy, which its original may have lost since.
fn clear_attributes(file: &File) {
    let mut names = vec![0u8; XATTR_BYTES_MAX];
    let length = rustix::fs::flistxattr(file, &mut names[..]).unwrap_or(0);
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let _security_labels_stay = rustix::fs::fremovexattr(file, OsStr::from_bytes(name));
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::snapshot::tests::{listing, sh};

    /// Copies `source` into `pool`, which are both in `dir`.
    fn precopy_in(dir: &Path) -> Precopy {
        let copier = Copier {
            source: dir.join("source"),
            pool: dir.join("pool"),
            cancel: CancellationToken::new(),
            deadline: None,
            reserve: 0,
        };
        let mut precopy = Precopy::measure(copier).unwrap();
        precopy.copy().unwrap();
        precopy
    }

    #[test]
    fn a_large_file_is_captured_if_only_a_later_link_to_it_remains() {
        let dir = tempfile::tempdir().unwrap();
        let fill = "mkdir source pool; cd source
            for name in removed replaced mistaken; do yes $name | head -c 4200001 > $name; done";
        sh(dir.path(), fill);
        let source = dir.path().join("source");
        let mut precopy = precopy_in(dir.path());

        let change = "for name in *; do ln $name $name.link; done
            rm removed mistaken; echo new > new; mv new replaced; : > 'mistaken (deleted)'";
        sh(&source, change);
        precopy.capture().unwrap();

        let copy = dir.path().join("copy");
        precopy.copier.assemble(&copy).unwrap();
        assert_eq!(listing(&copy), listing(&source));
    }

    #[test]
    fn large_files_are_captured_as_they_are_after_any_change() {
        let dir = tempfile::tempdir().unwrap();
        let fill = "mkdir source pool; cd source
            for name in same edited grown cut renamed removed; do
                yes $name | head -c 4200001 > $name
            done
            ln edited link";
        sh(dir.path(), fill);
        let source = dir.path().join("source");
        let mut precopy = precopy_in(dir.path());

        let change = "for offset in 0 2000000 4200000; do
                printf X | dd of=edited bs=1 seek=$offset conv=notrunc
            done
            echo more >> grown; truncate -s 7 cut; chmod 400 cut; mv renamed removed";
        sh(&source, change);
        precopy.capture().unwrap();
        let expected = listing(&source);
        sh(&source, "echo later >> edited");

        let copy = dir.path().join("copy");
        precopy.copier.assemble(&copy).unwrap();
        assert_eq!(listing(&copy), expected);
    }
}
