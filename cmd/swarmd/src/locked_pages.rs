//! Keeps the program's code in memory on a machine without cgroup v2, where the unit's `MemoryMin`
//! has no effect. A task that leaks would otherwise push the code out of the page cache, and
//! heartbeats would wait for the disk.

use std::path::Path;

use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};
use nix::unistd::geteuid;
use rustix::mm::{MlockAllFlags, mlockall};

fn is_needed() -> bool {
    geteuid().is_root() && !Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

/// Locks each page of the current mappings when it is first used. Call it early: later mappings,
/// and so almost all of the heap, stay unlocked. Children inherit no locks.
pub(crate) fn lock() {
    if is_needed()
        && let Err(error) = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::ONFAULT)
    {
        tracing::debug!(%error, "cannot lock the program in memory");
    }
}

/// Like [`lock`], for a process that is about to give up root. The limit of locked memory applies
/// to it from then on, and would keep its locked stack from growing.
pub(crate) fn lock_before_dropping_root() {
    if is_needed() && setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY).is_ok() {
        lock();
    }
}
