//! Downloads a snapshot without filling the disk.
//!
//! The size of a snapshot counts the holes of sparse files, which take no space. So the size cannot
//! tell whether the files fit, and the disk is watched instead.

use std::io;
use std::path::Path;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use types::backup::Snapshot;

use crate::disk;
use crate::error::{Context, Result};
use crate::job::Job;
use crate::journal::Journal;
use crate::restic::Restic;

const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Restores a snapshot into an empty directory. The outer error says that the disk has no room for
/// it, and the inner one that restic has failed.
pub(crate) async fn run(
    job: &Job,
    journal: &Journal,
    snapshot: &Snapshot,
    into: &Path,
) -> Result<Result<()>> {
    let stop = job.cancel.child_token();
    let restic = Restic { cancel: &stop, ..job.restic(journal)? };
    let room = |bytes| {
        if job.order.is_for_copy {
            disk::ensure_room_for_copy(into, bytes)?;
        }
        disk::ensure_free_space(into, bytes)
    };
    let download = Box::pin(restic.restore(&snapshot.id, into));
    let watched = watch(room, snapshot.bytes, &stop, download).await;
    watched.cannot("restore")
}

/// Runs `work`, which writes at most `bytes` and ends soon after `stop` is set. `room` fails unless
/// that many bytes more would fit.
async fn watch<T>(
    room: impl Fn(u64) -> io::Result<()>,
    bytes: u64,
    stop: &CancellationToken,
    work: impl Future<Output = T>,
) -> io::Result<T> {
    // This error tells how much space the whole snapshot may need.
    let shortage = room(bytes).err();
    let mut work = std::pin::pin!(work);
    let watched = loop {
        if let Err(full) = room(0) {
            stop.cancel();
            work.await;
            break Err(full);
        }
        if let Ok(done) = tokio::time::timeout(SPACE_CHECK_INTERVAL, &mut work).await {
            break room(0).map(|()| done);
        }
    };
    watched.map_err(|full| shortage.unwrap_or(full))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Downloads a snapshot of 1,000 bytes that takes `written` on a disk with 100 free.
    async fn download(written: i64, ends_by_itself: bool) -> io::Result<()> {
        let (free, stop) = (Cell::new(100), CancellationToken::new());
        let room = |bytes: u64| {
            if i64::try_from(bytes).unwrap() <= free.get() {
                Ok(())
            } else {
                Err(io::Error::other(format!("{bytes} needed")))
            }
        };
        let work = async {
            free.set(free.get() - written);
            if !ends_by_itself {
                stop.cancelled().await;
            }
        };
        watch(room, 1_000, &stop, work).await
    }

    #[tokio::test]
    async fn a_snapshot_that_is_mostly_holes_fits_a_smaller_disk() {
        download(10, true).await.unwrap();
    }

    #[tokio::test]
    async fn a_download_that_reaches_the_reserve_is_stopped_and_names_its_size() {
        for ends_by_itself in [false, true] {
            let error = download(101, ends_by_itself).await.unwrap_err();
            assert_eq!(error.to_string(), "1000 needed");
        }
    }
}
