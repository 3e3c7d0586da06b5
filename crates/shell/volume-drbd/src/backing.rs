//! The two files of a copy, and their loop devices.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, IFlags, ioctl_getflags, ioctl_setflags};
use types::replication::SIZE_MAX;
use volume_replica::Programs;

use crate::device;
use crate::files::{self, Context, Result, blocking};

pub(crate) const DATA_FILE: &str = "data.img";
const META_FILE: &str = "meta.img";

const BLOCK_DEVICES: &str = "/sys/block";
const KERNEL_RELEASE: &str = "/proc/sys/kernel/osrelease";

/// The maximum size of the reserve: the 5% of the disk that is left free for everything else.
const RESERVE_BYTES_MAX: u64 = 1 << 30;

/// The files of a copy.
#[derive(Debug, Clone)]
pub(crate) struct Backing {
    data: PathBuf,
    meta: PathBuf,
}

/// The metadata of a copy: one bit for each block of 4 KiB, and a header.
const fn metadata_bytes(size: u64) -> u64 {
    size / (8 * 4096) + (1 << 20)
}

/// The space that copies may still take on the disk of a directory.
pub(crate) fn free_bytes(dir: &Path) -> Result<u64> {
    let disk = rustix::fs::statvfs(dir).cannot("measure", dir)?;
    let reserve = (disk.f_blocks.saturating_mul(disk.f_frsize) / 20).min(RESERVE_BYTES_MAX);
    Ok((disk.f_bavail.saturating_mul(disk.f_frsize)).saturating_sub(reserve))
}

/// The space that groups may take by themselves, which leaves a fifth of the disk free.
pub(crate) fn room_bytes(dir: &Path) -> Result<u64> {
    let disk = rustix::fs::statvfs(dir).cannot("measure", dir)?;
    Ok(disk.f_bavail.saturating_sub(disk.f_blocks.div_ceil(5)).saturating_mul(disk.f_frsize))
}

impl Backing {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { data: dir.join(DATA_FILE), meta: dir.join(META_FILE) }
    }

    /// Whether both files exist.
    pub(crate) fn exists(&self) -> Result<bool> {
        Ok(files::exists(&self.data)? && files::exists(&self.meta)?)
    }

    /// Creates a copy that reads as zeros, in place of an unfinished one.
    pub(crate) async fn create(&self, programs: &Programs, size: u64) -> Result<()> {
        self.destroy(programs).await?;
        self.allocate(size).await?;
        self.invalidate(programs).await
    }

    /// Gives a copy that is not attached the metadata of a new one. Its data stays, so that a
    /// resync sends only the blocks that differ.
    pub(crate) async fn invalidate(&self, programs: &Programs) -> Result<()> {
        let size = self.data.metadata().cannot("read", &self.data)?.len();
        let meta = attach(programs, &self.meta).await?;
        device::create_metadata(programs, Path::new(&meta)).await?;
        // `drbdmeta` may have punched holes.
        self.allocate(size).await
    }

    pub(crate) async fn grow(&self, programs: &Programs, size: u64) -> Result<()> {
        // DRBD would take a new file under the old metadata for the data.
        if !self.exists()? {
            return Err(format!("{} or its metadata is gone", self.data.display()));
        }
        self.allocate(size).await?;
        for name in loop_devices(&self.data)? {
            let device = format!("/dev/{name}");
            programs.run("losetup", &[&"-c", &device]).await?;
        }
        Ok(())
    }

    /// Creates or extends the files.
    pub(crate) async fn allocate(&self, size: u64) -> Result<()> {
        let Self { data, meta } = self.clone();
        blocking(move || {
            let dir = data.parent().unwrap_or(&data);
            let needed = size.saturating_sub(data.metadata().map_or(0, |found| found.len()));
            if needed > free_bytes(dir)? {
                return Err(format!(
                    "{} lacks space for {} MiB more\nhint: free some space on its disk",
                    dir.display(),
                    needed.div_ceil(1 << 20)
                ));
            }
            // DRBD stores the length of its metadata, so that is the largest one from the start.
            allocate(&meta, metadata_bytes(size), metadata_bytes(SIZE_MAX))?;
            allocate(&data, size, size)?;
            files::sync_parent(&data)
        })
        .await
    }

    /// Returns the loop devices of the data and the metadata, which are created if necessary.
    pub(crate) async fn attach(&self, programs: &Programs) -> Result<[String; 2]> {
        let file = self.data.clone();
        blocking(move || make_synchronous(&file)).await?;
        let data = attach(programs, &self.data).await?;
        Ok([data, attach(programs, &self.meta).await?])
    }

    pub(crate) async fn detach(&self, programs: &Programs) -> Result<()> {
        for name in [loop_devices(&self.data)?, loop_devices(&self.meta)?].concat() {
            // The limit outlives the attachment.
            let queue = Path::new(BLOCK_DEVICES).join(&name).join("queue");
            let limit = fs::read(queue.join("discard_max_hw_bytes")).unwrap_or_default();
            let _best_effort = fs::write(queue.join("discard_max_bytes"), limit);
            (programs.run("losetup", &[&"-d", &format!("/dev/{name}")])).await?;
        }
        Ok(())
    }

    pub(crate) async fn destroy(&self, programs: &Programs) -> Result<()> {
        self.detach(programs).await?;
        let Self { data, meta } = self.clone();
        blocking(move || {
            files::remove(&meta)?;
            files::remove(&data)?;
            files::sync_parent(&data)
        })
        .await
    }
}

/// Allocates the first `bytes` of a file, and then extends it to `length`. It never shrinks.
fn allocate(path: &Path, bytes: u64, length: u64) -> Result<()> {
    let extend = || {
        let file =
            File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let old_length = file.metadata()?.len();
        let allocated = rustix::fs::fallocate(&file, FallocateFlags::KEEP_SIZE, 0, bytes);

        // After a failure, this frees what was allocated beyond the end.
        file.set_len(allocated.map_or(old_length, |()| length.max(old_length)))?;
        allocated?;
        file.sync_all()
    };
    extend().cannot("allocate", path)
}

/// Makes every write to a file durable before it ends. The copy relies on that, because its device
/// drops flushes.
fn make_synchronous(path: &Path) -> Result<()> {
    let change = || {
        let file = File::open(path)?;
        ioctl_setflags(&file, ioctl_getflags(&file)? | IFlags::SYNC)?;
        std::io::Result::Ok(ioctl_getflags(&file)?.contains(IFlags::SYNC))
    };
    if change().cannot("set the synchronous attribute of", path)? {
        Ok(())
    } else {
        Err(format!(
            "{} does not keep the synchronous attribute\nhint: keep the copies on ext4 or XFS",
            path.display()
        ))
    }
}

/// The names of the loop devices of a file.
fn loop_devices(file: &Path) -> Result<Vec<String>> {
    let Some(file) = files::if_present(file.canonicalize()).cannot("read", file)? else {
        return Ok(Vec::new());
    };
    let mut names = files::names(Path::new(BLOCK_DEVICES))?;
    names.retain(|name| {
        let backing = fs::read_to_string(format!("{BLOCK_DEVICES}/{name}/loop/backing_file"));
        backing.is_ok_and(|backing| Path::new(backing.trim_end_matches('\n')) == file)
    });
    Ok(names)
}

/// Before Linux 6.1, a loop device with direct I/O may ignore its file's synchronous attribute.
fn direct_io_option(kernel_release: &str) -> &'static str {
    let mut numbers = (kernel_release.split('.')).map(|number| number.parse::<u32>().ok());
    match numbers.next().flatten().zip(numbers.next().flatten()) {
        Some(version) if version >= (6, 1) => "--direct-io=on",
        _ => "--direct-io=off",
    }
}

async fn attach(programs: &Programs, file: &Path) -> Result<String> {
    if loop_devices(file)?.is_empty() {
        if !Path::new("/dev/loop-control").exists() {
            programs.run("modprobe", &[&"loop"]).await?;
        }
        let release = fs::read_to_string(KERNEL_RELEASE).unwrap_or_default();
        let mode = direct_io_option(&release);
        programs.run("losetup", &[&"--find", &mode, &file]).await?;
    }

    let name = loop_devices(file)?
        .pop()
        .ok_or_else(|| format!("{} has no loop device", file.display()))?;

    // A discard, as by `fstrim`, would give the file's blocks back to the node's disk.
    let _best_effort = fs::write(format!("{BLOCK_DEVICES}/{name}/queue/discard_max_bytes"), "0");
    Ok(format!("/dev/{name}"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt, MetadataExt};

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn a_copy_is_allocated_in_full_and_grows_under_its_loop_device() {
        if !testing::has_loop_devices() {
            return;
        }
        let (dir, programs) = (tempfile::tempdir().unwrap(), Programs::default());
        let backing = Backing::new(dir.path());
        backing.allocate(8 << 20).await.unwrap();
        let devices = backing.attach(&programs).await.unwrap();
        assert_eq!(backing.attach(&programs).await.unwrap(), devices);
        let options = File::options().read(true).write(true).clone();
        let device = options.open(&devices[0]).unwrap();
        device.write_all_at(b"kept", 0).unwrap();
        device.sync_all().unwrap();

        backing.grow(&programs, 16 << 20).await.unwrap();
        let refused = backing.grow(&programs, 1 << 60).await.unwrap_err();
        let _refused = programs.run("blkdiscard", &[&"-f", &devices[0]]).await;
        let (mut last, file) = ([1; 4], backing.data.metadata().unwrap());
        let read = device.read_exact_at(&mut last, (16 << 20) - 4);
        let content = fs::read(&backing.data).unwrap();
        let flags = ioctl_getflags(File::open(&backing.data).unwrap()).unwrap();
        drop(device);
        backing.destroy(&programs).await.unwrap();

        assert!(refused.contains("lacks space"), "{refused}");
        assert_eq!((read.ok(), last), (Some(()), [0; 4]));
        assert!(content.starts_with(b"kept") && file.len() == 16 << 20);
        assert!(file.blocks() * 512 >= file.len());
        assert!(flags.contains(IFlags::SYNC));
        assert_eq!(backing.exists(), Ok(false));
    }

    #[test]
    fn direct_io_is_used_only_where_it_is_synchronous() {
        let releases = ["6.1.0-40-amd64", "6.12.3", "7.0.0", "5.15.0-91-generic", ""];
        let is_direct = releases.map(|release| direct_io_option(release).ends_with("=on"));
        assert_eq!(is_direct, [true, true, true, false, false]);
    }

    #[tokio::test]
    async fn growing_never_replaces_a_lost_data_file() {
        let dir = tempfile::tempdir().unwrap();
        let backing = Backing::new(dir.path());
        fs::write(&backing.meta, "").unwrap();
        let refused = backing.grow(&Programs::default(), 8 << 20).await;
        assert!(refused.unwrap_err().ends_with("is gone") && !backing.data.exists());
    }
}
