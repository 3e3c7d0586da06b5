//! Lets a restore make its replication group grow before it copies the data into it.
//!
//! The restore keeps a file with its size beside the group's mount point, and the driver reports
//! that size to the leader. The restore touches the file while it waits, so one that a killed
//! daemon has left soon counts no longer.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{Programs, ReplicatedVolume, Result};

const FILE: &str = "announced";

/// How long an announcement counts.
const LIFETIME: Duration = Duration::from_secs(5);

/// A restore gives up if its group has not grown for this long.
const PATIENCE: Duration = Duration::from_secs(30);

const POLL_PERIOD: Duration = Duration::from_millis(500);

fn file_beside(mount_point: &Path) -> PathBuf {
    mount_point.with_file_name(FILE)
}

/// Returns how many bytes a restore is waiting to write to the group at a mount point.
pub fn announced_bytes(mount_point: &Path) -> u64 {
    let file = file_beside(mount_point);
    let age = || file.metadata().ok()?.modified().ok()?.elapsed().ok();
    if age().is_none_or(|age| age > LIFETIME) {
        return 0;
    }

    fs::read_to_string(&file).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

impl Programs {
    /// Waits until the group of a volume has room for a copy of `dir`, or has stopped growing. The
    /// copy then says what is lacking.
    ///
    /// # Errors
    /// If the data or the group cannot be measured, or the programs are canceled.
    pub async fn await_room(&self, dir: &Path, volume: &ReplicatedVolume) -> Result<()> {
        // The volume's directory is `volumes/NAME` in the group.
        let mount_point = volume.group_home.ancestors().nth(2).unwrap_or(&volume.group_home);
        let file = file_beside(mount_point);
        let needed = self.measure(dir).await?.bytes;

        let mut blocks = 0;
        let mut grown_at = Instant::now();
        while grown_at.elapsed() < PATIENCE {
            let disk = rustix::fs::statvfs(mount_point)
                .map_err(|error| format!("cannot measure {}: {error}", mount_point.display()))?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) >= needed {
                break;
            }
            if std::mem::replace(&mut blocks, disk.f_blocks) < disk.f_blocks {
                grown_at = Instant::now();
            }

            // The driver must never read a file that is half written.
            let next = file.with_extension("next");
            fs::write(&next, needed.to_string())
                .and_then(|()| fs::rename(&next, &file))
                .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
            self.unless_canceled(sleep(POLL_PERIOD)).await?;
        }

        let _it_expires_anyway = fs::remove_file(&file);
        Ok(())
    }
}
