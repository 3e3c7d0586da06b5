//! The encryption layer of snapshot files. A file is either plaintext or sealed in blocks:
//!
//! ```text
//! header  "SWSEAL" version 0 | key id 8 | CRC-32C u32
//! block*  a sealed record of up to 64 KiB; the key id and block number are its associated data
//! ```
//!
//! Higher layers and receiving peers see plaintext, because each manager has its own keys. The
//! checksum distinguishes a damaged header from a missing key. The snapshot's own trailer detects
//! missing final blocks.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use seal::{KEY_ID_BYTES, Key, OVERHEAD_BYTES, Opener, Sealer};

use super::{SnapshotError, damaged, io_error};
use crate::keys::{Keys, Lease};

const MAGIC: [u8; 8] = *b"SWSEAL\x01\x00";
const HEADER_BYTES: usize = MAGIC.len() + KEY_ID_BYTES + 4;
const BLOCK_BYTES: u64 = 64 << 10;
const SEALED_BLOCK_BYTES: u64 = BLOCK_BYTES + OVERHEAD_BYTES as u64;

/// A file to be read.
#[derive(Debug)]
pub(super) struct Source {
    file: File,
    key: Option<Key>,
    len: u64,
}

/// Reads a [`Source`] from its beginning. Errors of kind `InvalidData` mean damage.
#[derive(Debug)]
pub(super) struct Reader {
    source: Source,
    next: u64,
    block: Cursor<Vec<u8>>,
}

/// A file being written, with the key that was current when it was opened.
#[derive(Debug)]
pub(super) struct Sink {
    file: File,
    sealer: Option<Sealer>,
    /// Whole blocks so far.
    blocks: u64,
    /// The current, incomplete block.
    block: Vec<u8>,
    _lease: Lease,
}

fn header(id: &[u8]) -> Vec<u8> {
    let mut header = [&MAGIC, id].concat();
    header.extend(crc32c::crc32c(&header).to_be_bytes());
    header
}

fn context(key: &Key, number: u64) -> Vec<u8> {
    [&MAGIC[..], &key.id(), &number.to_be_bytes()].concat()
}

/// Where a block begins in its file.
fn position(is_sealed: bool, number: u64) -> u64 {
    if is_sealed { HEADER_BYTES as u64 + number * SEALED_BLOCK_BYTES } else { number * BLOCK_BYTES }
}

// === impl Source ===

impl Source {
    pub(super) fn open(path: &Path, keys: &Keys) -> Result<Self, SnapshotError> {
        let failed = |error| io_error("read", path, error);
        // Collect the keys before and after opening, because a key rotation may run concurrently.
        let mut known = keys.all();
        let file = File::open(path).map_err(failed)?;
        known.extend(keys.all());
        let len = file.metadata().map_err(failed)?.len();

        let mut found = Vec::new();
        let mut beginning = (&file).take(HEADER_BYTES as u64);
        beginning.read_to_end(&mut found).map_err(failed)?;
        let Some(rest) = found.strip_prefix(&MAGIC) else {
            return Ok(Self { file, key: None, len });
        };

        let Some(id) = rest.get(..KEY_ID_BYTES).filter(|id| header(id) == found) else {
            return Err(damaged(path, "its header fails its check"));
        };
        let Some(key) = known.into_iter().find(|key| key.id() == id) else {
            return Err(SnapshotError::NoKey { path: path.to_owned() });
        };

        let sealed = len.saturating_sub(HEADER_BYTES as u64);
        let last_block_bytes = (sealed % SEALED_BLOCK_BYTES).saturating_sub(OVERHEAD_BYTES as u64);
        Ok(Self {
            file,
            key: Some(key),
            len: sealed / SEALED_BLOCK_BYTES * BLOCK_BYTES + last_block_bytes,
        })
    }

    /// Returns the length of the plaintext.
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Returns the key that encrypts the file.
    pub(super) fn key(&self) -> Option<&Key> {
        self.key.as_ref()
    }

    /// Reads up to `bytes_max` bytes of plaintext at `offset`.
    pub(super) fn read_at(&self, offset: u64, bytes_max: u64) -> io::Result<Vec<u8>> {
        let end = offset.saturating_add(bytes_max).min(self.len);
        let (mut bytes, mut at) = (Vec::new(), offset);
        while at < end {
            let block = self.block(at / BLOCK_BYTES)?;
            let from = at % BLOCK_BYTES;
            let count = (end - at).min(BLOCK_BYTES - from);
            bytes.extend_from_slice(&block[from as usize..(from + count) as usize]);
            at += count;
        }
        Ok(bytes)
    }

    pub(super) fn into_reader(self) -> Reader {
        Reader { source: self, next: 0, block: Cursor::default() }
    }

    /// Returns a block's plaintext, which is empty past the end.
    fn block(&self, number: u64) -> io::Result<Vec<u8>> {
        let length = self.len.saturating_sub(number * BLOCK_BYTES);
        let length = length.min(BLOCK_BYTES) as usize;
        let key = self.key.as_ref().filter(|_| length > 0);
        let mut bytes = vec![0; length + key.map_or(0, |_| OVERHEAD_BYTES)];
        let at = position(key.is_some(), number);
        self.file.read_exact_at(&mut bytes, at)?;
        let Some(key) = key else { return Ok(bytes) };
        let opened = Opener::new(vec![key.clone()]).open(&context(key, number), &bytes);
        opened.map_err(|_| {
            let text = format!("block {number} fails its check");
            io::Error::new(io::ErrorKind::InvalidData, text)
        })
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.block.position() == self.block.get_ref().len() as u64 {
            self.block = Cursor::new(self.source.block(self.next)?);
            self.next += 1;
        }
        self.block.read(buffer)
    }
}

// === impl Sink ===

impl Sink {
    /// Writes `file` from its beginning.
    pub(super) fn new(file: File, lease: Lease) -> io::Result<Self> {
        Self::at_block(file, lease, 0, Vec::new())
    }

    /// Resumes writing after `len` bytes. `source` must be the same file, with the lease's key.
    pub(super) fn resume(file: File, lease: Lease, source: &Source, len: u64) -> io::Result<Self> {
        debug_assert_eq!(source.key(), lease.key.as_ref());
        let blocks = len / BLOCK_BYTES;
        let block = source.read_at(blocks * BLOCK_BYTES, len % BLOCK_BYTES)?;
        Self::at_block(file, lease, blocks, block)
    }

    fn at_block(file: File, lease: Lease, blocks: u64, block: Vec<u8>) -> io::Result<Self> {
        if let Some(key) = &lease.key {
            file.write_all_at(&header(&key.id()), 0)?;
        }
        file.set_len(position(lease.key.is_some(), blocks))?;
        let mut sink = Self {
            file,
            sealer: lease.key.as_ref().map(Sealer::new),
            blocks,
            block,
            _lease: lease,
        };
        io::Write::flush(&mut sink)?;
        Ok(sink)
    }

    /// Returns the number of plaintext bytes written.
    pub(super) fn len(&self) -> u64 {
        self.blocks * BLOCK_BYTES + self.block.len() as u64
    }

    /// Flushes and syncs the file.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        io::Write::flush(self)?;
        self.file.sync_all()
    }
}

impl io::Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.block.len() as u64 == BLOCK_BYTES {
            self.flush()?;
            self.blocks += 1;
            self.block.clear();
        }
        let count = bytes.len().min(BLOCK_BYTES as usize - self.block.len());
        self.block.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    /// Writes the incomplete last block. A later flush overwrites it.
    fn flush(&mut self) -> io::Result<()> {
        let at = position(self.sealer.is_some(), self.blocks);
        match &mut self.sealer {
            Some(sealer) if !self.block.is_empty() => {
                let (context, mut record) = (context(sealer.key(), self.blocks), Vec::new());
                sealer.seal(&context, &self.block, &mut record);
                self.file.write_all_at(&record, at)
            }
            _ => self.file.write_all_at(&self.block, at),
        }
    }
}
