//! Finds damage in a repository, and keeps it out of new snapshots.
//!
//! restic uploads only the data that its index does not list. After a file of the repository was
//! lost or changed, every new snapshot would therefore refer to data that cannot be read.

use std::path::Path;

use types::backup::CHECK_PARTS;

use super::{Patience, RETRY_LOCK, Restic};
use crate::disk;
use crate::error::{Context, Result};

/// How many pack files one run of restic repairs. It keeps a copy of each on the local disk.
const PACKS_PER_REPAIR: usize = 16;

/// The longest finding, in characters.
const FINDING_MAX: usize = 300;

/// How much of a repository a check reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    /// The index, the list of files and the directories of all snapshots.
    Structure,
    /// The structure, and one of [`CHECK_PARTS`] parts of the data.
    Part(u32),
    /// The structure and all data.
    All,
}

/// What a check has found.
#[derive(Debug)]
pub(crate) struct Damage {
    /// The first error.
    pub(crate) finding: String,
    corrupt_packs: Vec<String>,
}

impl Restic<'_> {
    /// Checks the repository. It takes no lock, because the leader lets only one operation at a
    /// time change a repository, and a check that dies must not lock out the backups.
    pub(crate) async fn check(&self, mut reading: Reading) -> Result<Option<Damage>> {
        loop {
            let mut command = self.command(&["check", "--no-lock"]);
            command.args(match reading {
                Reading::Structure => None,
                Reading::Part(part) => Some(format!("--read-data-subset={part}/{CHECK_PARTS}")),
                Reading::All => Some("--read-data".to_owned()),
            });
            let exit = self.run_with(command, Patience::Unlimited, Vec::new()).await?;
            if !exit.errors.has_damage {
                return exit.into_output().map(|_| None).cannot("check the repository");
            }

            // Only reading all data finds every file that the fault has changed.
            if exit.errors.has_corruption && reading != Reading::All {
                reading = Reading::All;
                continue;
            }

            let finding = exit.errors.first.unwrap_or_default();
            return Ok(Some(Damage {
                finding: finding.chars().take(FINDING_MAX).collect(),
                corrupt_packs: exit.errors.corrupt_packs.into_iter().collect(),
            }));
        }
    }

    /// Removes from the index what cannot be read. Whatever is readable is kept, and so is every
    /// snapshot, because a later backup may store the missing data again.
    pub(crate) async fn repair(&self, damage: &Damage, scratch: &Path) -> Result<()> {
        let index = || self.command(&["repair", "index"]);
        self.run_locking(index).await?.into_output()?;
        for packs in damage.corrupt_packs.chunks(PACKS_PER_REPAIR) {
            disk::create_private(scratch)?;
            let mut command = self.command(&["repair", "packs", RETRY_LOCK]);
            command.args(packs).current_dir(scratch);
            let mut writable = self.repository_directories();
            writable.push(scratch.to_owned());
            let repaired = self.run_with(command, Patience::Unlimited, writable).await;
            disk::remove(scratch).await?;
            repaired?.into_output()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::FileExt;
    use std::path::PathBuf;

    use tokio_util::sync::CancellationToken;
    use types::Timestamp;
    use wire::swarm::v1::{OperationOrder, Repository};

    use super::*;
    use crate::restic::{Directory, Files, Tags};

    const TAGS: Tags = Tags { is_scheduled: false, is_dump: false };

    /// The pack files of a repository, smallest first: the directories, then the file's data.
    fn packs(repository: &Path) -> Vec<PathBuf> {
        let paths = |dir: PathBuf| dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
        let mut all: Vec<_> = paths(repository.join("data")).flat_map(paths).collect();
        all.sort_by_key(|path| path.metadata().unwrap().len());
        all
    }

    /// Damages one pack file, and checks that the next backup is whole after a repair.
    async fn heals(pack: usize, harm: fn(&File, &Path), reading: Reading) {
        let has_restic = std::process::Command::new("restic").arg("version").output();
        if !test_skip::require(has_restic.is_ok(), "needs restic") {
            return;
        }
        let temporary = tempfile::tempdir().unwrap();
        let (dir, cancel) = (temporary.path(), CancellationToken::new());
        let order = OperationOrder {
            location: dir.display().to_string(),
            repository: Some(Repository {
                address: dir.join("cluster").display().to_string(),
                password: "test".to_owned(),
            }),
            hostname: "n1".to_owned(),
            ..<_>::default()
        };
        let restic = Restic { order: &order, lock: tempfile::tempfile().unwrap(), cancel: &cancel };
        let rows: String = (0..100_000).map(|row| format!("{row}\n")).collect();
        fs::create_dir(dir.join("_data")).unwrap();
        fs::write(dir.join("_data/rows"), &rows).unwrap();
        restic.create(Directory::MayBeNew).await.unwrap();
        let time = Timestamp(1_700_000_000_123_456_789);
        restic.backup(dir, TAGS, time, Files::All).await.unwrap();
        assert_eq!(restic.snapshots("").await.unwrap()[0].time, time);

        let path = packs(&dir.join("cluster")).remove(pack);
        harm(&File::options().write(true).open(&path).unwrap(), &path);
        let damage = restic.check(reading).await.unwrap().unwrap();
        restic.repair(&damage, &dir.join("scratch")).await.unwrap();
        let (id, _) = restic.backup(dir, TAGS, time, Files::All).await.unwrap();
        fs::create_dir(dir.join("out")).unwrap();
        restic.restore(&id, &dir.join("out")).await.unwrap();
        assert!(fs::read_to_string(dir.join("out/_data/rows")).unwrap() == rows);
    }

    #[tokio::test]
    #[ignore = "soak: runs restic many times"]
    async fn a_backup_is_whole_after_a_pack_was_deleted_or_truncated() {
        let delete = |_: &File, path: &Path| fs::remove_file(path).unwrap();
        heals(1, delete, Reading::Structure).await;
        heals(1, |file, _| file.set_len(99).unwrap(), Reading::All).await;
    }

    #[tokio::test]
    #[ignore = "soak: runs restic many times"]
    async fn a_backup_is_whole_after_data_or_directories_were_overwritten() {
        let overwrite = |file: &File, _: &Path| file.write_all_at(&[0; 8], 40).unwrap();
        heals(1, overwrite, Reading::All).await;
        heals(0, overwrite, Reading::Structure).await;
    }
}
