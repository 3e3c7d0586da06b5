//! The backup file of the cluster state: a header line, a snapshot and a checksum.
//!
//! ```text
//! swarmd-backup 1 TIME_NS TERM PROGRAM_VERSION MANAGER_ADDRESS...\n
//! the snapshot stream
//! CRC-32C of all preceding bytes (4 bytes, big-endian)
//! ```
//!
//! A cluster with autolock writes format 2, in which each chunk of the stream is sealed with the
//! unlock key and prefixed with its 4-byte length. The associated data is the header line and the
//! chunk number. The stream has its own end marker, so truncation is detected.

use bytes::Bytes;
use cluster_state::State;
use seal::{Key, OVERHEAD_BYTES, OpenError, Opener, Sealer};
use types::Timestamp;

use crate::snapshot::{self, SnapshotError};

const MAGIC: &str = "swarmd-backup ";
const FORMAT: &str = "1";
const SEALED_FORMAT: &str = "2";
const CHECKSUM_BYTES: usize = 4;

/// The metadata of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// When it was taken.
    pub taken_at: Timestamp,
    /// The raft term of the leader that took it.
    pub term: u64,
    /// Version of the program that took it.
    pub version: String,
    /// The addresses of the managers at that time.
    pub managers: Vec<String>,
}

/// Why a file cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup.
    #[error("it is not a file of `swarmctl cluster backup`; unpack it first if it is compressed")]
    NoBackup,
    /// Its format or its feature level is unknown.
    #[error("it was taken by a newer version of swarmd; restore it with that one")]
    Newer,
    /// Bytes are missing or wrong.
    #[error("it is cut short or damaged; take another copy of it")]
    Damaged,
    /// The backup is encrypted, and no key was given.
    #[error("it is encrypted; give the unlock key of its cluster with --unlock-key-file")]
    Sealed,
    /// The backup is encrypted with a different key.
    #[error("this is not the unlock key that its cluster had when it was taken")]
    WrongKey,
    /// It cannot be read.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// Writes a backup in chunks. It is encrypted if the cluster has an unlock key.
///
/// # Errors
/// Returns the first error of `out`.
pub fn write<E>(
    header: &Header,
    state: &State,
    mut out: impl FnMut(Bytes) -> Result<(), E>,
) -> Result<(), E> {
    let Header { taken_at, term, version, managers } = header;
    let managers = managers.join(" ");
    let key = state.cluster().and_then(|cluster| seal::unlock_key(cluster));
    let format = key.as_ref().map_or(FORMAT, |_| SEALED_FORMAT);
    let line = format!("{MAGIC}{format} {} {term} {version} {managers}\n", taken_at.0);

    let mut sealer = key.as_ref().map(Sealer::new);
    let stored = |(number, chunk): (u64, Bytes)| {
        let Some(sealer) = &mut sealer else {
            return chunk;
        };
        let mut record = ((chunk.len() + OVERHEAD_BYTES) as u32).to_be_bytes().to_vec();
        sealer.seal(&associated_data(line.as_bytes(), number), &chunk, &mut record);
        record.into()
    };
    let chunks = (0..).zip(snapshot::Writer::new(state)).map(stored);

    let mut checksum = 0;
    for chunk in std::iter::once(line.clone().into()).chain(chunks) {
        checksum = crc32c::crc32c_append(checksum, &chunk);
        out(chunk)?;
    }
    out(Bytes::copy_from_slice(&checksum.to_be_bytes()))
}

/// Reads a backup.
///
/// # Errors
/// Fails if the file is damaged, has an unknown format, or is encrypted and `key` does not match.
pub fn read(
    mut file: impl std::io::Read,
    key: Option<&Key>,
) -> Result<(Header, State), BackupError> {
    use std::io::Read;

    let mut bytes = Vec::new();
    file.by_ref().take(MAGIC.len() as u64).read_to_end(&mut bytes)?;
    if !bytes.starts_with(MAGIC.as_bytes()) {
        return Err(BackupError::NoBackup);
    }
    file.read_to_end(&mut bytes)?;
    // Verify the checksum first, so that damage is not mistaken for a newer format.
    let content = verify_checksum(&bytes).ok_or(BackupError::Damaged)?;
    let line_end = content.iter().position(|byte| *byte == b'\n');
    let (line, stream) = content.split_at(line_end.ok_or(BackupError::Damaged)? + 1);
    let (header, is_sealed) = read_header(line).ok_or(BackupError::Newer)?;
    let opened = is_sealed.then(|| open(line, stream, key)).transpose()?;
    let stream = opened.as_deref().unwrap_or(stream);
    let mut reader = snapshot::Reader::new();
    let fed = stream.chunks(snapshot::FRAME_BYTES).try_for_each(|chunk| reader.feed(chunk));
    match fed.and_then(|()| reader.finish()) {
        Ok(state) => Ok((header, state)),
        Err(SnapshotError::Format { .. } | SnapshotError::Unknown) => Err(BackupError::Newer),
        Err(_) => Err(BackupError::Damaged),
    }
}

fn associated_data(line: &[u8], number: u64) -> Vec<u8> {
    [line, &number.to_be_bytes()].concat()
}

/// Decrypts the records and returns the snapshot stream.
fn open(line: &[u8], mut records: &[u8], key: Option<&Key>) -> Result<Vec<u8>, BackupError> {
    let mut opener = Opener::new(vec![key.ok_or(BackupError::Sealed)?.clone()]);
    let (mut stream, mut number) = (Vec::with_capacity(records.len()), 0);
    while let Some((length, rest)) = records.split_first_chunk() {
        let split = rest.split_at_checked(u32::from_be_bytes(*length) as usize);
        let (record, rest) = split.ok_or(BackupError::Damaged)?;
        match opener.open(&associated_data(line, number), record) {
            Ok(chunk) => stream.extend(chunk),
            Err(OpenError::NoKey) => return Err(BackupError::WrongKey),
            Err(OpenError::Broken) => return Err(BackupError::Damaged),
        }
        (records, number) = (rest, number + 1);
    }
    Ok(stream)
}

/// Verifies the trailing checksum, and returns the file's content without it.
pub fn verify_checksum(file: &[u8]) -> Option<&[u8]> {
    let (content, checksum) = file.split_last_chunk::<CHECKSUM_BYTES>()?;
    (crc32c::crc32c(content) == u32::from_be_bytes(*checksum)).then_some(content)
}

/// Parses the header line. Also returns whether the stream is encrypted.
fn read_header(line: &[u8]) -> Option<(Header, bool)> {
    let words: Vec<_> = str::from_utf8(line).ok()?.split_whitespace().collect();
    let [_, format @ (FORMAT | SEALED_FORMAT), taken_at, term, version, ref managers @ ..] =
        words[..]
    else {
        return None;
    };
    let header = Header {
        taken_at: Timestamp(taken_at.parse().ok()?),
        term: term.parse().ok()?,
        version: version.escape_debug().to_string(),
        managers: managers.iter().map(|addr| addr.escape_debug().to_string()).collect(),
    };
    Some((header, format == SEALED_FORMAT))
}
