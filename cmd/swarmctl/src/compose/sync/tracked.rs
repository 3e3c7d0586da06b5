//! The files of a writable directory that Git tracks, and those that it tracked at the last deploy.
//!
//! Git says nothing about a file that a commit has removed, so a config of the stack lists the
//! names. A removed file that Git has never tracked may only be data that this checkout lacks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use compose::{STACK_LABEL, Seed};
use deploy::release;
use manager_client::secret_config::{Kind, NewEntry};

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::resolve::{self, Named};

/// The tracked files of one source, by their paths in its volume.
pub(super) struct Tracked {
    pub now: BTreeSet<PathBuf>,
    /// Those of the last deploy that the project no longer has.
    pub removed: BTreeSet<PathBuf>,
    /// The list for the next deploy, if it differs from the stored one.
    next: Option<BTreeSet<PathBuf>>,
}

impl Tracked {
    pub(super) async fn of(client: &Client, seed: &Seed) -> Result<Self> {
        let recorded = load(client, &seed.volume).await?.unwrap_or_default();
        let Some(directory) = seed.directory() else {
            return Ok(Self::compare(BTreeSet::new(), &recorded, |_| false));
        };

        let mut listed = release::tracked_files(&directory);
        listed.retain(|relative| seed.contains(&directory.join(relative)));
        let exists = |relative: &Path| directory.join(relative).symlink_metadata().is_ok();
        Ok(Self::compare(listed, &recorded, exists))
    }

    /// A deploy from a copy without Git lists nothing, and must not forget the recorded files.
    fn compare(
        mut now: BTreeSet<PathBuf>,
        recorded: &BTreeSet<PathBuf>,
        exists: impl Fn(&Path) -> bool,
    ) -> Self {
        now.retain(|relative| exists(relative));
        let removed: BTreeSet<_> = recorded.iter().filter(|path| !exists(path)).cloned().collect();
        let next = &(&now | recorded) - &removed;
        Self { now, removed, next: (next != *recorded).then_some(next) }
    }

    /// Stores the list for the next deploy.
    pub(super) async fn store(&self, client: &Client, stack: &str, volume: &str) -> Result<()> {
        let Some(next) = &self.next else {
            return Ok(());
        };
        let name = config_name(volume);
        if load(client, volume).await?.is_some() {
            Kind::Config.remove(client, &name).await?;
        }
        if next.is_empty() {
            return Ok(());
        }

        let data = next.iter().map(|path| format!("{}\0", path.display())).collect::<String>();
        let labels = [(STACK_LABEL.to_owned(), stack.to_owned())].into();
        let config = NewEntry { name, labels, data: data.into_bytes(), templating: None };
        Kind::Config.create(client, &config).await.map(drop)
    }
}

fn config_name(volume: &str) -> String {
    format!("{volume}.git")
}

async fn load(client: &Client, volume: &str) -> Result<Option<BTreeSet<PathBuf>>> {
    let name = config_name(volume);
    let config = match resolve::config(client, &name).await {
        Ok(config) if config.name() == name => config,
        Ok(_) | Err(CliError::NoSuch { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };

    let data = config.spec.unwrap_or_default().data;
    Ok(Some(String::from_utf8_lossy(&data).split_terminator('\0').map(PathBuf::from).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &str) -> BTreeSet<PathBuf> {
        names.split_whitespace().map(PathBuf::from).collect()
    }

    #[test]
    fn only_a_recorded_file_that_is_gone_counts_as_removed() {
        // What Git lists, what exists, what is removed, and the next record. `a b` is recorded.
        for (listed, present, removed, next) in [
            ("a b", "a b data", "", None),
            ("a c", "a c", "b", Some("a c")),
            ("a b", "a", "b", Some("a")),
            ("", "a b", "", None),
            ("", "", "a b", Some("")),
        ] {
            let exists = |path: &Path| set(present).contains(path);

            let tracked = Tracked::compare(set(listed), &set("a b"), exists);

            assert_eq!((tracked.removed, tracked.next), (set(removed), next.map(set)), "{listed}");
        }
    }
}
