//! Finds out when the node's superseded copies were last written to.
//!
//! A node that was cut off may have acknowledged writes after its volume was restored elsewhere.
//! The leader compares these times with that of the restored backup.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use executor::{Volume, VolumeStorage};
use tokio::time::Instant;
use wire::swarm::v1::{CopyRecords, LastWrite};

/// How many entries of a volume one search looks at, beginning at its top.
const ENTRIES_MAX: usize = 100_000;

/// When a copy is searched for the second time. Its task may have been stopping at the first.
const SECOND_SEARCH_DELAY: Duration = Duration::from_secs(2 * 60);

struct Found {
    time_ns: u64,
    /// When the copy is searched again, if it is.
    repeat_at: Option<Instant>,
}

/// The results of the searches, by volume name.
#[derive(Default)]
pub(crate) struct LastWrites(BTreeMap<String, Found>);

impl LastWrites {
    /// Returns the time of the last write to each volume whose records are all superseded.
    pub(crate) async fn of(
        &mut self,
        volumes: &[Volume],
        copies: &[CopyRecords],
    ) -> Vec<LastWrite> {
        let superseded: Vec<_> = copies
            .iter()
            .filter(|stored| stored.records.iter().all(|record| !record.current))
            .filter_map(|stored| Some(stored.records.first()?.volume.as_str()))
            .collect();
        self.0.retain(|name, _| superseded.contains(&name.as_str()));

        for volume in volumes.iter().filter(|volume| superseded.contains(&volume.name.as_str())) {
            let repeat_at = match self.0.get(&volume.name).map(|found| found.repeat_at) {
                None => Some(Instant::now() + SECOND_SEARCH_DELAY),
                Some(Some(time)) if time <= Instant::now() => None,
                Some(_) => continue,
            };
            let Some(directory) = directory_of(volume) else {
                continue;
            };

            let search = tokio::task::spawn_blocking(move || newest_write(directory));
            let time_ns = search.await.unwrap_or_default();
            self.0.insert(volume.name.clone(), Found { time_ns, repeat_at });
        }

        self.0
            .iter()
            .map(|(name, found)| LastWrite { volume: name.clone(), time_ns: found.time_ns })
            .collect()
    }
}

fn directory_of(volume: &Volume) -> Option<PathBuf> {
    match &volume.storage {
        VolumeStorage::Local(path) | VolumeStorage::HostPath { path, .. } => Some(path.clone()),
        VolumeStorage::Memory | VolumeStorage::External => None,
    }
}

/// Returns the latest modification time in a tree, in nanoseconds. It follows no link in it.
fn newest_write(root: PathBuf) -> u64 {
    let mut newest = root.metadata().and_then(|meta| meta.modified()).unwrap_or(UNIX_EPOCH);
    let mut unread = VecDeque::from([root]);
    let mut remaining = ENTRIES_MAX;

    while remaining > 0
        && let Some(directory) = unread.pop_front()
    {
        for entry in directory.read_dir().into_iter().flatten().flatten().take(remaining) {
            remaining -= 1;
            let Ok(meta) = entry.metadata() else {
                continue;
            };

            newest = newest.max(meta.modified().unwrap_or(UNIX_EPOCH));
            if meta.is_dir() {
                unread.push_back(entry.path());
            }
        }
    }

    let since_epoch = newest.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::CopyRecord;

    use super::*;

    #[tokio::test]
    async fn only_a_superseded_copy_reports_its_newest_file() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("wal")).unwrap();
        let file = std::fs::File::create(root.path().join("wal/7")).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_secs(5_000_000_000)).unwrap();

        let storage = VolumeStorage::Local(root.path().to_owned());
        let volumes = [Volume { name: "data".to_owned(), storage }];
        let copies = |current| {
            let record = CopyRecord { volume: "data".to_owned(), current, ..CopyRecord::default() };
            [CopyRecords { cluster_id: String::new(), records: vec![record] }]
        };

        let mut writes = LastWrites::default();
        assert_eq!(writes.of(&volumes, &copies(false)).await[0].time_ns, 5_000_000_000_000_000_000);
        assert!(writes.of(&volumes, &copies(true)).await.is_empty());
    }
}
