//! Writes the initial content of a volume to the disk.
//!
//! The archive is unpacked beside the volume's directory, which one rename then replaces. A rename
//! cannot replace a directory that has content, so data is never overwritten, and a crash leaves
//! either nothing or everything.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{PermissionsExt, lchown};
use std::path::{Component, Path, PathBuf};

use tar::{Archive, Entry, EntryType};
use types::seed::{Owner, ROOT};

use crate::secret_files::IdOffset;

/// A file next to the volume's directory that marks it as seeded, even if it is emptied later.
const MARKER: &str = "swarmd-seeded";

/// The directory next to the volume's directory in which the archive is unpacked.
const STAGING: &str = "swarmd-seeding";

/// Whether a volume has been seeded.
pub(super) fn is_done(data: &Path) -> io::Result<bool> {
    data.with_file_name(MARKER).try_exists()
}

/// Whether a volume that was created for an archive is known to lack it.
pub(super) fn is_unfinished(data: &Path) -> bool {
    let is_empty = || fs::read_dir(data).is_ok_and(|mut entries| entries.next().is_none());
    is_done(data).is_ok_and(|is_done| !is_done) && is_empty()
}

/// Unpacks an archive into a volume that is empty and has never been seeded.
pub(super) fn seed_once(data: &Path, archive: impl Read, offset: IdOffset) -> io::Result<()> {
    let staging = data.with_file_name(STAGING);
    once(data, || {
        let replaced =
            unpack(archive, &staging, offset).and_then(|()| fs::rename(staging.join(ROOT), data));
        remove(&staging)?;
        replaced
    })
}

/// Gives its owner and mode to a volume that is empty and has never been seeded.
pub(super) fn own_once(data: &Path, owner: Owner, offset: IdOffset) -> io::Result<()> {
    once(data, || {
        let ids = shifted(data, (owner.uid.into(), owner.gid.into()), offset)?;
        lchown(data, Some(ids.0), Some(ids.1))?;
        fs::set_permissions(data, Permissions::from_mode(owner.mode))
    })
}

/// Runs `fill` if the volume is empty and was never seeded, and then marks it as seeded.
fn once(data: &Path, fill: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let beside = data.parent().ok_or(io::ErrorKind::NotFound)?;
    if is_done(data)? {
        return Ok(());
    }
    remove(&beside.join(STAGING))?;
    if fs::read_dir(data)?.next().is_none() {
        fill()?;
        File::open(beside)?.sync_all()?;
    }
    File::create(beside.join(MARKER))?;
    File::open(beside)?.sync_all()
}

/// Converts the user and group of a path from the container's IDs to the host's.
fn shifted(path: &Path, (uid, gid): (u64, u64), offset: IdOffset) -> io::Result<(u32, u32)> {
    let shift = |id: u64, by: u32| u32::try_from(id).ok()?.checked_add(by);
    let ids = shift(uid, offset.uid).zip(shift(gid, offset.gid));
    ids.ok_or_else(|| io::Error::other(format!("{path:?} has an invalid owner")))
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn unpack(archive: impl Read, staging: &Path, offset: IdOffset) -> io::Result<()> {
    // Create the root first, so that no link in the archive can take its place.
    fs::create_dir_all(staging.join(ROOT))?;
    let mut archive = Archive::new(archive);
    archive.set_overwrite(false);
    for entry in archive.entries()? {
        unpack_entry(&mut entry?, staging, offset)?;
    }
    // An archive ends with two empty blocks, of which the reader has taken one.
    if io::copy(&mut archive.into_inner(), &mut io::sink())? == 0 {
        return Err(io::Error::other("the archive is incomplete"));
    }
    Ok(nix::unistd::syncfs(File::open(staging)?)?)
}

fn unpack_entry(
    entry: &mut Entry<'_, impl Read>,
    staging: &Path,
    offset: IdOffset,
) -> io::Result<()> {
    let name = entry.path()?.into_owned();
    let header = entry.header().clone();
    let kind = header.entry_type();

    // An archive in secrets has no times, so that the same files always give the same secrets.
    entry.set_preserve_mtime(header.mtime().is_ok_and(|time| time != 0));

    let is_inside = name.starts_with(ROOT)
        && name.components().all(|part| matches!(part, Component::Normal(_)));
    let is_known = [EntryType::Regular, EntryType::Directory, EntryType::Symlink].contains(&kind);
    if !is_inside || !is_known || !entry.unpack_in(staging)? {
        return Err(io::Error::other(format!("the archive has an invalid entry {name:?}")));
    }

    let (uid, gid) = shifted(&name, (header.uid()?, header.gid()?), offset)?;
    // Rebuild the path to drop a trailing slash, which would make `lchown` follow a symlink.
    let path = staging.join(name.components().collect::<PathBuf>());
    lchown(&path, Some(uid), Some(gid))?;
    if kind != EntryType::Symlink {
        fs::set_permissions(path, Permissions::from_mode(header.mode()? & 0o7777))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    /// Entries are a name, a type, and the content or the target of a link.
    fn tar(entries: &[(&str, EntryType, &str)]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for &(name, kind, text) in entries {
            let mut header = tar::Header::new_gnu();
            // The library would refuse some of the names.
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(kind);
            header.set_mode(0o750);
            header.set_uid(nix::unistd::geteuid().as_raw().into());
            header.set_gid(nix::unistd::getegid().as_raw().into());
            let data = if kind.is_file() { text } else { "" };
            if kind.is_symlink() || kind.is_hard_link() {
                header.set_link_name(text).unwrap();
            }
            header.set_size(data.len() as u64);
            header.set_cksum();
            archive.append(&header, data.as_bytes()).unwrap();
        }
        archive.into_inner().unwrap()
    }

    fn volume() -> (tempfile::TempDir, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("volume/_data");
        fs::create_dir_all(&data).unwrap();
        (root, data)
    }

    fn seed(data: &Path, archive: &[u8]) -> io::Result<()> {
        seed_once(data, archive, IdOffset::default())
    }

    fn sample() -> Vec<u8> {
        tar(&[
            ("data", EntryType::Directory, ""),
            ("data/a", EntryType::Regular, "one"),
            ("data/link", EntryType::Symlink, "/etc/elsewhere"),
        ])
    }

    #[test]
    fn a_volume_is_seeded_once_even_if_it_is_emptied_later() {
        let (_root, data) = volume();
        // Simulate the leftovers of a crash.
        fs::create_dir_all(data.with_file_name(STAGING).join("data/half")).unwrap();
        seed(&data, &sample()).unwrap();
        assert_eq!(fs::read_to_string(data.join("a")).unwrap(), "one");
        assert_eq!(fs::metadata(&data).unwrap().mode() & 0o7777, 0o750);
        assert_eq!(fs::read_dir(&data).unwrap().count(), 2);
        for name in ["a", "link"] {
            fs::remove_file(data.join(name)).unwrap();
        }
        seed(&data, &sample()).unwrap();
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
    }

    #[test]
    fn an_empty_volume_gets_its_mode_only_once() {
        let (_root, data) = volume();
        let (uid, gid) = (nix::unistd::geteuid(), nix::unistd::getegid());
        assert!(is_unfinished(&data));
        for mode in [0o2770, 0o700] {
            let (uid, gid) = (uid.as_raw(), gid.as_raw());
            own_once(&data, Owner { uid, gid, mode }, IdOffset::default()).unwrap();
            assert_eq!(fs::metadata(&data).unwrap().mode() & 0o7777, 0o2770);
        }
        assert!(!is_unfinished(&data));
    }

    #[test]
    fn a_volume_with_data_is_left_alone() {
        let (_root, data) = volume();
        fs::write(data.join("a"), "mine").unwrap();
        seed(&data, &sample()).unwrap();
        assert_eq!(fs::read_to_string(data.join("a")).unwrap(), "mine");
        assert_eq!(fs::read_dir(&data).unwrap().count(), 1);
    }

    #[test]
    fn an_archive_that_escapes_or_is_cut_short_leaves_nothing() {
        let (root, data) = volume();
        let outside = root.path().to_str().unwrap();
        let (file, channels) = (EntryType::Regular, EntryType::Symlink);
        let mut archives = vec![
            tar(&[("data/../../../escaped", file, "x")]),
            tar(&[("other", file, "x")]),
            tar(&[("data", channels, outside)]),
            tar(&[("data/l", channels, outside), ("data/l/escaped", file, "x")]),
            tar(&[("data/l", channels, outside), ("data/l", EntryType::Directory, "")]),
            tar(&[("data/h", EntryType::Link, "/etc/passwd")]),
            tar(&[("data/device", EntryType::Block, "")]),
        ];
        archives.extend([512, 1025, 2048].map(|length| sample()[..length].to_vec()));
        for (at, archive) in archives.iter().enumerate() {
            assert!(seed(&data, archive).is_err(), "archive {at}");
            assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
            assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
            assert_eq!(fs::read_dir(data.parent().unwrap()).unwrap().count(), 1);
        }
        seed(&data, &sample()).unwrap();
    }
}
