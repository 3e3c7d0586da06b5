//! The record of a volume's last backup, in a file beside its data. These functions block.
//!
//! The file is on the disk of the data, where no container sees it, so it goes back with that disk.
//! It is durable before the backup exists. A backup with a higher number than the record's
//! therefore proves that the disk is older. See `design/data-history.md`.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use atomic_write_file::AtomicWriteFile;
use types::data_history::{Cause, Position};

const FILE: &str = "swarmd-history";

/// Orders the backups of replicas that share a copy, each of which reads the file and replaces it.
static WRITING: Mutex<()> = Mutex::new(());

/// Returns the position of the last backup of the volume with this
/// [home](crate::VolumeStorage::home), or `None` if the record is missing or damaged.
///
/// # Errors
/// If the file cannot be read now, which says nothing about its content.
pub fn read(home: &Path) -> io::Result<Option<Position>> {
    match fs::read(home.join(FILE)) {
        Ok(bytes) => Ok(decode(&bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound && home.is_dir() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns why a volume with this record does not continue the backup with `number`, if it does
/// not.
pub fn shortfall(record: Option<Position>, number: u64) -> Option<Cause> {
    match record {
        None => Some(Cause::NoRecord),
        Some(record) => (record.number < number).then_some(Cause::OlderDisk),
    }
}

/// Stores a position durably, unless the record has a higher number.
///
/// # Errors
/// If the file cannot be written. It then has its previous content.
pub fn advance(home: &Path, position: Position) -> io::Result<()> {
    let _in_order = WRITING.lock().unwrap_or_else(PoisonError::into_inner);
    if read(home)?.is_some_and(|stored| stored.number >= position.number) {
        return Ok(());
    }

    let mut file = AtomicWriteFile::open(home.join(FILE))?;
    file.write_all(encode(position).as_bytes())?;
    file.commit()
}

/// The line is there twice, so that a damaged digit does not pass for an older disk.
fn encode(Position { generation, number }: Position) -> String {
    format!("{generation} {number}\n").repeat(2)
}

fn decode(bytes: &[u8]) -> Option<Position> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (generation, number) = text.lines().next()?.split_once(' ')?;
    let position = Position { generation: generation.parse().ok()?, number: number.parse().ok()? };
    (encode(position) == text).then_some(position)
}

#[cfg(test)]
mod tests {
    use super::*;

    const POSITION: Position = Position { generation: 7, number: 250 };

    #[test]
    fn a_cut_or_changed_record_is_damaged_and_not_older() {
        let whole = encode(POSITION).into_bytes();
        assert_eq!(decode(&whole), Some(POSITION));

        for index in 0..whole.len() {
            assert_eq!(decode(&whole[..index]), None);

            let mut changed = whole.clone();
            changed[index] = b'1';
            assert_eq!(decode(&changed), None);
        }
    }

    #[test]
    fn only_a_lower_number_shows_an_older_disk() {
        assert_eq!(shortfall(Some(POSITION), 251), Some(Cause::OlderDisk));
        assert_eq!(shortfall(Some(POSITION), 250), None);
        assert_eq!(shortfall(Some(POSITION), 249), None);
        assert_eq!(shortfall(None, 250), Some(Cause::NoRecord));
    }
}
