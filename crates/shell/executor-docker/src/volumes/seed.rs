//! Fills a new volume with its initial content (see [`types::seed`]).
//!
//! The archive is unpacked beside the volume's directory, which one rename then replaces. A rename
//! cannot replace a directory that has content, so data is never overwritten, and a crash leaves
//! either nothing or everything.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{PermissionsExt, lchown};
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use bollard::models::VolumeCreateRequest;
use executor::{ExecError, TaskRun};
use tar::{Archive, Entry, EntryType};
use types::SecretBytes;
use types::claim::MUST_EXIST_LABEL;
use types::container::Mount;
use types::seed::{self, PARTS_LABEL, ROOT};

use super::LOCAL_DRIVER;
use crate::engine::Engine;
use crate::secret_files::IdOffset;

/// A file next to the volume's directory that marks it as seeded, even if it is emptied later.
const MARKER: &str = "swarmd-seeded";

/// The directory next to the volume's directory in which the archive is unpacked.
const STAGING: &str = "swarmd-seeding";

/// Serializes seeding, because tasks that share a volume may be prepared concurrently.
static SEEDING: Mutex<()> = Mutex::new(());

/// Seeds the volumes of mounts whose templates are expanded.
///
/// # Errors
/// If a volume may lack its content. The task must not start then.
pub(crate) async fn fill(
    engine: &Engine,
    run: &TaskRun,
    mounts: &[Mount],
    offset: IdOffset,
) -> Result<(), ExecError> {
    for mount in mounts {
        if let Some(parts) = seed::parts(mount) {
            fill_one(engine, mount, archive(run, &mount.source, parts)?, offset).await?;
        }
    }
    Ok(())
}

fn archive(run: &TaskRun, volume: &str, parts: usize) -> Result<Vec<SecretBytes>, ExecError> {
    let part = |part| {
        let target = seed::target(volume, part);
        let file = run.files.iter().find(|file| file.target.name == target);
        file.map(|file| file.content.clone()).ok_or_else(|| {
            ExecError::rejected(format!(
                "cannot seed volume {volume:?}: the service has no secret with target {target}"
            ))
        })
    };
    (0..parts).map(part).collect()
}

async fn fill_one(
    engine: &Engine,
    mount: &Mount,
    parts: Vec<SecretBytes>,
    offset: IdOffset,
) -> Result<(), ExecError> {
    let labels = mount.volume.iter().flat_map(|volume| volume.labels.clone());
    let request = VolumeCreateRequest {
        name: Some(mount.source.clone()),
        labels: Some(labels.filter(|(key, _)| key != MUST_EXIST_LABEL).collect()),
        ..VolumeCreateRequest::default()
    };
    // If the volume exists, the engine returns it and does not change its labels.
    let created = engine.docker().create_volume(request).await;
    let volume =
        created.map_err(|error| engine.operation_error("cannot create the volume", &error))?;
    let is_plain = volume.driver == LOCAL_DRIVER && volume.options.is_empty();
    if !is_plain || !volume.labels.contains_key(PARTS_LABEL) {
        return Ok(());
    }
    let work = tokio::task::spawn_blocking(move || {
        let parts: Vec<&[u8]> = parts.iter().map(SecretBytes::expose).collect();
        seed_once(Path::new(&volume.mountpoint), &parts.concat(), offset)
    });
    let done = work.await.map_err(io::Error::other).flatten();
    done.map_err(|why| ExecError::retry(format!("cannot seed volume {:?}: {why}", mount.source)))
}

fn seed_once(data: &Path, archive: &[u8], offset: IdOffset) -> io::Result<()> {
    let _one_at_a_time = SEEDING.lock().unwrap_or_else(PoisonError::into_inner);
    let beside = data.parent().ok_or(io::ErrorKind::NotFound)?;
    let (marker, staging) = (beside.join(MARKER), beside.join(STAGING));
    if marker.try_exists()? {
        return Ok(());
    }
    remove(&staging)?;
    if fs::read_dir(data)?.next().is_none() {
        let replaced =
            unpack(archive, &staging, offset).and_then(|()| fs::rename(staging.join(ROOT), data));
        remove(&staging)?;
        replaced?;
        File::open(beside)?.sync_all()?;
    }
    File::create(marker)?;
    File::open(beside)?.sync_all()
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn unpack(archive: &[u8], staging: &Path, offset: IdOffset) -> io::Result<()> {
    // Create the root first, so that no link in the archive can take its place.
    fs::create_dir_all(staging.join(ROOT))?;
    let mut archive = Archive::new(archive);
    archive.set_preserve_mtime(false);
    archive.set_overwrite(false);
    for entry in archive.entries()? {
        unpack_entry(&mut entry?, staging, offset)?;
    }
    // An archive ends with two empty blocks, of which the reader has taken one.
    if archive.into_inner().is_empty() {
        return Err(io::Error::other("the archive is incomplete"));
    }
    Ok(nix::unistd::syncfs(File::open(staging)?)?)
}

fn unpack_entry(
    entry: &mut Entry<'_, impl Read>,
    staging: &Path,
    offset: IdOffset,
) -> io::Result<()> {
    let (name, header) = (entry.path()?.into_owned(), entry.header().clone());
    let kind = header.entry_type();
    let is_inside =
        name.starts_with(ROOT) && name.components().all(|c| matches!(c, Component::Normal(_)));
    let is_known = [EntryType::Regular, EntryType::Directory, EntryType::Symlink].contains(&kind);
    if !is_inside || !is_known || !entry.unpack_in(staging)? {
        return Err(io::Error::other(format!(
            "the archive has an invalid entry {name:?}"
        )));
    }
    let shifted = |id: u64, by: u32| {
        let id = u32::try_from(id).ok().and_then(|id| id.checked_add(by));
        id.ok_or_else(|| io::Error::other(format!("{name:?} has an invalid owner")))
    };
    let uid = shifted(header.uid()?, offset.uid)?;
    let gid = shifted(header.gid()?, offset.gid)?;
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
            tar(&[
                ("data/l", channels, outside),
                ("data/l", EntryType::Directory, ""),
            ]),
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
