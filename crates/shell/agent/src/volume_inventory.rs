//! Reports the node's named volumes, so that tasks are placed where their data is, their
//! generations, and whether the disk that holds them is full.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use executor::{Executor, Volume, VolumeStorage, Volumes};
use futures_util::future::join_all;
use rpc::v1::volumes_client::VolumesClient;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::transport::Channel;
use types::claim::{INVENTORY_NAMES_MAX, VOLUME_NAME_BYTES_MAX};
use wire::swarm::v1::{ReportVolumesRequest, ReportVolumesResponse};

use crate::copy_records::Homes;
use crate::data_age;
use crate::first_writes::FirstWrites;
use crate::last_writes::LastWrites;

/// The interval at which the volumes are listed.
const POLL_PERIOD: Duration = Duration::from_secs(5);

/// The minimum time between two reports that a change of a volume's files causes.
const WRITE_PAUSE: Duration = Duration::from_secs(1);

/// The timeout for listing the volumes. The engine queries every volume plugin, and a plugin may
/// hang.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval at which the containers are searched for data in anonymous volumes.
const UNNAMED_PERIOD: Duration = Duration::from_secs(15);

/// A volume with more files of its image counts as written, because it is read at every poll.
const IMAGE_FILES_MAX: u64 = 10_000;

/// How long the engine may delay a session with the question of which volumes are in use.
const IN_USE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the current copies on which tasks run, or none if the engine does not answer. Call it
/// before the session's assignments arrive: a restored leader stops the tasks that it lacks.
pub(crate) async fn in_use(executor: &dyn Executor) -> Vec<String> {
    let find = async {
        let volumes = executor.volumes()?;
        let homes = Homes::of(&volumes.list().await.ok()?);

        let mut found = Vec::new();
        for stored in homes.read().await {
            let Some(record) = stored.records.into_iter().find(|record| record.current) else {
                continue;
            };
            let users = volumes.users(&record.volume).await.ok()?;
            if users.iter().any(|user| user.task.is_some()) {
                found.push(record.volume);
            }
        }
        Some(found)
    };

    let found = timeout(IN_USE_TIMEOUT, find).await;
    found.ok().flatten().unwrap_or_default()
}

/// Reports the node's volumes to the manager of a session. Never returns, so that a failure does
/// not end the session.
pub(crate) async fn report(session: Channel, executor: &dyn Executor, in_use: Vec<String>) {
    let Some(volumes) = executor.volumes() else {
        return std::future::pending().await;
    };
    let mut client = VolumesClient::new(session);
    let mut begins_session = true;
    let mut last_writes = LastWrites::default();
    let mut asked = ReportVolumesResponse::default();
    let mut unnamed = Vec::new();
    let mut next_search = Instant::now();
    let mut next_write_report = Instant::now();

    loop {
        // This precedes the listing, so that a volume that gets its name is in one of the two.
        if next_search <= Instant::now()
            && let Ok(Ok(found)) = timeout(LIST_TIMEOUT, volumes.unnamed_image_volumes()).await
        {
            unnamed = found;
            unnamed.truncate(INVENTORY_NAMES_MAX);
            next_search = Instant::now() + UNNAMED_PERIOD;
        }

        let Ok(Ok(mut list)) = timeout(LIST_TIMEOUT, volumes.list()).await else {
            sleep(POLL_PERIOD).await;
            continue;
        };
        list.retain(|volume| !types::removal::is_spare(&volume.name));
        let homes = Homes::of(&list);
        let copies = homes.read().await;
        let (empty, first_writes) = watch_empty_image_volumes(&list).await;
        let (found_paths, missing_paths) = sort_paths(volumes, &asked.wanted_paths).await;
        let inventory = ReportVolumesRequest {
            disk_full: executor.is_disk_full(),
            last_writes: last_writes.of(&list, &copies).await,
            copies,
            missed_numbers: data_age::missed_numbers(&list, &asked.recorded_numbers).await,
            outgrown_backups: data_age::outgrown_backups(&list, &asked.empty_backups).await,
            begins_session,
            in_use: in_use.clone(),
            empty,
            unnamed: unnamed.clone(),
            network_mounts: crate::network_mounts::list(),
            found_paths,
            missing_paths,
            ..build_inventory(list)
        };

        // An unchanged inventory is reported too, because the answer may have news.
        match client.report(inventory).await {
            Ok(answer) => {
                begins_session = false;
                let earlier = std::mem::replace(&mut asked, answer.into_inner());
                let stored = homes.store(asked.copies.take().unwrap_or_default()).await;
                if let Err(error) = &stored {
                    tracing::debug!(%error, "cannot store generations");
                }

                // Tasks may wait for a new generation, or for the answer about a path.
                if matches!(stored, Ok(true)) || asked.wanted_paths != earlier.wanted_paths {
                    continue;
                }
            }
            Err(status) => tracing::debug!(error = status.message(), "cannot report volumes"),
        }

        // A task that only creates and deletes temporary files must not keep this loop busy.
        let written = async {
            first_writes.changed().await;
            sleep_until(next_write_report).await;
        };
        tokio::select! {
            () = sleep(POLL_PERIOD) => {}
            () = volumes.changed() => {}
            () = written => next_write_report = Instant::now() + WRITE_PAUSE,
        }
    }
}

/// Sorts host paths into those at which the node has files, and the others.
async fn sort_paths(volumes: &dyn Volumes, paths: &[String]) -> (Vec<String>, Vec<String>) {
    let lookups = paths.iter().map(|path| volumes.has_files(path));
    let answers = join_all(lookups).await;

    let mut found = Vec::new();
    let mut missing = Vec::new();
    for (path, has_files) in paths.iter().zip(answers) {
        let list = if has_files { &mut found } else { &mut missing };
        list.push(path.clone());
    }
    (found, missing)
}

/// Returns the sorted names of the image volumes in which no task has written a file, and a watch
/// on them.
async fn watch_empty_image_volumes(volumes: &[Volume]) -> (Vec<String>, FirstWrites) {
    let mut directories = BTreeMap::new();
    for volume in volumes.iter().filter(|volume| types::image_volume::parse(&volume.name).is_some())
    {
        if let VolumeStorage::Local(path) = &volume.storage {
            directories.insert(volume.name.clone(), path.clone());
        }
    }

    // The second look finds a write from just before the watch.
    let empty = unwritten(directories).await;
    let first_writes = FirstWrites::watch(empty.values().cloned().collect()).await;
    (unwritten(empty).await.into_keys().collect(), first_writes)
}

/// Returns those of the volumes that no task has written to. One that cannot be read, as with a
/// remote engine, may have been written to.
async fn unwritten(mut directories: BTreeMap<String, PathBuf>) -> BTreeMap<String, PathBuf> {
    if directories.is_empty() {
        return directories;
    }

    let search = tokio::task::spawn_blocking(move || {
        directories.retain(|_, path| !executor::image_files::may_be_written(path, IMAGE_FILES_MAX));
        directories
    });
    search.await.unwrap_or_default()
}

/// Builds a sorted report that stays within the managers' limits.
fn build_inventory(mut volumes: Vec<Volume>) -> ReportVolumesRequest {
    volumes.retain(|volume| volume.name.len() <= VOLUME_NAME_BYTES_MAX);
    volumes.sort_by(|a, b| a.name.cmp(&b.name));

    let mut report = ReportVolumesRequest::default();
    for volume in volumes {
        let room = INVENTORY_NAMES_MAX - report.local.len() - report.shared.len();
        if room == 0 {
            break;
        }

        match volume.storage {
            // The managers keep deployers away from everything in `shared`, so that comes first.
            VolumeStorage::HostPath { .. } | VolumeStorage::Memory => {
                if room > 1 {
                    report.local.push(volume.name.clone());
                }
                report.shared.push(volume.name);
            }
            VolumeStorage::Local(_) => report.local.push(volume.name),
            VolumeStorage::External => report.shared.push(volume.name),
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_volumes_are_sorted_into_local_and_shared_ones() {
        let local =
            |name: &str| Volume { name: name.into(), storage: VolumeStorage::Local(name.into()) };
        let external = |name: &str| Volume { name: name.into(), storage: VolumeStorage::External };
        let too_long = local(&"x".repeat(VOLUME_NAME_BYTES_MAX + 1));
        let report = build_inventory(vec![
            local("pg"),
            local("cache"),
            external("media"),
            external("block"),
            too_long,
            Volume { name: "sock".into(), storage: VolumeStorage::Memory },
        ]);
        assert_eq!(report.local, ["cache", "pg", "sock"]);
        assert_eq!(report.shared, ["block", "media", "sock"]);
        assert_eq!(build_inventory(Vec::new()), ReportVolumesRequest::default());
    }
}
