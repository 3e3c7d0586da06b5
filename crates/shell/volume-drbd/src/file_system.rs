//! The ext4 file system of a replication group, and the mounts of its directories.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, umount2};
use volume_replica::{Arg, Extent, Programs, is_mount_point};

use crate::files::{self, Context, Result};

/// The features are fixed, so that a node with an older kernel or older tools can take over.
const FEATURES: &str = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,\
                        flex_bg,sparse_super,large_file,huge_file,dir_nlink,extra_isize,\
                        metadata_csum";

/// The device reads as zeros. Discarding or zeroing it would punch holes into the copies.
const FORMAT_OPTIONS: &str = "nodiscard,lazy_itable_init=1,lazy_journal_init=1";

/// The space for which the file system has one inode.
const BYTES_PER_INODE: u64 = 16 << 10;

/// With `_netdev`, systemd unmounts before it stops the network, which would freeze the group.
/// `barrier=0` keeps flushes from DRBD, which can lose them. Every write to a copy is synchronous.
const MOUNT_OPTIONS: &str = "barrier=0,nodiscard,noinit_itable,errors=remount-ro,_netdev";
const BIND_OPTIONS: &str = "bind,_netdev";

/// A device, and where it is mounted.
#[derive(Debug, Clone)]
pub(crate) struct FileSystem {
    pub(crate) device: PathBuf,
    pub(crate) mount_point: PathBuf,
}

impl FileSystem {
    pub(crate) fn is_mounted(&self) -> bool {
        is_mount_point(&self.mount_point)
    }

    /// Returns what is used of the mounted file system, or else 0. Many small files count with the
    /// space that their inodes stand for. This does not wait for a frozen device.
    pub(crate) fn used_bytes(&self) -> u64 {
        match rustix::fs::statvfs(&self.mount_point) {
            Ok(disk) if self.is_mounted() => {
                let blocks = disk.f_blocks.saturating_sub(disk.f_bavail);
                let inodes = disk.f_files.saturating_sub(disk.f_ffree);
                (blocks * disk.f_frsize).max(inodes * BYTES_PER_INODE)
            }
            _ => 0,
        }
    }

    /// Returns the size that the device needs to take more files. It has `size` now.
    pub(crate) fn size_for(&self, files: Extent, size: u64) -> Result<u64> {
        let dir = &self.mount_point;
        let disk = rustix::fs::statvfs(dir).cannot("measure", dir)?;

        let for_blocks = (size + files.bytes).saturating_sub(disk.f_bavail * disk.f_frsize);
        let lacking_inodes = files.inodes.saturating_sub(disk.f_ffree);
        let for_inodes =
            if lacking_inodes > 0 { size + lacking_inodes * BYTES_PER_INODE } else { 0 };
        Ok(for_blocks.max(for_inodes))
    }

    pub(crate) async fn format(&self, programs: &Programs) -> Result<()> {
        let features = format!("-O{FEATURES}");
        let options = format!("-E{FORMAT_OPTIONS}");
        let inodes = format!("-i{BYTES_PER_INODE}");
        let device = &self.device;
        let args: [Arg<'_>; 8] =
            [&"-qF", &"-b4096", &"-I256", &inodes, &"-m0", &features, &options, device];
        programs.run("mkfs.ext4", &args).await.map(drop)
    }

    pub(crate) async fn mount(&self, programs: &Programs) -> Result<()> {
        if self.is_mounted() {
            return Ok(());
        }

        let dir = &self.mount_point;
        files::create_private(dir)?;

        // Without `-w`, a device that is not writable would be mounted read-only.
        let options = format!("-o{MOUNT_OPTIONS}");
        programs.run("mount", &[&"-w", &"-text4", &options, &self.device, dir]).await.map(drop)
    }

    /// Limits what programs can write ahead of the device, or ends that limit. Otherwise an import
    /// fills the file system at the speed of the memory, sooner than it can grow. Kernels before
    /// 6.2 have no such limit, and any kernel refuses one that is above its own.
    pub(crate) fn limit_unwritten_bytes(&self, limit: Option<u64>) {
        let Ok(number) = self.device.metadata().map(|found| found.rdev()) else {
            return;
        };
        let (major, minor) = (rustix::fs::major(number), rustix::fs::minor(number));
        let set = |name: &str, value: u64| {
            fs::write(format!("/sys/class/bdi/{major}:{minor}/{name}"), value.to_string())
        };

        let is_limited = limit.is_some_and(|bytes| {
            set("max_bytes", bytes).and_then(|()| set("strict_limit", 1)).is_ok()
        });
        if !is_limited {
            let _the_kernel_may_lack_them = set("max_ratio", 100).and(set("strict_limit", 0));
        }
    }

    pub(crate) async fn grow(&self, programs: &Programs) -> Result<()> {
        programs.run("resize2fs", &[&self.device]).await.map(drop)
    }

    pub(crate) async fn unmount(&self, programs: &Programs) -> Result<()> {
        unmount(programs, &self.mount_point).await?;
        self.remove_mount_point()
    }

    /// Removes the mount point, and with it the copies of the mount in other namespaces, such as
    /// that of a container that binds `/run`. They would keep the device open.
    pub(crate) fn remove_mount_point(&self) -> Result<()> {
        let removed = files::if_present(fs::remove_dir(&self.mount_point));
        removed.map(drop).cannot("remove", &self.mount_point)
    }
}

pub(crate) async fn bind(programs: &Programs, from: &Path, onto: &Path) -> Result<()> {
    let bound = (programs.run("mount", &[&"-o", &BIND_OPTIONS, &from, &onto])).await;
    bound.map(drop)
}

/// Unmounts whatever is on a directory. Fails while a process uses it.
pub(crate) async fn unmount(programs: &Programs, dir: &Path) -> Result<()> {
    while is_mount_point(dir) {
        programs.run("umount", &[&dir]).await?;
    }
    Ok(())
}

/// Takes a bind mount away from new users, without any I/O.
pub(crate) fn detach(dir: &Path) -> Result<()> {
    while is_mount_point(dir) {
        umount2(dir, MntFlags::MNT_DETACH).cannot("unmount", dir)?;
    }
    Ok(())
}
