//! Stores the generations of the node's volumes, in one file beside the data of each volume.
//!
//! The file lives as long as the volume, and outlives the state directory and the node's identity.
//! Containers, backups and moves never see it. The leader decides its content, and uses it to tell
//! the current copy of a volume from superseded ones. See `design/volumes.md`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use atomic_write_file::AtomicWriteFile;
use executor::Volume;
use prost::Message;
use wire::swarm::v1::{CopyRecord, CopyRecords};

const FILE: &str = "swarmd-generation";

/// Orders the updates of reports and of starting tasks, each of which reads a file and replaces it.
static WRITING: Mutex<()> = Mutex::new(());

/// The directories that hold the records of some volumes, by volume name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Homes(BTreeMap<String, PathBuf>);

impl Homes {
    pub(crate) fn of(volumes: &[Volume]) -> Self {
        let name_and_home =
            |volume: &Volume| Some((volume.name.clone(), volume.storage.home()?.to_owned()));
        Self(volumes.iter().filter_map(name_and_home).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads the records of each volume that has any.
    pub(crate) async fn read(&self) -> Vec<CopyRecords> {
        let homes = self.0.clone();
        let read_all =
            move || homes.iter().filter_map(|(name, home)| read_records(name, home)).collect();
        tokio::task::spawn_blocking(read_all).await.unwrap_or_default()
    }

    /// Stores the leader's records durably, and returns whether any has changed.
    ///
    /// # Errors
    /// If a file cannot be written. The others are written nevertheless.
    pub(crate) async fn store(&self, updates: CopyRecords) -> io::Result<bool> {
        let homes = self.0.clone();
        let store_all = move || {
            let _in_order = WRITING.lock().unwrap_or_else(PoisonError::into_inner);

            let mut results = Vec::new();
            for record in &updates.records {
                if let Some(home) = homes.get(&record.volume) {
                    results.push(store_record(home, &updates.cluster_id, record));
                }
            }

            let mut has_changed = false;
            for result in results {
                has_changed |= result?;
            }
            Ok(has_changed)
        };
        tokio::task::spawn_blocking(store_all).await?
    }
}

/// Returns the records of a volume. A file that is missing or unreadable means no generation.
fn read_records(volume: &str, home: &Path) -> Option<CopyRecords> {
    let bytes = fs::read(home.join(FILE)).ok()?;
    let mut stored = CopyRecords::decode(bytes.as_slice()).ok()?;

    // The directory may be a renamed copy of another volume's.
    stored.records.retain(|record| record.volume == volume);
    (!stored.records.is_empty()).then_some(stored)
}

/// Stores `new` unless its slot has the same or a later record. Returns whether it was stored.
fn store_record(home: &Path, cluster_id: &str, new: &CopyRecord) -> io::Result<bool> {
    let stored = read_records(&new.volume, home).filter(|stored| stored.cluster_id == cluster_id);
    let mut records = stored.unwrap_or_default().records;

    // The answers to a report and to a start can arrive in either order.
    let is_known = |old: &CopyRecord| old == new || old.generation > new.generation;
    if records.iter().any(|old| old.slot == new.slot && is_known(old)) {
        return Ok(false);
    }

    records.retain(|old| old.slot != new.slot);
    records.push(new.clone());
    let cluster_id = cluster_id.to_owned();
    let bytes = CopyRecords { cluster_id, records }.encode_to_vec();

    match replace_atomically(home, &bytes) {
        // A volume is often moved because its disk is full. Its file has a block already.
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            overwrite_in_place(home, &bytes)?
        }
        replaced => replaced?,
    }
    Ok(true)
}

fn replace_atomically(home: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = AtomicWriteFile::open(home.join(FILE))?;
    file.write_all(bytes)?;
    file.commit()
}

fn overwrite_in_place(home: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).open(home.join(FILE))?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use executor::VolumeStorage;

    use super::*;

    fn homes(name: &str, dir: &Path) -> Homes {
        Homes::of(&[Volume {
            name: name.to_owned(),
            storage: VolumeStorage::Local(dir.join("_data")),
        }])
    }

    fn records(cluster_id: &str, all: &[(u64, u64)]) -> CopyRecords {
        let record = |&(slot, generation): &(u64, u64)| CopyRecord {
            volume: "data".to_owned(),
            slot,
            generation,
            ..CopyRecord::default()
        };
        CopyRecords { cluster_id: cluster_id.to_owned(), records: all.iter().map(record).collect() }
    }

    #[tokio::test]
    async fn a_record_is_replaced_only_by_a_newer_one_or_by_another_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let homes = homes("data", dir.path());
        assert!(homes.store(records("a", &[(1, 5), (2, 3)])).await.unwrap());
        assert!(!homes.store(records("a", &[(1, 4), (2, 3)])).await.unwrap());
        assert!(homes.store(records("a", &[(2, 6)])).await.unwrap());
        assert_eq!(homes.read().await, [records("a", &[(1, 5), (2, 6)])]);
        assert!(homes.store(records("b", &[(1, 1)])).await.unwrap());
        assert_eq!(homes.read().await, [records("b", &[(1, 1)])]);
    }

    #[tokio::test]
    async fn a_damaged_file_and_that_of_another_volume_hold_no_generation() {
        let dir = tempfile::tempdir().unwrap();
        let own = homes("data", dir.path());
        own.store(records("a", &[(1, 5)])).await.unwrap();
        assert_eq!(homes("other", dir.path()).read().await, []);
        fs::write(dir.path().join(FILE), [0xff; 9]).unwrap();
        assert_eq!(own.read().await, []);
        assert!(own.store(records("a", &[(1, 5)])).await.unwrap());
    }

    #[test]
    fn a_longer_file_is_overwritten_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let (long, short) = (records("a", &[(1, 5), (2, 3)]), records("a", &[(1, 6)]));
        replace_atomically(dir.path(), &long.encode_to_vec()).unwrap();
        overwrite_in_place(dir.path(), &short.encode_to_vec()).unwrap();
        assert_eq!(read_records("data", dir.path()), Some(short));
    }
}
