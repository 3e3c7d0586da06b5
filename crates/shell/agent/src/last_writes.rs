//! Finds out when the node's superseded copies were last written to.
//!
//! A node that was cut off may have acknowledged writes after its volume was restored elsewhere.
//! The leader compares these times with that of the restored backup.

use std::collections::{BTreeMap, VecDeque};
use std::fs::Metadata;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, UNIX_EPOCH};

use executor::{Volume, VolumeStorage};
use tokio::time::{Instant, timeout};
use wire::swarm::v1::{CopyRecords, LastWrite};

/// How long a report waits for a search. A later report has the result of a longer one.
const SEARCH_WAIT: Duration = Duration::from_secs(1);

/// When a copy is searched for the second time. Its task may have been stopping at the first.
const SECOND_SEARCH_DELAY: Duration = Duration::from_secs(2 * 60);

struct Found {
    /// The latest time that a search has met so far. Dropping it ends the searches.
    time_ns: Arc<AtomicU64>,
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

            let earlier = self.0.remove(&volume.name);
            let time_ns = earlier.map(|found| found.time_ns).unwrap_or_default();
            let newest = Arc::downgrade(&time_ns);
            self.0.insert(volume.name.clone(), Found { time_ns, repeat_at });

            let search = tokio::task::spawn_blocking(move || find_newest_write(directory, &newest));
            let _continues_in_the_background = timeout(SEARCH_WAIT, search).await;
        }

        let last_write = |(name, found): (&String, &Found)| LastWrite {
            volume: name.clone(),
            time_ns: found.time_ns.load(Ordering::Relaxed),
        };
        self.0.iter().map(last_write).collect()
    }
}

fn directory_of(volume: &Volume) -> Option<PathBuf> {
    match &volume.storage {
        VolumeStorage::Local(path) | VolumeStorage::HostPath { path, .. } => Some(path.clone()),
        VolumeStorage::Memory | VolumeStorage::External => None,
    }
}

/// Raises `newest` to the latest modification time in a tree, unless it is dropped first. It
/// follows no link in the tree.
fn find_newest_write(root: PathBuf, newest: &Weak<AtomicU64>) {
    if let (Ok(meta), Some(newest)) = (root.metadata(), newest.upgrade()) {
        newest.fetch_max(modified_ns(&meta), Ordering::Relaxed);
    }

    let mut unread = VecDeque::from([root]);
    while let Some(directory) = unread.pop_front() {
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            let Ok(meta) = entry.metadata() else {
                continue;
            };
            let Some(newest) = newest.upgrade() else {
                return;
            };

            newest.fetch_max(modified_ns(&meta), Ordering::Relaxed);
            if meta.is_dir() {
                unread.push_back(entry.path());
            }
        }
    }
}

fn modified_ns(meta: &Metadata) -> u64 {
    let modified = meta.modified().unwrap_or(UNIX_EPOCH);
    let since_epoch = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use wire::swarm::v1::CopyRecord;

    use super::*;

    const WRITTEN_AT_NS: u64 = 5_000_000_000_000_000_000;

    /// Returns a directory whose newest file lies below this many others.
    fn tree(other_files: usize) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for number in 0..other_files {
            File::create(root.path().join(number.to_string())).unwrap();
        }

        fs::create_dir(root.path().join("wal")).unwrap();
        let file = File::create(root.path().join("wal/7")).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_nanos(WRITTEN_AT_NS)).unwrap();
        root
    }

    fn copies(current: bool) -> [CopyRecords; 1] {
        let record = CopyRecord { volume: "data".to_owned(), current, ..CopyRecord::default() };
        [CopyRecords { cluster_id: String::new(), records: vec![record] }]
    }

    async fn assert_newest_is_reported_while_superseded(other_files: usize) {
        let root = tree(other_files);
        let storage = VolumeStorage::Local(root.path().to_owned());
        let volumes = [Volume { name: "data".to_owned(), storage }];

        let mut writes = LastWrites::default();
        let deadline = Instant::now() + Duration::from_secs(100);
        while writes.of(&volumes, &copies(false)).await[0].time_ns != WRITTEN_AT_NS {
            assert!(Instant::now() < deadline, "the newest file was not found");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(writes.of(&volumes, &copies(true)).await.is_empty());
    }

    #[tokio::test]
    async fn only_a_superseded_copy_reports_its_newest_file() {
        assert_newest_is_reported_while_superseded(0).await;
    }

    #[tokio::test]
    async fn a_write_is_found_however_many_files_precede_it() {
        assert_newest_is_reported_while_superseded(100_001).await;
    }
}
