//! Checks whether a node can replicate volumes.

use std::path::Path;

use dataplane::LazyPlane;
use executor::Executor;
use volume_replica::{Programs, find_program};

use crate::files::{Context, Result};
use crate::{device, layout};

/// The programs that the steps run, by the package that has them.
const PACKAGES: [(&str, &[&str]); 5] = [
    ("drbd-utils", &["drbdadm", "drbdmeta", "drbdsetup"]),
    ("e2fsprogs", &["dumpe2fs", "e2fsck", "mkfs.ext4", "resize2fs"]),
    ("util-linux and mount", &["losetup", "mount", "umount"]),
    ("coreutils", &["cp", "du", "mkdir", "mv", "rm", "sync", "touch"]),
    ("kmod", &["modinfo", "modprobe"]),
];

/// The file systems on which an allocated file can still run out of space, or is not on a disk of
/// this node, by the magic numbers of `statfs`.
const UNSUITABLE: [(u32, &str); 7] = [
    (0x9123_683e, "btrfs"),
    (0x2fc1_2fc1, "ZFS"),
    (0xca45_1a4e, "bcachefs"),
    (0x0102_1994, "tmpfs"),
    (0x8584_58f6, "ramfs"),
    (0x794c_7630, "overlayfs"),
    (0x6969, "NFS"),
];

const HINT: &str = "\nhint: ";

/// Says why a node cannot replicate volumes, with a `hint:` line. It loads no kernel module.
pub async fn obstacle(
    state_dir: &Path,
    executor: &dyn Executor,
    plane: &LazyPlane,
) -> Option<String> {
    let checked = Box::pin(check(state_dir, executor)).await;
    checked.err().or_else(|| plane.replication_obstacle())
}

async fn check(state_dir: &Path, executor: &dyn Executor) -> Result<()> {
    if executor.volumes().is_none() || !executor.is_local() {
        return Err(
            "the node has no local Docker Engine\nhint: run swarmd with the docker executor, on \
             the machine of its engine"
                .to_owned(),
        );
    }
    if !nix::unistd::geteuid().is_root() {
        return Err("swarmd does not run as root\nhint: run it as root".to_owned());
    }
    let packages = PACKAGES.map(|(package, programs)| check_package(package, programs));
    let driver = check_driver().await;
    let storage = check_file_system(&layout::storage_dir(state_dir));
    combine(packages.into_iter().chain([driver, storage]))
}

fn check_package(package: &str, programs: &[&str]) -> Result<()> {
    match programs.iter().find(|name| find_program(name).is_none()) {
        Some(missing) => Err(format!("{missing} is not installed\nhint: install {package}")),
        None => Ok(()),
    }
}

async fn check_driver() -> Result<()> {
    // The absence of `drbdadm` and `modinfo` is reported with their packages.
    let is_loaded = match find_program("drbdadm") {
        Some(_) => device::check_loaded_driver()?,
        None => false,
    };
    if is_loaded || find_program("modinfo").is_none() {
        return Ok(());
    }
    device::check_module(&Programs::default()).await
}

/// Reports all failed checks in one error with one `hint:` line, so that a user does not discover
/// them one deploy at a time.
fn combine(checks: impl Iterator<Item = Result<()>>) -> Result<()> {
    let errors: Vec<_> = checks.filter_map(Result::err).collect();
    let mut causes = Vec::new();
    let mut hints = Vec::new();
    for error in &errors {
        let mut parts = error.splitn(2, HINT);
        causes.extend(parts.next());
        hints.extend(parts.next());
    }

    let cause = causes.join(", and ");
    let hint = hints.join("; ");
    if cause.is_empty() {
        Ok(())
    } else if hint.is_empty() {
        Err(cause)
    } else {
        Err(format!("{cause}{HINT}{hint}"))
    }
}

/// The directory itself, or else the one in which it would be created.
pub(crate) fn nearest_existing(dir: &Path) -> &Path {
    dir.ancestors().find(|dir| dir.exists()).unwrap_or(dir)
}

pub(crate) fn check_file_system(dir: &Path) -> Result<()> {
    let found = rustix::fs::statfs(nearest_existing(dir)).cannot("read", dir)?;
    // The type of the field depends on the platform.
    let has_same_magic = |(magic, _): &&(u32, &str)| i128::from(found.f_type) as u32 == *magic;
    UNSUITABLE.iter().find(has_same_magic).map_or(Ok(()), |(_, name)| {
        let dir = dir.display();
        Err(format!(
            "{dir} is on {name}, which cannot reserve space for a copy\nhint: mount ext4 or XFS \
             on that directory"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Tmpfs;

    #[test]
    fn reports_every_missing_requirement() {
        let checks = [
            check_package("one", &["sh", "no-such-program"]),
            check_package("shell", &["sh"]),
            Err("cannot read /a".to_owned()),
            check_package("two", &["nor-this-one"]),
        ];
        let expected = "no-such-program is not installed, and cannot read /a, and nor-this-one is \
                        not installed\nhint: install one; install two";
        assert_eq!(combine(checks.into_iter()).unwrap_err(), expected);
        assert_eq!(combine([Ok(())].into_iter()), Ok(()));
    }

    #[test]
    fn refuses_a_directory_that_would_be_created_in_memory() {
        let Some(disk) = Tmpfs::new("1m") else { return };
        let refused = check_file_system(&disk.path().join("not/yet")).unwrap_err();
        assert!(refused.contains("not/yet is on tmpfs"), "{refused}");
    }
}
