//! Inspects the log files before raft-engine opens them, to distinguish torn writes from damage.
//!
//! The engine truncates anything unreadable at the end of its newest file. That is correct for a
//! torn write, but hides damage. Two facts distinguish them:
//! - A batch is started only after the previous one is acknowledged. An unreadable batch followed
//!   by a later one is therefore damaged.
//! - A disk writes whole sectors. A torn write lacks at least one sector, which reads as zeros or
//!   lies beyond the end of the file. An unreadable last batch with all its sectors is damaged.
//!
//! One case is ambiguous: a damaged last batch with an all-zero sector is treated as torn.
//!
//! The module also rejects file headers that would crash the engine. It writes to a file only to
//! undo the engine's truncation.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::codec::{self, StateRecord};

/// Extension of the files that batches are appended to.
const APPENDED: &str = "raftlog";
/// Extension of the files that receive the live data of purged files.
const REWRITTEN: &str = "rewrite";
/// The engine's file header, at its longest.
const FILE_HEADER_BYTES: usize = 69;
/// The magic bytes of the file header.
const FILE_MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
/// The offset of the header's last field, the batch alignment.
const ALIGNMENT_AT: usize = FILE_HEADER_BYTES - 8;
/// The engine's batch header: length and compression type in 8 bytes, offset of its index in 8.
const BATCH_HEADER_BYTES: usize = 16;
/// The engine's checksum after the state record, which is always the last item of a batch.
const BATCH_CHECKSUM_BYTES: usize = 4;
/// The unit that every disk writes whole.
const SECTOR_BYTES: usize = 512;

/// The newest file as it was before the engine opened it.
#[derive(Debug, Default)]
pub(super) struct NewestFile {
    path: Option<PathBuf>,
    bytes: Vec<u8>,
    /// Every valid state record, with the offset of its end.
    states: Vec<(usize, StateRecord)>,
}

/// The data after the last readable batch.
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
        Ok(Self { path, bytes, states })
    }

    /// Undoes the engine's truncation of a rejected log. Otherwise, the next start would find a
    /// clean end, and the data after the damage would be lost.
    pub(super) fn undo_truncation(&self) -> io::Result<()> {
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

    /// Classifies the data after `readable`, the last state record that the engine returned.
    pub(super) fn tail(&self, readable: &StateRecord) -> Tail {
        // The log ID is meaningless until a batch has been read.
        let same_log =
            |record: &StateRecord| readable.batch == 0 || record.log_id == readable.log_id;
        let records = || self.states.iter().filter(|(_, record)| same_log(record));
        let newest = records().map(|(_, record)| record.batch).max().unwrap_or(0);
        let next = readable.batch + 1;
        if newest > next {
            let text = format!("batch {next} is unreadable although batch {newest} follows it");
            return Tail::Damaged(text);
        }

        let end_of = |batch: u64| {
            let found = records().rfind(|(_, record)| record.batch == batch);
            found.map(|(end, _)| end + BATCH_CHECKSUM_BYTES)
        };
        let start = end_of(readable.batch).unwrap_or(header_bytes(&self.bytes));
        let rest = self.bytes.get(start..).unwrap_or_default();
        if rest.iter().all(|byte| *byte == 0) {
            return Tail::Clean;
        }

        let end = codec::find_next_state(rest, readable);
        let is_complete = match end.map(|end| start + end + BATCH_CHECKSUM_BYTES) {
            Some(end) => self.has_sectors(first_nonzero(start, end), end),
            None => announced_end(start, rest).is_some_and(|end| self.has_sectors(start, end)),
        };
        if !is_complete {
            return Tail::Torn;
        }
        Tail::Damaged(format!("batch {next} fails its check although it is all there"))
    }

    /// Returns whether every sector in the range has a non-zero byte.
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

/// Returns the offset of a batch's first non-zero byte. Its length prefix has leading zeros, which
/// may be the only bytes in its first sector.
fn first_nonzero(start: usize, end: usize) -> usize {
    let length = ((end - start) as u64) << 8;
    start + length.leading_zeros() as usize / 8
}

/// Lists the files in `dir` with one of these extensions, ordered by sequence number.
fn numbered(dir: &Path, extensions: &[&str]) -> io::Result<Vec<PathBuf>> {
    let paths: io::Result<Vec<PathBuf>> = fs::read_dir(dir)?.map(|e| Ok(e?.path())).collect();
    let mut files = paths?;
    files.retain(|path| path.extension().is_some_and(|e| extensions.iter().any(|x| e == *x)));
    files.sort();
    Ok(files)
}

/// Returns the length of a file's header. The engine creates version 2 files, but if a crash leaves
/// one without a header, it writes a version 1 header, which has no alignment field.
fn header_bytes(file: &[u8]) -> usize {
    match file.get(FILE_MAGIC.len()..ALIGNMENT_AT) {
        Some(version) if version == 1u64.to_be_bytes() => ALIGNMENT_AT,
        _ => FILE_HEADER_BYTES,
    }
}

/// Returns the first file with header damage that the engine would mishandle.
///
/// The alignment is always zero here, and a corrupt value can make the engine abort on a huge
/// allocation. The engine also treats a newest file with an invalid header as empty, although a
/// torn write leaves only zeros there.
pub(super) fn find_bad_header(dir: &Path) -> io::Result<Option<PathBuf>> {
    for path in numbered(dir, &[APPENDED, REWRITTEN])? {
        let mut header = Vec::with_capacity(FILE_HEADER_BYTES);
        let file = fs::File::open(&path)?;
        file.take(FILE_HEADER_BYTES as u64).read_to_end(&mut header)?;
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

/// Returns the end of the batch at `start` according to its length prefix, which may be torn.
fn announced_end(start: usize, batch: &[u8]) -> Option<usize> {
    let header: [u8; 8] = batch.get(..8)?.try_into().ok()?;
    let length = usize::try_from(u64::from_be_bytes(header) >> 8).ok()?;
    if length < BATCH_HEADER_BYTES + BATCH_CHECKSUM_BYTES {
        return None;
    }
    start.checked_add(length)
}
