//! Tests which volumes a cleanup deletes, with volumes that are temporary directories.

use std::sync::Mutex;

use executor::{BoxFuture, ExecError, Volume, VolumeStorage, VolumeUser, Volumes};
use tempfile::TempDir;

use super::*;

type Call<'a, T> = BoxFuture<'a, std::result::Result<T, ExecError>>;

struct FakeVolumes {
    root: TempDir,
    resumed: Mutex<Vec<String>>,
}

impl FakeVolumes {
    fn new() -> Self {
        Self { root: tempfile::tempdir().unwrap(), resumed: Mutex::default() }
    }

    fn dir(&self, name: &str) -> PathBuf {
        self.root.path().join(name).join(disk::DATA)
    }

    /// Creates a volume with these files, and returns its inode.
    fn add(&self, name: &str, files: &[&str]) -> Option<u64> {
        fs::create_dir_all(self.dir(name)).unwrap();
        for file in files {
            fs::write(self.dir(name).join(file), "").unwrap();
        }
        disk::inode(&self.dir(name))
    }

    fn journal(&self) -> Journal {
        Journal::open(self.root.path(), OperationId::MIN).unwrap()
    }

    /// Cleans up as a restarted daemon does. Returns whether `db` and `spare` still exist.
    async fn recover(&self, stored: UndoRecord) -> Result<[bool; 2]> {
        self.journal().update(|record| *record = stored).await?;
        self.journal().clean_up(LocalVolumes::Supported(self)).await?;
        Ok(["db", "spare"].map(|name| self.dir(name).exists()))
    }
}

impl Volumes for FakeVolumes {
    fn inspect<'a>(&'a self, name: &'a str) -> Call<'a, Option<Volume>> {
        let volume = Volume { name: name.into(), storage: VolumeStorage::Local(self.dir(name)) };
        Box::pin(async { Ok(self.dir(name).exists().then_some(volume)) })
    }

    fn remove<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        fs::remove_dir_all(self.dir(name)).unwrap();
        Box::pin(async { Ok(()) })
    }

    fn resume<'a>(&'a self, container: &'a str) -> Call<'a, ()> {
        if container == "stuck" {
            return Box::pin(async { Err(ExecError::retry("busy")) });
        }
        self.resumed.lock().unwrap().push(container.into());
        Box::pin(async { Ok(()) })
    }

    fn list(&self) -> Call<'_, Vec<Volume>> {
        unreachable!()
    }

    fn create<'a>(&'a self, _: &'a str) -> Call<'a, Volume> {
        unreachable!()
    }

    fn users<'a>(&'a self, _: &'a str) -> Call<'a, Vec<VolumeUser>> {
        unreachable!()
    }

    fn pause<'a>(&'a self, _: &'a str) -> Call<'a, ()> {
        unreachable!()
    }
}

#[tokio::test]
async fn a_restore_removes_the_unused_copy_but_never_the_previous_data() {
    for is_swapped in [false, true] {
        let volumes = FakeVolumes::new();
        let [db, spare] = ["db", "spare"].map(|name| volumes.add(name, &["file"]));
        let record = UndoRecord {
            spare: Some("spare".into()),
            restored: if is_swapped { db } else { spare },
            destination: Some(volumes.dir("db")),
            ..UndoRecord::default()
        };
        assert_eq!(volumes.recover(record).await, Ok([true, is_swapped]));
    }
}

#[tokio::test]
async fn a_move_removes_only_the_partial_copy_and_an_empty_volume_that_it_created() {
    for (is_swapped, is_new, files, expected) in [
        (false, true, &[][..], [false, false]),
        (false, true, &["file"], [true, false]),
        (false, false, &[], [true, false]),
        (true, false, &["file"], [true, true]),
    ] {
        let volumes = FakeVolumes::new();
        let (db, spare) = (volumes.add("db", files), volumes.add("spare", &["file"]));
        let incoming = vec![IncomingVolume {
            volume: "db".into(),
            is_new,
            spare: "spare".into(),
            inode: if is_swapped { db } else { spare },
        }];
        let record = UndoRecord { incoming, ..UndoRecord::default() };
        assert_eq!(volumes.recover(record).await, Ok(expected));
    }
}

#[tokio::test]
async fn a_failed_resume_stays_in_the_journal_and_does_not_block_other_containers() {
    let volumes = FakeVolumes::new();
    let record = UndoRecord { paused: vec!["stuck".into(), "web".into()], ..UndoRecord::default() };
    let error = volumes.recover(record).await.unwrap_err().to_string();
    assert_eq!(error, "cannot resume a container: busy");
    assert_eq!(*volumes.resumed.lock().unwrap(), ["web"]);
    assert_eq!(volumes.journal().record.paused, ["stuck", "web"]);
}

#[tokio::test]
async fn a_cluster_state_backup_is_cleaned_up_without_volume_support() {
    let node = FakeVolumes::new();
    let mut journal = node.journal();
    let staging = journal.stage(node.dir("staging")).await.unwrap();
    let volumes = LocalVolumes::Unsupported { executor: "process" };
    journal.clean_up(volumes).await.unwrap();
    assert!(!staging.exists());
}
