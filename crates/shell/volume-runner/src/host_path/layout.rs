//! Where a host path really is, whether it can be replaced, and where its spare goes.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use types::host_path;

use crate::disk::{self, DATA};
use crate::error::{Context, Error, Result};

/// The name under which a host path that is a file is backed up and moved.
pub(crate) const FILE_ENTRY: &str = ".swarmd-file";

/// The directory that holds the spares and temporary copies of host paths.
const WORK_DIRECTORY: &str = ".swarmd";

/// The mount points of this machine, escaped as the kernel prints them.
pub(super) struct MountTable(Vec<String>);

impl MountTable {
    pub(super) fn read(file: &Path) -> Result<Self> {
        let table = fs::read(file).cannot("read the mount table")?;
        let table = String::from_utf8_lossy(&table);
        let points = table.lines().filter_map(|line| line.split(' ').nth(1));
        Ok(Self(points.map(str::to_owned).collect()))
    }

    fn escape(path: &Path) -> String {
        let escape = |c: char| match c {
            ' ' | '\t' | '\n' | '\\' | '#' => format!("\\{:03o}", u32::from(c)),
            _ => c.to_string(),
        };
        path.to_string_lossy().chars().map(escape).collect()
    }

    /// The mount points, with `#` escaped, which only newer kernels do.
    fn points(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|point| point.replace('#', "\\043"))
    }

    /// Whether a real path cannot be renamed within its parent. That includes a Btrfs subvolume.
    pub(super) fn is_mount_point(&self, path: &Path) -> bool {
        let escaped = Self::escape(path);
        let is_other_device = |parent| path.is_dir() && !disk::is_same_device(path, parent);
        self.points().any(|point| point == escaped) || path.parent().is_none_or(is_other_device)
    }

    pub(super) fn check_none_below(&self, path: &Path) -> Result<()> {
        let prefix = Self::escape(path) + "/";
        match self.points().find(|point| point.starts_with(&prefix)) {
            Some(point) => {
                Err(Error::new(format!("{} contains the mount point {point}", path.display()))
                    .hint("unmount it, or copy the data yourself"))
            }
            None => Ok(()),
        }
    }
}

/// Follows the symbolic links of a path whose last components need not exist.
pub(super) fn resolve(path: &Path) -> Result<PathBuf> {
    let real = follow(path).cannot_at("use", path)?;
    let is_special = real.metadata().is_ok_and(|m| !m.is_dir() && !m.is_file());
    // Stored by 0.4.0, which pinned data below this path. Its backups and moves must continue.
    let is_storage = real.starts_with("/run/srv");
    let is_system = host_path::is_system(&real.to_string_lossy()) && !is_storage;
    if is_special || (is_system && !is_spare(&real)) {
        return Err(Error::new(format!(
            "cannot use {}: {} is a socket, a device or a system path",
            path.display(),
            real.display()
        )));
    }
    Ok(real)
}

fn follow(path: &Path) -> io::Result<PathBuf> {
    let missing = match path.canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound => error,
        found => return found,
    };
    if let Ok(target) = path.read_link() {
        let path = path.display();
        let target = target.display();
        let text = format!("{path} is a symbolic link to {target}, which does not exist");
        return Err(io::Error::other(text));
    }

    let (parent, name) = path.parent().zip(path.file_name()).ok_or(missing)?;
    Ok(follow(parent)?.join(name))
}

/// The real path of a host path, or `None` if it does not exist.
pub(crate) fn existing(path: &Path) -> Result<Option<PathBuf>> {
    resolve(path).map(|real| real.exists().then_some(real))
}

/// Checks that a real path can be exchanged with a spare. `is_known` says that what it holds is an
/// earlier copy, which may be set aside.
pub(super) fn check_replaceable(path: &Path, mounts: &MountTable, is_known: bool) -> Result<()> {
    let shown = path.display();
    if !path.exists() {
        return Ok(());
    }

    if mounts.is_mount_point(path) {
        return Err(Error::new(format!("{shown} is a mount point, so it cannot be replaced"))
            .hint("keep the data in a directory below it, or copy the data yourself"));
    }
    mounts.check_none_below(path)?;
    if is_known || disk::is_empty(path) {
        return Ok(());
    }

    let what = if path.is_dir() { "a directory that is not empty" } else { "a file" };
    Err(Error::new(format!("{shown} already exists, as {what}"))
        .hint("move it out of the way, or select another node"))
}

/// Creates a missing path and its parents, with the mode that the engine would give them.
pub(super) fn create_missing(path: &Path) -> Result<()> {
    let missing: Vec<_> = path.ancestors().take_while(|dir| !dir.exists()).collect();
    for dir in missing.into_iter().rev() {
        let created = fs::create_dir_all(dir);
        let opened = created.and_then(|()| fs::set_permissions(dir, Permissions::from_mode(0o755)));
        opened.cannot_at("create", dir)?;
    }
    Ok(())
}

/// Creates a private directory from which an entry can be renamed to `path`.
///
/// It is at the top of the file system. Further down, it could be inside another host path, or in a
/// directory whose owner can replace it with a symbolic link while root writes to it.
pub(super) fn work_directory(path: &Path, mounts: &MountTable) -> Result<PathBuf> {
    let mut parents = path.ancestors().skip(1);
    let top = parents.find(|dir| mounts.is_mount_point(dir));
    let work = top.unwrap_or(path).join(WORK_DIRECTORY);
    disk::create_private(&work)?;
    let found = work.symlink_metadata().cannot_at("use", &work)?;
    let is_ours = found.uid() == nix::unistd::geteuid().as_raw();
    if found.is_dir() && is_ours && found.mode() & 0o077 == 0 {
        Ok(work)
    } else {
        Err(Error::new(format!("{} is not a private directory of swarmd", work.display()))
            .hint("move it out of the way"))
    }
}

/// Whether a path has the form `…/.swarmd/NAME/_data`, which is where spare volumes are created.
fn is_spare(path: &Path) -> bool {
    let work = path.ancestors().nth(2);
    path.ends_with(DATA) && work.is_some_and(|dir| dir.ends_with(WORK_DIRECTORY))
}

/// Deletes the files of a spare. Any other host path is left as it is.
pub(crate) async fn remove_spare(path: &Path) -> Result<()> {
    if is_spare(path)
        && let Some(parent) = path.parent()
    {
        disk::remove(parent).await?;
    }
    Ok(())
}

/// Replaces a directory with its [`FILE_ENTRY`], if that is a file and its only entry.
pub(super) fn unwrap_file(dir: &Path) -> io::Result<()> {
    let inside = dir.join(FILE_ENTRY);
    let is_file = inside.symlink_metadata().is_ok_and(|found| found.is_file());
    if !is_file || dir.read_dir()?.nth(1).is_some() {
        return Ok(());
    }

    let beside = dir.with_file_name(FILE_ENTRY);
    fs::rename(inside, &beside)?;
    fs::remove_dir(dir)?;
    fs::rename(beside, dir)
}
