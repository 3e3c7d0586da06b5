//! Restores into a replicated volume, whose data is on another file system than the spare volume.
//!
//! The restored data is copied into the replication group while the tasks still run. Once they have
//! stopped, the previous data is copied into the spare volume, and one exchange inside the group
//! replaces it. So a failover finds either all of the previous data or all of the restored data.

use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;
use volume_replica::{Programs, ReplicatedVolume};

use super::STAGING;
use crate::disk::{self, DATA};
use crate::error::{Context, Error, Result};
use crate::job::Job;
use crate::journal::Journal;

const BIND_POLL_PERIOD: Duration = Duration::from_millis(200);

/// Copies the restored directory into the group, beside the volume's data.
pub(super) async fn stage(
    job: &Job,
    journal: &mut Journal,
    volume: &ReplicatedVolume,
    restored: &Path,
) -> Result<()> {
    let programs = Programs::default().canceled_by(job.cancel.clone());
    // A restore that was interrupted by a failover has left its files here.
    let all = volume.group_home.join(STAGING);
    job.unless_canceled(programs.remove(&all)).await?.map_err(Error::new)?;
    let dir = all.join(job.operation.id.to_string());
    let begun = journal.update(|record| {
        (record.group_staging, record.group_restored) = (Some(dir.clone()), None);
    });
    begun.await?;

    let hint = "the volume must hold both its current and the restored data: raise its size, or \
                free space on its nodes if it grows; or restore into a new volume with --as";
    let data = dir.join(DATA);
    programs.await_room(restored, volume).await.map_err(Error::new)?;
    programs.copy(restored, &data, hint).await.map_err(Error::new)?;
    journal.update(|record| record.group_restored = disk::inode(&data)).await
}

/// Waits until the volume is bound. After a reboot, only then is it known which data it has.
pub(crate) async fn await_bound(job: &Job) -> Result<ReplicatedVolume> {
    let name = &job.operation.volume;
    loop {
        let Some(volume) = job.node.volumes().replicated(name).await? else {
            return Err(Error::new(format!("volume {name:?} is no longer replicated")));
        };
        if volume.is_bound() {
            return Ok(volume);
        }
        job.unless_canceled(sleep(BIND_POLL_PERIOD)).await?;
    }
}

/// Whether the volume has the restored data.
pub(super) fn is_swapped(journal: &Journal, volume: &ReplicatedVolume) -> bool {
    let restored = journal.record.group_restored;
    restored.is_some() && disk::inode(&volume.group_data()) == restored
}

/// Saves the data of an unused volume in the directory of the spare volume, and then replaces it.
pub(super) async fn exchange(
    journal: &mut Journal,
    programs: &Programs,
    volume: &ReplicatedVolume,
    spare: &Path,
) -> Result<()> {
    let inode = journal.record.group_restored;
    let staged = journal
        .record
        .group_staging
        .as_ref()
        .map(|dir| dir.join(DATA))
        .filter(|dir| inode.is_some() && disk::inode(dir) == inode)
        .ok_or_else(|| Error::new("the restored data is no longer in the replicated volume"))?;

    let data = volume.group_data();
    let previous = journal.stage(spare.with_file_name(STAGING)).await?.join(DATA);
    programs
        .copy(&data, &previous, "free space for the previous data")
        .await
        .map_err(Error::new)?;
    disk::exchange_directories(&previous, spare)?;
    disk::sync_parents(previous, spare.to_owned()).await.cannot_at("sync", spare)?;

    // From now on, the spare volume is kept.
    journal.update(|record| record.restored = None).await?;
    let exchanged = tokio::task::spawn_blocking(move || disk::exchange_directories(&staged, &data));
    exchanged.await.cannot("replace the data")?
}

/// Makes the exchange durable on both nodes.
pub(super) async fn commit(programs: &Programs, volume: &ReplicatedVolume) -> Result<()> {
    let synced = programs.sync(&volume.group_home).await;
    synced
        .map_err(|why| Error::new(why).within("the volume has either its previous or its new data"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use types::OperationId;

    use super::*;

    #[tokio::test]
    async fn the_previous_data_is_saved_before_one_exchange_replaces_it() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        let volume = ReplicatedVolume { home: at("db"), group_home: at("group/db") };
        let (staged, spare) = (at("group/db/staged/_data"), at("spare/_data"));
        for (dir, text) in [(&volume.group_data(), "old"), (&staged, "new"), (&spare, "new")] {
            fs::create_dir_all(dir).unwrap();
            fs::write(dir.join("rows"), text).unwrap();
        }
        let rows = |dir: &Path| fs::read_to_string(dir.join("rows")).unwrap();
        let mut journal = Journal::open(&at("journals"), OperationId::MIN).unwrap();
        journal.record.group_staging = Some(at("group/db/staged"));
        journal.record.restored = disk::inode(&spare);
        let programs = Programs::default();

        let unfinished = exchange(&mut journal, &programs, &volume, &spare).await;
        assert!(unfinished.unwrap_err().to_string().contains("no longer"));
        journal.record.group_restored = disk::inode(&staged);
        let cancel = tokio_util::sync::CancellationToken::new();
        cancel.cancel();
        let canceled = Programs::default().canceled_by(cancel);
        let failed = exchange(&mut journal, &canceled, &volume, &spare).await;
        assert!(failed.is_err() && !is_swapped(&journal, &volume));
        assert_eq!(rows(&volume.group_data()), "old");

        let done = exchange(&mut journal, &programs, &volume, &spare).await;
        assert_eq!(done, Ok(()));
        let resumed = Journal::open(&at("journals"), OperationId::MIN).unwrap();
        assert!(is_swapped(&resumed, &volume) && !resumed.is_restored(&spare));
        assert_eq!([rows(&volume.group_data()), rows(&spare)], ["new", "old"]);
    }
}
