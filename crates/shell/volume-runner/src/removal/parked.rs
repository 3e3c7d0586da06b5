//! Keeps the data of a removed replicated volume, without a client having to wait for a copy.
//!
//! The spare is on another file system than the replication group. So the removal only *parks* the
//! data inside the group, which is one exchange, and leaves an empty spare with a link to it:
//!
//! ```text
//! MOUNT/volumes/NAME/_data ── park ──> MOUNT/removed/SPARE/_data ── save ──> the spare's _data
//! ```
//!
//! Parked data has its own record, so whichever node is the primary finds it and *saves* it. The
//! leader keeps the group until the spare has a size. See `design/undelete.md`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use types::removal::is_spare;
use volume_replica::{Programs, ReplicatedVolume};

use super::{NO_ROOM, NO_ROOM_HINT, exchange, prepare_spare, record, spares};
use crate::disk::{self, DATA};
use crate::error::{Context, Error, Result};
use crate::job::Job;
use crate::local_snapshot::store::check_room;
use crate::node::Node;

/// The directory of the parked data in a group's file system.
const PARKING: &str = "removed";

/// The directory beside a spare's data in which the copy is made.
const STAGING: &str = "swarmd-saving";

/// Returns the places at which the node mounts its replication groups. It may block.
#[derive(Clone)]
pub struct GroupMounts(pub Arc<dyn Fn() -> Vec<PathBuf> + Send + Sync>);

impl std::fmt::Debug for GroupMounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("group mounts")
    }
}

/// Whether a spare is empty because its data is still parked. This does not touch the group, which
/// may be frozen.
pub(super) fn is_awaited(kept: &Path) -> bool {
    record::parking_place(kept).is_some() && disk::is_empty(kept)
}

/// Returns the parked data of a spare, if its group is mounted here and has it.
pub(super) fn source_of(kept: &Path) -> Option<PathBuf> {
    record::parking_place(kept).filter(|parked| is_whole(parked))
}

fn is_whole(parked: &Path) -> bool {
    parked.is_dir() && !disk::is_empty(parked) && !record::is_condemned(parked)
}

/// Parks the data of a mounted volume, unless the node lacks the room for its copy.
pub(super) async fn park(job: &Job, volume: &ReplicatedVolume, spare: &str) -> Result<()> {
    let data = volume.group_data();
    check_room_for(&data, &volume.home).await?;

    let mount = volume.group_home.ancestors().nth(2).unwrap_or(&volume.group_home);
    let parked = mount.join(PARKING).join(spare).join(DATA);
    disk::create_private(&parked)?;
    record::write(&parked, job).await?;
    record::copy_markers(&data, &parked).await?;

    let kept = prepare_spare(job, &data, spare).await?;
    record::set_parking_place(&kept, &parked).await?;
    disk::sync(&parked).await?;
    exchange(job, &data, &parked).await
}

/// Fails unless a copy of `data` leaves the reserve free on the disk of `destination`.
async fn check_room_for(data: &Path, destination: &Path) -> Result<()> {
    // What the whole group uses is known at once, and usually fits.
    if check_room(destination, disk::used_bytes(data)?).is_ok() {
        return Ok(());
    }

    let root = data.to_owned();
    let bytes = tokio::task::spawn_blocking(move || crate::disk::usage(&root, None).bytes).await;
    check_room(destination, bytes.cannot_at("measure", data)?)
        .map_err(|_| Error::new(NO_ROOM).hint(NO_ROOM_HINT))
}

/// Copies the parked data of a spare into it, and deletes it in the group. Does nothing for any
/// other spare.
pub(super) async fn save(node: &Node, kept: &Path, cancel: &CancellationToken) -> Result<()> {
    if record::parking_place(kept).is_none() {
        return Ok(());
    }
    let turn = cancel.run_until_cancelled(node.spares.saving.lock()).await;
    let _one_at_a_time = turn.ok_or_else(Error::canceled)?;
    let Some(parked) = record::parking_place(kept) else {
        return Ok(());
    };

    let programs = Programs::default().canceled_by(cancel.clone());
    let staging = kept.with_file_name(STAGING);
    if disk::is_empty(kept) {
        if !is_whole(&parked) {
            return Err(Error::new("the data is in a replication group that is not mounted here")
                .hint("try again when the group's nodes are back, or restore a backup"));
        }
        disk::remove(&staging).await?;
        check_room_for(&parked, kept).await?;

        let copy = staging.join(DATA);
        programs.copy(&parked, &copy, "free space on that node").await.map_err(Error::new)?;
        disk::exchange_directories(&copy, kept)?;
    }

    // The parked data may go only when its copy is durable.
    disk::sync(kept).await?;
    disk::remove(&staging).await?;
    delete(&parked).await?;
    record::clear_parking_place(kept).await
}

/// Deletes parked data. Its mark goes last, so that no part of it is taken for the whole.
async fn delete(parked: &Path) -> Result<()> {
    let Some(home) = parked.parent().filter(|home| home.is_dir()) else {
        return Ok(());
    };
    record::condemn(parked).await?;
    Programs::default().remove(parked).await.map_err(Error::new)?;
    disk::sync(home).await?;
    disk::remove(home).await
}

/// Saves all data that is parked in the groups which this node has mounted.
pub(super) async fn save_all(node: &Node, mounts: &GroupMounts) -> ! {
    let mut changes = node.spares.changes();
    loop {
        for (spare, parked) in find_all(mounts).await {
            if let Err(error) = Box::pin(take_over(node, &spare, &parked)).await {
                tracing::warn!(volume = spare, ?error, "cannot save a removed volume; retrying");
            }
        }
        spares::await_change(&mut changes).await;
    }
}

/// Returns the name of the spare and the directory of all parked data.
///
/// A child process reads the groups. A thread that waits for a frozen one would keep the daemon
/// from exiting.
pub(super) async fn find_all(mounts: &GroupMounts) -> Vec<(String, PathBuf)> {
    let mounts = mounts.clone();
    let mounts = tokio::task::spawn_blocking(move || (mounts.0)()).await.unwrap_or_default();

    let mut found = Vec::new();
    for parking in mounts.into_iter().map(|mount| mount.join(PARKING)) {
        let names = Programs::default().run("ls", &[&parking]).await.unwrap_or_default();
        let spares = names.lines().filter(|name| is_spare(name));
        found.extend(spares.map(|spare| (spare.to_owned(), parking.join(spare).join(DATA))));
    }
    found
}

/// Saves parked data, also if another node has parked it before a failover.
pub(super) async fn take_over(node: &Node, spare: &str, parked: &Path) -> Result<()> {
    if record::is_condemned(parked) {
        return delete(parked).await;
    }
    if !is_whole(parked) {
        return Ok(());
    }

    let kept = {
        let _working = node.spares.work().await;
        let kept = node.volumes().create(spare).await?;
        if record::is_condemned(&kept) {
            return delete(parked).await;
        }
        if record::parking_place(&kept).is_none() {
            record::copy(parked, &kept).await?;
            record::set_parking_place(&kept, parked).await?;
        }
        kept
    };

    spares::report_found(node, spare, &kept).await;
    save(node, &kept, &CancellationToken::new()).await?;
    spares::report_size(node, spare).await;
    Ok(())
}
