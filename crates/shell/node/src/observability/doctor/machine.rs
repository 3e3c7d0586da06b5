//! Disks and the firewall of this machine.

use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::statvfs::statvfs;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use wire::swarm::v1::FileSystemFacts;

use super::{MEASUREMENT_TIME_MAX, too_slow};

/// A measurement stops after this many writes, or after `SYNCS_TIME`.
const SYNCS: usize = 9;
const SYNCS_TIME: Duration = Duration::from_secs(2);

/// Runs disk I/O on a blocking thread with a timeout, because a broken disk can hang.
async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    match timeout(MEASUREMENT_TIME_MAX, spawn_blocking(work)).await {
        Ok(Ok(result)) => result.map_err(|error| error.to_string()),
        Ok(Err(panic)) => Err(panic.to_string()),
        Err(elapsed) => Err(too_slow(elapsed)),
    }
}

pub(super) async fn file_system(path: &Path) -> Option<FileSystemFacts> {
    // The counts have 32 bits on some platforms.
    fn wide(count: impl Into<u64>) -> u64 {
        count.into()
    }

    let path = path.to_owned();
    let read = move || {
        let found = statvfs(&path)?;
        let bytes = |blocks| wide(blocks).saturating_mul(wide(found.fragment_size()));
        Ok(FileSystemFacts {
            path: path.display().to_string(),
            total_bytes: bytes(found.blocks()),
            free_bytes: bytes(found.blocks_available()),
            total_inodes: wide(found.files()),
            free_inodes: wide(found.files_available()),
        })
    };
    on_disk(read).await.ok()
}

/// The median time of appending a page and syncing it, as the Raft log does. The file has no name,
/// so nothing is left behind.
pub(super) async fn sync_time(dir: &Path) -> Result<Duration, String> {
    let dir = dir.to_owned();
    let measure = move || {
        let mut file = tempfile::tempfile_in(dir)?;

        let begun = Instant::now();
        let mut times = Vec::new();
        while times.is_empty() || (times.len() < SYNCS && begun.elapsed() < SYNCS_TIME) {
            let start = Instant::now();
            file.write_all(&[1; 4096])?;
            file.sync_data()?;
            times.push(start.elapsed());
        }

        times.sort();
        Ok(times[times.len() / 2])
    };
    on_disk(measure).await
}

/// The firewall manager that is active, or an empty text.
pub(super) fn firewall() -> &'static str {
    let ufw = std::fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
    if ufw.lines().any(|line| line.trim() == "ENABLED=yes") {
        return "ufw";
    }
    // The runtime directory of firewalld's systemd unit exists only while firewalld runs.
    if Path::new("/run/firewalld").exists() { "firewalld" } else { "" }
}
