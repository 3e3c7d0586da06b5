//! What the log files hold that the engine must not see first: the end of the newest one, looked at
//! before the engine may cut it off, and a header that it would follow to its death.
//!
//! The engine truncates whatever it cannot read at the end of its newest file. That is right for a
//! torn write and wrong for damage, so this module tells them apart by two facts. A batch is begun
//! only after the one before it was acknowledged: an unreadable batch with a later one behind it is
//! damage. And a disk writes sectors whole: a torn write lacks at least one sector, which then
//! reads as zeros or lies beyond the end of the file, so an unreadable last batch of which every
//! sector is there is damage too.
//!
//! What stays undecided is damage to the very last batch when one of its sectors holds nothing but
//! zeros, by its content or by the damage; it is taken for a torn write.
//!
//! Changes a file only to put back what the engine cut off.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::codec::{self, StateRecord};

/// Extension of the files that batches are appended to.
const APPENDED: &str = "raftlog";
/// Extension of those to which the engine moves what it keeps of files that it gives back.
const REWRITTEN: &str = "rewrite";
/// The engine's file header, at its longest.
const FILE_HEADER_BYTES: usize = 69;
/// What it begins with.
const FILE_MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
/// Where in it the alignment of batches stands, to its end.
const ALIGNMENT_AT: usize = FILE_HEADER_BYTES - 8;
/// The engine's batch header: length and compression type in 8 bytes, offset of its index in 8.
const BATCH_HEADER_BYTES: usize = 16;
/// The engine's checksum behind the state record, which is always the last item of a batch.
const BATCH_CHECKSUM_BYTES: usize = 4;
/// The unit that every disk writes whole.
const SECTOR_BYTES: usize = 512;

/// The newest file as it was before the engine opened it.
#[derive(Debug, Default)]
pub(super) struct NewestFile {
    path: Option<PathBuf>,
    bytes: Vec<u8>,
    /// Every valid state record and the offset behind it.
    states: Vec<(usize, StateRecord)>,
}

/// What stands behind the last batch that the engine can read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Tail {
    /// Nothing.
    Clean,
    /// Part of a batch, as a crash leaves it.
    Torn,
    /// A batch that was acknowledged and cannot be read.
    Damaged(String),
}

// === impl NewestFile ===

impl NewestFile {
    /// Reads the newest log file below `dir`; empty when there is none.
    pub(super) fn read(dir: &Path) -> io::Result<Self> {
        let Some(path) = numbered(dir, &[APPENDED])?.pop() else {
            return Ok(Self::default());
        };
        let bytes = fs::read(&path)?;
        let states = codec::find_state_records(&bytes);
        let path = Some(path);
        Ok(Self {
            path,
            bytes,
            states,
        })
    }

    /// Undoes the engine's truncation of a log that is refused. The next start would otherwise find
    /// a clean end, and what stood behind the damage would be gone.
    pub(super) fn put_back(&self) -> io::Result<()> {
        let Some(path) = &self.path else {
            return Ok(());
        };
        if fs::read(path)? == self.bytes {
            return Ok(());
        }
        let file = fs::File::options().write(true).open(path)?;
        file.write_all_at(&self.bytes, 0)?;
        file.sync_all()
    }

    /// Judges what stands behind the batch whose state record is `readable`, the last one that the
    /// engine returned.
    pub(super) fn tail(&self, readable: &StateRecord) -> Tail {
        // A log without a readable batch has an identity of no meaning.
        let same_log = |r: &StateRecord| readable.batch == 0 || r.log_id == readable.log_id;
        let mine = || self.states.iter().filter(|(_, r)| same_log(r));
        let newest = mine().map(|(_, r)| r.batch).max().unwrap_or(0);
        let next = readable.batch + 1;
        if newest > next {
            let text = format!("batch {next} is unreadable although batch {newest} follows it");
            return Tail::Damaged(text);
        }
        let end_of = |batch: u64| {
            let found = mine().rfind(|(_, r)| r.batch == batch);
            found.map(|(end, _)| end + BATCH_CHECKSUM_BYTES)
        };
        let start = end_of(readable.batch).unwrap_or(header_bytes(&self.bytes));
        let rest = self.bytes.get(start..).unwrap_or_default();
        if rest.iter().all(|b| *b == 0) {
            return Tail::Clean;
        }
        let end = codec::find_next_state(rest, readable);
        let whole = match end.map(|end| start + end + BATCH_CHECKSUM_BYTES) {
            Some(end) => self.has_sectors(first_mark(start, end), end),
            None => announced_end(start, rest).is_some_and(|end| self.has_sectors(start, end)),
        };
        if !whole {
            return Tail::Torn;
        }
        Tail::Damaged(format!(
            "batch {next} fails its check although it is all there"
        ))
    }

    /// Whether something stands in every sector between the two offsets.
    fn has_sectors(&self, start: usize, end: usize) -> bool {
        let mut at = start;
        while at < end {
            let next = (at / SECTOR_BYTES + 1) * SECTOR_BYTES;
            let part = self.bytes.get(at..next.min(end));
            if part.is_none_or(|part| part.iter().all(|b| *b == 0)) {
                return false;
            }
            at = next;
        }
        true
    }
}

/// The first byte of a batch between the two offsets that is not zero: the length that it begins
/// with has zeros in front, which may be all that its first sector has of it.
fn first_mark(start: usize, end: usize) -> usize {
    let length = ((end - start) as u64) << 8;
    start + length.leading_zeros() as usize / 8
}

/// The files below `dir` with one of these extensions, by number: that is how they are named.
fn numbered(dir: &Path, extensions: &[&str]) -> io::Result<Vec<PathBuf>> {
    let paths: io::Result<Vec<PathBuf>> = fs::read_dir(dir)?.map(|e| Ok(e?.path())).collect();
    let mut files = paths?;
    files.retain(|path| {
        path.extension()
            .is_some_and(|e| extensions.iter().any(|x| e == *x))
    });
    files.sort();
    Ok(files)
}

/// Length of the header that a file begins with. The engine makes files of its version 2, but one
/// that a crash left without a header it begins anew in version 1, which has no alignment.
fn header_bytes(file: &[u8]) -> usize {
    match file.get(FILE_MAGIC.len()..ALIGNMENT_AT) {
        Some(version) if version == 1u64.to_be_bytes() => ALIGNMENT_AT,
        _ => FILE_HEADER_BYTES,
    }
}

/// The first file whose header is damaged in a way that the engine does not bear. One that says
/// that its batches are aligned, which none is, ends the process when it asks for more memory than
/// there is. The newest file is taken for an empty one when its header is none: a torn write leaves
/// the old sector there, which has nothing, and whatever else stands there is damage.
pub(super) fn garbled_file(dir: &Path) -> io::Result<Option<PathBuf>> {
    for path in numbered(dir, &[APPENDED, REWRITTEN])? {
        let mut header = Vec::with_capacity(FILE_HEADER_BYTES);
        let file = fs::File::open(&path)?;
        file.take(FILE_HEADER_BYTES as u64)
            .read_to_end(&mut header)?;
        header.truncate(header_bytes(&header));
        let alignment = header.get(ALIGNMENT_AT..).unwrap_or_default();
        let magic = &header[..header.len().min(FILE_MAGIC.len())];
        let is_written = FILE_MAGIC.starts_with(magic) || header.iter().all(|b| *b == 0);
        if !is_written || alignment.iter().any(|b| *b != 0) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Where the batch at `start` says that it ends. Part of what it says may have been in a sector
/// that did not arrive.
fn announced_end(start: usize, batch: &[u8]) -> Option<usize> {
    let header: [u8; 8] = batch.get(..8)?.try_into().ok()?;
    let length = usize::try_from(u64::from_be_bytes(header) >> 8).ok()?;
    if length < BATCH_HEADER_BYTES + BATCH_CHECKSUM_BYTES {
        return None;
    }
    start.checked_add(length)
}
