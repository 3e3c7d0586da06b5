//! Observes whether the node's volumes continue their backups: the records beside them, and whether
//! they are empty when a task starts. The leader judges. See `design/data-history.md`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use executor::volume_files::{holds_bytes, may_hold_files};
use executor::{Volume, VolumeStorage, backup_record};
use types::TaskId;
use volume_replica::ReplicatedVolume;
use wire::swarm::v1::{EmptyBackup, MissedNumber, RecordedNumber, SetbackCause};

/// Returns the numbers that the records beside the volumes have not reached. A record that cannot
/// be read now has missed nothing.
pub(crate) async fn missed_numbers(
    volumes: &[Volume],
    expected: &[RecordedNumber],
) -> Vec<MissedNumber> {
    let with_home = |expected: &RecordedNumber| {
        let volume = volumes.iter().find(|volume| volume.name == expected.volume)?;
        Some((expected.clone(), volume.storage.home()?.to_owned()))
    };
    let homes: Vec<_> = expected.iter().filter_map(with_home).collect();
    if homes.is_empty() {
        return Vec::new();
    }

    let compare = |(expected, home): (RecordedNumber, PathBuf)| {
        let record = backup_record::read(&home).ok()?;
        let cause = SetbackCause::from(Some(backup_record::shortfall(record, expected.number)?));
        Some(MissedNumber { expected: Some(expected), cause: cause.into() })
    };
    let compare_all = move || homes.into_iter().filter_map(compare).collect();
    tokio::task::spawn_blocking(compare_all).await.unwrap_or_default()
}

/// Returns the names of the volumes that are known to hold no file.
pub(crate) async fn empty_volumes(mut volumes: Vec<Volume>) -> Vec<String> {
    if volumes.is_empty() {
        return Vec::new();
    }

    let search = tokio::task::spawn_blocking(move || {
        volumes.retain(|volume| data_directory(volume).is_some_and(|dir| !may_hold_files(&dir)));
        volumes.into_iter().map(|volume| volume.name).collect()
    });
    search.await.unwrap_or_default()
}

/// Returns the IDs of the empty backups whose volumes have data now.
pub(crate) async fn outgrown_backups(volumes: &[Volume], empty: &[EmptyBackup]) -> Vec<String> {
    let with_volume = |backup: &EmptyBackup| {
        let volume = volumes.iter().find(|volume| volume.name == backup.volume)?;
        Some((backup.id.clone(), volume.clone()))
    };
    let mut watched: Vec<_> = empty.iter().filter_map(with_volume).collect();
    if watched.is_empty() {
        return Vec::new();
    }

    let search = tokio::task::spawn_blocking(move || {
        watched.retain(|(_, volume)| data_directory(volume).is_some_and(|dir| holds_bytes(&dir)));
        watched.into_iter().map(|(id, _)| id).collect()
    });
    search.await.unwrap_or_default()
}

/// The engine's directory of a replicated volume is empty while its data is not mounted there.
fn data_directory(volume: &Volume) -> Option<PathBuf> {
    match &volume.storage {
        VolumeStorage::Local(path) => match ReplicatedVolume::at(path.parent()?).ok()? {
            Some(replicated) => replicated.is_bound().then(|| replicated.group_data()),
            None => Some(path.clone()),
        },
        VolumeStorage::HostPath { path, .. } => Some(path.clone()),
        VolumeStorage::Memory | VolumeStorage::External => None,
    }
}

/// The volumes that were empty before the containers of tasks were created. The engine then fills
/// them with the files of the image, so they are no longer empty at the start.
#[derive(Debug, Clone, Default)]
pub(crate) struct EmptyAtCreation(Arc<Mutex<BTreeMap<TaskId, Vec<String>>>>);

impl EmptyAtCreation {
    pub(crate) fn remember(&self, task: TaskId, volumes: Vec<String>) {
        if !volumes.is_empty() {
            self.lock().insert(task, volumes);
        }
    }

    pub(crate) fn of(&self, task: TaskId) -> Vec<String> {
        self.lock().get(&task).cloned().unwrap_or_default()
    }

    pub(crate) fn forget(&self, task: TaskId) {
        self.lock().remove(&task);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, Vec<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use types::data_history::Position;

    use super::*;

    #[tokio::test]
    async fn a_record_misses_only_the_numbers_of_later_backups() {
        let home = tempfile::tempdir().unwrap();
        let storage = VolumeStorage::Local(home.path().join("_data"));
        let volumes = [Volume { name: "data".to_owned(), storage }];
        let causes = async |volume: &str, number| -> Vec<SetbackCause> {
            let expected = [RecordedNumber { volume: volume.to_owned(), slot: 1, number }];
            missed_numbers(&volumes, &expected).await.iter().map(MissedNumber::cause).collect()
        };
        assert_eq!(causes("data", 5).await, [SetbackCause::NoRecord]);

        for number in [5, 4] {
            backup_record::advance(home.path(), Position { generation: 1, number }).unwrap();
        }
        assert_eq!(causes("data", 5).await, []);
        assert_eq!(causes("data", 6).await, [SetbackCause::OlderDisk]);
        assert_eq!(causes("removed", 6).await, []);
    }
}
