//! Records which version of each file of a writable source was last sent to its volume.
//!
//! Comparing the source and the volume with this *baseline* tells the user's edits from the
//! application's changes. It is a config of the stack, and holds only hashes. Without one, every
//! difference counts as the application's change, so losing it loses no data.
//!
//! A second config of the same form lists the versions that the user has agreed to leave out.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use compose::{STACK_LABEL, Seed, SeedFile};
use image_archive::Hasher;
use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::resolve;
use manager_client::secret_config::{Kind, NewEntry};

use crate::cluster::exact_match;

/// Begins the config. A later format gets another number.
const HEADER: &[u8] = b"baseline 1\n";

const HASH_BYTES: usize = 12;

type Hash = [u8; HASH_BYTES];

/// Identifies the content of a file and whether it is executable, or the target of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint(Hash);

impl Fingerprint {
    /// Reads a regular file.
    ///
    /// # Errors
    /// If the content cannot be read.
    pub fn of_content(mut content: impl Read, mode: u32) -> io::Result<Self> {
        let mut hasher = Hasher::default();
        hasher.update(if mode & 0o100 == 0 { b"f" } else { b"x" });
        io::copy(&mut content, &mut hasher)?;
        Ok(Self(shorten(hasher)))
    }

    /// Returns the fingerprint of a symbolic link.
    pub fn of_link(target: &Path) -> Self {
        let mut hasher = Hasher::default();
        hasher.update(b"l");
        hasher.update(target.as_os_str().as_bytes());
        Self(shorten(hasher))
    }

    /// Reads a file or link of a source.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn of_file(file: &SeedFile) -> io::Result<Self> {
        if file.metadata.is_symlink() {
            Ok(Self::of_link(&std::fs::read_link(&file.path)?))
        } else {
            Self::of_content(std::fs::File::open(&file.path)?, file.metadata.mode())
        }
    }
}

fn shorten(hasher: Hasher) -> Hash {
    let mut hash = Hash::default();
    hash.copy_from_slice(&hasher.finish().0[..HASH_BYTES]);
    hash
}

fn hash_of_path(relative: &Path) -> Hash {
    let mut hasher = Hasher::default();
    hasher.update(relative.as_os_str().as_bytes());
    shorten(hasher)
}

/// The files of a source as they were last sent, by the hashes of their paths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Baseline(BTreeMap<Hash, Fingerprint>);

/// A source that has been read.
#[derive(Debug, Clone)]
pub struct SourceVersions {
    /// Its files as they are now.
    pub current: Baseline,
    /// What its volume has been sent once the deploy has sent its edits.
    pub sent: Baseline,
}

impl Baseline {
    /// Reads a source as it is now.
    pub(crate) fn of_source(seed: &Seed) -> io::Result<Self> {
        let mut baseline = Self::default();
        for file in seed.files()? {
            baseline.set(&file.relative, Fingerprint::of_file(&file)?);
        }
        Ok(baseline)
    }

    /// Returns the version of a file that was last sent.
    pub fn get(&self, relative: &Path) -> Option<Fingerprint> {
        self.0.get(&hash_of_path(relative)).copied()
    }

    /// Records that a version of a file was sent.
    pub fn set(&mut self, relative: &Path, fingerprint: Fingerprint) {
        self.0.insert(hash_of_path(relative), fingerprint);
    }

    /// Forgets a file that the project no longer has.
    pub fn forget(&mut self, relative: &Path) {
        self.0.remove(&hash_of_path(relative));
    }

    /// Forgets all other files, and returns how many those were.
    pub fn keep_only(&mut self, files: &[SeedFile]) -> usize {
        let before = std::mem::take(&mut self.0);
        let kept = files.iter().map(|file| hash_of_path(&file.relative));
        self.0 = kept.filter_map(|path| Some((path, *before.get(&path)?))).collect();
        before.len() - self.0.len()
    }

    /// Returns whether a file has a version that none of the records has.
    pub(crate) fn has_version_beyond(&self, records: &[Self]) -> bool {
        let is_recorded = |path, version| records.iter().any(|r| r.0.get(path) == Some(version));
        self.0.iter().any(|(path, version)| !is_recorded(path, version))
    }

    /// Fetches the versions that the user has left out of a volume.
    pub(crate) async fn load_left_out(client: &Client, volume: &str) -> Result<Option<Self>> {
        Self::load_config(client, &left_out_name(volume)).await
    }

    /// Fetches the baseline of a volume, if it has one.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn load(client: &Client, volume: &str) -> Result<Option<Self>> {
        Self::load_config(client, &sent_name(volume)).await
    }

    async fn load_config(client: &Client, name: &str) -> Result<Option<Self>> {
        let found = exact_match(resolve::config(client, name).await, name)?;
        Ok(found.and_then(|config| Self::decode(&config.spec?.data)))
    }

    /// Replaces the baseline of a volume.
    ///
    /// # Errors
    /// If a request fails, or the source has too many files for a config.
    pub async fn store(&self, client: &Client, stack: &str, volume: &str) -> Result<()> {
        self.store_config(client, stack, sent_name(volume)).await
    }

    /// Records that the user has agreed to deploy without these versions.
    ///
    /// # Errors
    /// As [`Self::store`].
    pub async fn leave_out(&self, client: &Client, stack: &str, volume: &str) -> Result<()> {
        self.store_config(client, stack, left_out_name(volume)).await
    }

    async fn store_config(&self, client: &Client, stack: &str, name: String) -> Result<()> {
        if exact_match(resolve::config(client, &name).await, &name)?.is_some() {
            Kind::Config.remove(client, &name).await?;
        }

        let labels = [(STACK_LABEL.to_owned(), stack.to_owned())].into();
        let config = NewEntry { name, labels, data: self.encode(), templating: None };
        Kind::Config.create(client, &config).await.map(drop)
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = HEADER.to_vec();
        for (path, Fingerprint(content)) in &self.0 {
            bytes.extend(path);
            bytes.extend(content);
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut rest = bytes.strip_prefix(HEADER)?;
        let mut files = BTreeMap::new();
        while !rest.is_empty() {
            let (path, after_path) = rest.split_first_chunk::<HASH_BYTES>()?;
            let (content, after_file) = after_path.split_first_chunk::<HASH_BYTES>()?;
            files.insert(*path, Fingerprint(*content));
            rest = after_file;
        }
        Some(Self(files))
    }
}

fn sent_name(volume: &str) -> String {
    format!("{volume}.sent")
}

fn left_out_name(volume: &str) -> String {
    format!("{volume}.left")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_baseline_is_read_back_whole_or_not_at_all() {
        let mut baseline = Baseline::default();
        baseline.set(Path::new("a"), Fingerprint::of_content(&b"a"[..], 0o644).unwrap());
        baseline.set(Path::new("b/c"), Fingerprint::of_link(Path::new("a")));
        let bytes = baseline.encode();

        assert_eq!(Baseline::decode(&bytes), Some(baseline));
        assert_eq!(Baseline::decode(&bytes[..bytes.len() - 1]), None);
        // A viewer gets configs without their content.
        assert_eq!(Baseline::decode(&[]), None);
    }

    #[test]
    fn only_a_version_that_was_neither_sent_nor_left_out_is_new() {
        let of = |files: &[(&str, &str)]| {
            let mut baseline = Baseline::default();
            for (name, version) in files {
                baseline.set(Path::new(name), Fingerprint::of_link(Path::new(version)));
            }
            baseline
        };
        let records = [of(&[("a", "sent"), ("b", "sent")]), of(&[("a", "left")])];

        assert!(!of(&[("a", "left"), ("b", "sent")]).has_version_beyond(&records));
        assert!(!of(&[("a", "sent")]).has_version_beyond(&records), "a removal cannot be sent");
        assert!(of(&[("a", "left"), ("b", "left")]).has_version_beyond(&records));
        assert!(of(&[("c", "sent")]).has_version_beyond(&records));
    }

    #[test]
    fn a_file_a_program_and_a_link_with_the_same_bytes_differ() {
        let file = |mode| Fingerprint::of_content(&b"a"[..], mode).unwrap();

        assert_eq!(file(0o644), file(0o600));
        assert_ne!(file(0o644), file(0o755));
        assert_ne!(file(0o644), Fingerprint::of_link(Path::new("a")));
    }
}
