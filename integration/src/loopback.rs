//! Allocates a subnet of 127.0.0.0/8 to each cluster, and finds its task processes.
//!
//! Each node has an address of its own, so all of them use the standard port.

use std::net::TcpListener;
use std::path::{Path, PathBuf};

use anyhow::Context;
use nix::sys::signal::{Signal, killpg};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::Pid;

use crate::process::{self, Process, signal};

/// The number of available /24 subnets: 127.64.0 to 127.127.255.
const NETWORKS: u32 = 64 * 256;

/// The port of the listener that reserves a subnet.
const RESERVATION_PORT: u16 = 10_001;

/// The argument that identifies the shim process between swarmd and a task.
const SHIM: &str = "task-shim";

/// Environment variable that names where clusters on loopback keep their files.
const LOOPBACK_DIR: &str = "SWARM_LOOPBACK_DIR";

/// The tmpfs directory, and the free space that the tests need in it.
const MEMORY_DIR: &str = "/dev/shm";
const MEMORY_BYTES_MIN: u128 = 4 << 30;

/// Returns the directory for the files of loopback tests, on tmpfs if possible.
///
/// A leader steps down if its disk stalls for two seconds, which happens on a busy machine. Disk
/// tests mount their own file systems.
pub fn loopback_dir() -> PathBuf {
    let is_usable = statvfs(MEMORY_DIR).is_ok_and(|memory| {
        let free = u128::from(memory.blocks_available()) * u128::from(memory.fragment_size());
        let unfit = FsFlags::ST_NOEXEC | FsFlags::ST_RDONLY;
        free >= MEMORY_BYTES_MIN && !memory.flags().intersects(unfit)
    });
    dir_or(if is_usable { MEMORY_DIR } else { "/tmp" })
}

/// Returns `SWARM_LOOPBACK_DIR` if it is set, or else `default`.
pub(crate) fn dir_or(default: &str) -> PathBuf {
    std::env::var_os(LOOPBACK_DIR).map_or_else(|| default.into(), PathBuf::from)
}

/// A network that no other cluster on this machine uses.
#[derive(Debug)]
pub(crate) struct Network {
    prefix: String,
    /// Reserves the subnet by binding an address that no node uses.
    _reservation: TcpListener,
}

impl Network {
    /// Reserves a free subnet.
    pub(crate) fn take() -> anyhow::Result<Self> {
        let own = std::process::id();
        let take = |n: u32| {
            let at = (own + n) % NETWORKS;
            let prefix = format!("127.{}.{}", 64 + at / 256, at % 256);
            let reservation =
                TcpListener::bind((format!("{prefix}.254"), RESERVATION_PORT)).ok()?;
            Some(Self { prefix, _reservation: reservation })
        };
        (0..NETWORKS).find_map(take).context("find a free network of 127.0.0.0/8")
    }

    /// Returns the address of a node. Nodes are numbered from 1 here.
    pub(crate) fn address(&self, node: usize) -> String {
        format!("{}.{node}", self.prefix)
    }
}

/// A task's process, identified by the environment variables of its service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskProcess {
    /// Value of `SLOT`.
    pub slot: String,
    /// Value of `NODE`.
    pub node: String,
    /// The process ID.
    pub pid: i32,
}

impl TaskProcess {
    /// Returns an environment variable of the process.
    pub fn variable(&self, name: &str) -> Option<String> {
        process::variable(self.pid, name)
    }
}

/// Returns the task processes whose `MARK` has this value. Only direct children of a shim count, so
/// a task that forks appears once.
pub(crate) fn tasks_marked(mark: &str) -> Vec<TaskProcess> {
    let all = process::all();
    let is_shim = |pid: i32| all.iter().any(|p| p.pid == pid && p.command_line().contains(SHIM));
    let marked = |p: &&Process| process::variable(p.pid, "MARK").as_deref() == Some(mark);
    let tasks = all.iter().filter(marked).filter(|p| is_shim(p.parent));
    let mut found: Vec<_> = tasks
        .map(|p| TaskProcess {
            slot: process::variable(p.pid, "SLOT").unwrap_or_default(),
            node: process::variable(p.pid, "NODE").unwrap_or_default(),
            pid: p.pid,
        })
        .collect();
    found.sort();
    found
}

/// Kills all tasks and shims whose state is under `dir`.
pub(crate) fn kill_tasks_below(dir: &Path) {
    let dir = dir.display().to_string();
    loop {
        let all = process::all();
        let is_shim = |p: &&Process| {
            let line = p.command_line();
            line.contains(SHIM) && line.contains(&dir)
        };
        let shims: Vec<_> = all.iter().filter(is_shim).collect();
        if shims.is_empty() {
            return;
        }
        let is_task = |p: &&Process| shims.iter().any(|shim| shim.pid == p.parent);
        for task in all.iter().filter(is_task) {
            // A task leads its own process group. It may have exited already.
            let _ = killpg(Pid::from_raw(task.pid), Signal::SIGKILL);
        }
        shims.iter().for_each(|shim| signal(shim.pid, Signal::SIGKILL));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_clusters_never_share_a_network() {
        let (one, other) = (Network::take().unwrap(), Network::take().unwrap());
        assert_ne!(one.address(1), other.address(1));
    }
}
