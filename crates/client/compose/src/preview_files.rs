//! What a preview does about the files and variables that only production can read.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::host::Host;

/// It replaces the hints that would give the key of production's files to a branch.
const NO_KEY: &str = "it is encrypted, and a preview has no key for it\nhint: in \
                      compose.preview.yaml, replace it with a file without production's secrets";

/// The part of a [`Host`] that deploys a preview.
#[derive(Debug, Default)]
pub(crate) struct ForPreview {
    /// The variables that the cluster stores for production, and not for the preview.
    pub(crate) withheld: BTreeSet<String>,
    /// The env files that were taken as empty, as messages show them.
    skipped: Mutex<BTreeSet<String>>,
    has_unreadable_file: AtomicBool,
}

/// Whether the content of a file is closed to this process because it lacks a key.
fn lacks_key(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied
}

impl ForPreview {
    /// Notes that a file has no content to deploy, and returns the error to show.
    pub(crate) fn refuse(&self, error: io::Error) -> io::Error {
        self.has_unreadable_file.store(true, Ordering::Relaxed);
        if lacks_key(&error) { io::Error::other(NO_KEY) } else { error }
    }
}

impl Host {
    /// Says that the files are read for a preview.
    pub fn read_for_preview(&mut self) {
        self.for_preview.get_or_insert_default();
    }

    /// Names the variables that the cluster stores for the parent of a preview. Call it after
    /// [`Self::set_stored`].
    pub fn set_stored_by_parent(&mut self, names: impl IntoIterator<Item = String>) {
        let withheld = names.into_iter().filter(|name| !self.stored.contains_key(name)).collect();
        self.for_preview.get_or_insert_default().withheld = withheld;
    }

    /// Whether a preview has come upon an encrypted file or a placeholder that it cannot skip.
    pub fn has_unreadable_file(&self) -> bool {
        self.for_preview.as_ref().is_some_and(|of| of.has_unreadable_file.load(Ordering::Relaxed))
    }

    /// Whether stored variables stand for a missing `.env`, here or in the parent of a preview.
    pub(crate) fn has_stored_env(&self) -> bool {
        !self.stored.is_empty() || self.for_preview.iter().any(|of| !of.withheld.is_empty())
    }

    /// Reads the project's `.env`, or a file in its place. For a preview without its key, it is
    /// empty.
    pub(crate) fn project_env_text(&self, path: &Path) -> io::Result<String> {
        let Some(preview) = &self.for_preview else { return self.text(path) };

        match self.plain_content(path, self.raw_bytes(path)?) {
            Ok(content) => text::decode(&content).map_err(io::Error::from),
            Err(error) if lacks_key(&error) => {
                let mut skipped = preview.skipped.lock().unwrap_or_else(PoisonError::into_inner);
                skipped.insert(self.shown(&crate::host::clean(path)));
                Ok(String::new())
            }
            Err(error) => Err(preview.refuse(error)),
        }
    }

    /// Returns a warning for each file that [`Self::project_env_text`] has skipped.
    pub(crate) fn skipped_file_warnings(&self) -> Vec<String> {
        let Some(preview) = &self.for_preview else { return Vec::new() };
        let skipped = preview.skipped.lock().unwrap_or_else(PoisonError::into_inner);

        let warn = |file| format!("the preview skips {file}, which is encrypted for production");
        skipped.iter().map(warn).collect()
    }
}
