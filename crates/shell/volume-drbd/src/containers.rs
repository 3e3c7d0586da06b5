//! Finds and kills the containers that use a replication group.
//!
//! This asks the kernel, because the engine may be down or may itself wait for the frozen group.
//! A container is known by the ID in the path of its processes' cgroups.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::files::{self, Context, Result};

const ID_CHARS: usize = 64;

/// The IDs of the containers in the content of `/proc/PID/cgroup`.
fn container_ids(cgroups: &str) -> impl Iterator<Item = &str> {
    let words = cgroups.split(|c: char| !c.is_ascii_alphanumeric());
    words.filter(|word| word.len() == ID_CHARS && word.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// Whether a mount table has a directory of the device other than its root.
fn mounts_volume(mountinfo: &str, device: &str) -> bool {
    mountinfo.lines().any(|line| {
        let mut fields = line.split(' ').skip(2);
        fields.next() == Some(device) && fields.next().is_some_and(|root| root != "/")
    })
}

/// The processes in containers, with the IDs of all containers around each, outermost first. The
/// containers around the daemon itself are left out.
fn processes() -> Result<Vec<(i32, Vec<String>)>> {
    let daemon_cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let process = |name: String| {
        let pid = name.parse().ok()?;
        let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        let ids: Vec<_> = container_ids(&cgroups)
            .filter(|id| !daemon_cgroups.contains(id))
            .map(str::to_owned)
            .collect();
        (!ids.is_empty()).then_some((pid, ids))
    };

    let names = files::names(Path::new("/proc"))?;
    Ok(names.into_iter().filter_map(process).collect())
}

/// The containers that have a volume of the device mounted. Unbind the volumes first, or this
/// includes the containers that only see the node's mounts, such as monitoring agents.
pub(crate) fn using(device: &Path) -> Result<BTreeSet<String>> {
    let number = device.metadata().cannot("read", device)?.rdev();
    let device = format!("{}:{}", rustix::fs::major(number), rustix::fs::minor(number));

    let user = |(pid, ids): (i32, Vec<String>)| {
        let mounts = fs::read(format!("/proc/{pid}/mountinfo")).ok()?;
        let is_user = mounts_volume(&String::from_utf8_lossy(&mounts), &device);
        if is_user { ids.into_iter().next() } else { None }
    };
    Ok(processes()?.into_iter().filter_map(user).collect())
}

/// Sends SIGKILL to all processes of the containers. A process cannot fork once it has the signal,
/// so the search is complete when it finds no new one.
pub(crate) fn kill_all(containers: &BTreeSet<String>) -> Result<()> {
    let mut killed = BTreeSet::new();
    loop {
        let count = killed.len();
        for (pid, ids) in processes()? {
            if ids.iter().any(|id| containers.contains(id)) && killed.insert(pid) {
                match kill(Pid::from_raw(pid), Signal::SIGKILL) {
                    Ok(()) | Err(Errno::ESRCH) => {}
                    Err(error) => return Err(format!("cannot kill process {pid}: {error}")),
                }
            }
        }
        if killed.len() == count {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_a_directory_below_the_root_of_the_device_is_a_volume() {
        let mounts = |device: &str, root: &str| {
            let table = format!("1 0 8:1 / / rw\n90 1 {device} {root} /data rw - ext4 /dev/x rw");
            mounts_volume(&table, "147:1000")
        };
        assert!(mounts("147:1000", "/volumes/db/_data"));
        assert!(mounts("147:1000", "/volumes/db/_data//deleted"));
        assert!(!mounts("147:1000", "/"));
        assert!(!mounts("147:10001", "/volumes/db/_data"));
    }

    proptest! {
        #[test]
        fn finds_the_container_with_each_cgroup_driver(id in "[0-9a-f]{64}") {
            for (path, is_container) in [
                (format!("0::/system.slice/docker-{id}.scope\n"), true),
                (format!("0::/system.slice/docker-{id}.scope/init.scope\n"), true),
                (format!("6:freezer:/docker/{id}\n0::/\n"), true),
                (format!("0::/user.slice/session-{}.scope\n", &id[1..]), false),
                (format!("0::/system.slice/x{id}.service\n"), false),
            ] {
                let found: Vec<_> = container_ids(&path).collect();
                prop_assert_eq!(found, Vec::from_iter(is_container.then_some(&*id)));
            }
        }
    }
}
