//! Keeps the files that a deploy or a rollback replaces in a volume, so that they can return.
//!
//! A [`Record`] is a config of the stack with a tar archive. It counts as a file of the project, so
//! the leader deletes it together with the releases that need it.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, PathBuf};

use compose::STACK_LABEL;
use manager_client::secret_config::{Kind, NewEntry};
use releases::replaced_files::{RELEASE_LABEL, VOLUME_LABEL};
use tar::{EntryType, Header};
use types::release::PROJECT_FILE_LABEL;

use super::volume::Existing;
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::parse::filter::Filters;
use crate::resolve;

/// The most bytes of archive that fit into a config.
const BYTES_MAX: usize = 990 << 10;

/// What an archive needs for a file besides its content: a header, a long name, and padding.
const ENTRY_BYTES: usize = 2 << 10;

/// How much of a volume's name fits into the name of a record.
const STEM_CHARS_MAX: usize = 47;

/// Precedes the serial number in the name of a record.
const SUFFIX: &str = ".replaced";

/// A file or link as a volume has had it.
#[derive(Debug, Clone)]
pub(super) struct SavedFile {
    pub relative: PathBuf,
    pub existing: Existing,
    /// The content of a file, or the target of a link.
    content: Vec<u8>,
}

impl SavedFile {
    /// Reads an entry of an archive.
    pub(super) fn read(
        relative: PathBuf,
        mut entry: tar::Entry<'_, impl Read>,
    ) -> io::Result<Self> {
        if entry.size() > BYTES_MAX as u64 {
            return Err(too_large());
        }

        let header = entry.header().clone();
        let link = entry.link_name()?.unwrap_or_default().into_owned();
        let mut content = Vec::new();
        entry.read_to_end(&mut content)?;

        let existing = Existing::of(&header, &link, content.as_slice())?;
        if existing.mode.is_none() {
            content = link.as_os_str().as_bytes().to_vec();
        }
        Ok(Self { relative, existing, content })
    }
}

fn too_large() -> io::Error {
    let kib = BYTES_MAX >> 10;
    io::Error::other(format!("a rollback can restore at most {kib} KiB of replaced files"))
}

/// Packs files with their owners and modes.
pub(super) fn pack<'a>(files: impl IntoIterator<Item = &'a SavedFile>) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for SavedFile { relative, existing, content } in files {
        let mut header = Header::new_gnu();
        header.set_uid(existing.uid);
        header.set_gid(existing.gid);
        header.set_mode(existing.mode.unwrap_or(0o777));
        // Caches and servers notice a change only by a later time.
        header.set_mtime(crate::out::human::now().0 / 1_000_000_000);

        if existing.mode.is_some() {
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, relative, content.as_slice())?;
        } else {
            header.set_size(0);
            header.set_entry_type(EntryType::Symlink);
            archive.append_link(&mut header, relative, OsStr::from_bytes(content))?;
        }
    }
    archive.into_inner()
}

/// Fails unless the archive of these files fits into a record.
pub(super) fn check_size(files: &[SavedFile]) -> io::Result<()> {
    let bytes: usize = files.iter().map(|file| file.content.len() + ENTRY_BYTES).sum();
    if bytes > BYTES_MAX { Err(too_large()) } else { Ok(()) }
}

/// Every user of the stack can write a record, so its paths must not leave the volume.
fn unpack(archive: &[u8]) -> io::Result<Vec<SavedFile>> {
    let mut files = Vec::new();
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        let relative = entry.path()?.into_owned();
        if !relative.components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(io::Error::other("a path leads out of the volume"));
        }
        files.push(SavedFile::read(relative, entry)?);
    }
    Ok(files)
}

/// The files that one release has replaced in one volume.
#[derive(Debug, Clone)]
pub(super) struct Record {
    name: String,
    /// Orders the records of a stack.
    serial: u64,
    pub release: u64,
    pub volume: String,
}

impl Record {
    /// Lists the records of a stack, oldest first.
    pub(super) async fn list(client: &Client, stack: &str) -> Result<Vec<Self>> {
        let labels = [format!("label={STACK_LABEL}={stack}"), format!("label={RELEASE_LABEL}")];
        let configs = Kind::Config.list(client, &Filters::parse(&labels, &["label"])?).await?;

        let mut records: Vec<_> = configs
            .iter()
            .filter_map(|config| {
                Some(Self {
                    name: config.name.clone(),
                    serial: config.name.rsplit_once(SUFFIX)?.1.parse().ok()?,
                    release: config.labels.get(RELEASE_LABEL)?.parse().ok()?,
                    volume: config.labels.get(VOLUME_LABEL)?.clone(),
                })
            })
            .collect();
        records.sort_by_key(|record| record.serial);
        Ok(records)
    }

    /// Stores the files that the release with this number is about to replace.
    pub(super) async fn create(
        client: &Client,
        stack: &str,
        volume: &str,
        release: u64,
        files: &[SavedFile],
    ) -> Result<Self> {
        let newest = Self::list(client, stack).await?.pop();
        let serial = newest.map_or(1, |newest| newest.serial.saturating_add(1));
        let name = format!("{volume:.STEM_CHARS_MAX$}{SUFFIX}{serial}");

        let labels = [
            (STACK_LABEL, stack.to_owned()),
            (PROJECT_FILE_LABEL, true.to_string()),
            (RELEASE_LABEL, release.to_string()),
            (VOLUME_LABEL, volume.to_owned()),
        ];
        let unsaved = |why| CliError::Failed(format!("cannot save the files of {volume}: {why}"));
        let config = NewEntry {
            name: name.clone(),
            labels: labels.map(|(key, value)| (key.to_owned(), value)).into(),
            data: pack(files).map_err(unsaved)?,
            templating: None,
        };
        Kind::Config.create(client, &config).await?;
        Ok(Self { name, serial, release, volume: volume.to_owned() })
    }

    pub(super) async fn files(&self, client: &Client) -> Result<Vec<SavedFile>> {
        let spec = resolve::config(client, &self.name).await?.spec.unwrap_or_default();
        unpack(&spec.data)
            .map_err(|why| CliError::Failed(format!("cannot read config {}: {why}", self.name)))
    }

    pub(super) async fn remove(&self, client: &Client) -> Result<()> {
        Kind::Config.remove(client, &self.name).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive_with(name: &[u8], kind: EntryType, content: &[u8]) -> Vec<u8> {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name);
        header.set_entry_type(kind);
        header.set_link_name("target").unwrap();
        header.set_size(content.len() as u64);
        header.set_mode(0o750);
        header.set_uid(33);
        header.set_gid(34);
        header.set_cksum();

        let mut archive = tar::Builder::new(Vec::new());
        archive.append(&header, content).unwrap();
        archive.into_inner().unwrap()
    }

    #[test]
    fn a_saved_file_or_link_returns_with_its_content_owner_and_mode() {
        for (kind, content) in [(EntryType::Regular, "text"), (EntryType::Symlink, "")] {
            let saved = unpack(&archive_with(b"a/b", kind, content.as_bytes())).unwrap();

            let returned = unpack(&pack(&saved).unwrap()).unwrap();

            assert_eq!(format!("{returned:?}"), format!("{saved:?}"));
            let Existing { uid, gid, mode, .. } = returned[0].existing;
            assert_eq!((uid, gid, mode), (33, 34, kind.is_file().then_some(0o750)));
        }
    }

    #[test]
    fn a_record_holds_only_small_files_inside_the_volume() {
        for name in [&b"../etc/passwd"[..], b"/etc/passwd"] {
            assert!(unpack(&archive_with(name, EntryType::Regular, b"x")).is_err());
        }
        assert!(unpack(&archive_with(b"a", EntryType::Link, b"")).is_err());

        let half =
            unpack(&archive_with(b"a", EntryType::Regular, &vec![0; BYTES_MAX / 2])).unwrap();
        assert!(check_size(&half).is_ok());
        assert!(check_size(&[half.clone(), half].concat()).is_err());
    }
}
