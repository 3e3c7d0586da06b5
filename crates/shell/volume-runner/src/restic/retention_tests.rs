//! Retention with a real restic, which decides by tags and groups what it deletes.

use std::fs;

use tempfile::TempDir;

use super::*;

const DAY_SECS: u64 = 86_400;

const FILES: Tags = Tags { is_scheduled: true, is_dump: false };
const DUMP: Tags = Tags { is_scheduled: true, is_dump: true };
const BY_HAND: Tags = Tags { is_scheduled: false, is_dump: false };

/// A repository whose snapshots are known by the days on which they were taken.
struct Store {
    dir: TempDir,
    order: OperationOrder,
    cancel: CancellationToken,
}

impl Store {
    async fn new() -> Option<Self> {
        let has_restic = std::process::Command::new("restic").arg("version").output();
        if !test_skip::require(has_restic.is_ok(), "needs restic") {
            return None;
        }

        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(DATA)).unwrap();
        fs::write(dir.path().join(DATA).join("rows"), "rows").unwrap();
        let address = dir.path().join("cluster").display().to_string();
        let order = OperationOrder {
            location: dir.path().display().to_string(),
            repository: Some(v1::Repository { address, password: "test".to_owned() }),
            hostname: "n1".to_owned(),
            origin: "own".to_owned(),
            ..<_>::default()
        };

        let store = Self { dir, order, cancel: CancellationToken::new() };
        store.restic().create(Directory::MayBeNew).await.unwrap();
        Some(store)
    }

    fn restic(&self) -> Restic<'_> {
        Restic { order: &self.order, lock: tempfile::tempfile().unwrap(), cancel: &self.cancel }
    }

    async fn back_up(&self, day: u64, tags: Tags) {
        let time = Timestamp::from_secs(day * DAY_SECS);
        self.restic().backup(self.dir.path(), tags, time, Files::All).await.unwrap();
    }

    async fn keep_last(&self, is_dump: bool) -> Result<()> {
        self.restic().apply("last=1".parse().unwrap(), is_dump, &[]).await
    }

    /// Returns the tags with a count of files, of all snapshots that restic has.
    async fn stated_counts(&self) -> Vec<String> {
        let restic = self.restic();
        let exit = restic.run(restic.command(&["snapshots", "--json"]), Patience::Limited).await;
        let json = exit.unwrap().into_output().unwrap();

        let listed: Vec<ListedSnapshot> = serde_json::from_slice(&json).unwrap();
        let tags = listed.into_iter().flat_map(|snapshot| snapshot.tags.unwrap_or_default());
        tags.filter(|tag| tag.starts_with("files=")).collect()
    }

    async fn days(&self) -> Vec<u64> {
        let all = self.restic().snapshots("").await.unwrap();
        all.iter().map(|snapshot| snapshot.time.secs() / DAY_SECS).collect()
    }
}

#[tokio::test]
#[ignore = "soak: runs restic many times"]
async fn tags_that_only_describe_a_snapshot_do_not_keep_it_from_expiring() {
    let Some(mut store) = Store::new().await else { return };
    store.back_up(101, BY_HAND).await;
    store.back_up(102, DUMP).await;
    store.back_up(103, FILES).await;

    store.order.origin = "earlier".to_owned();
    store.back_up(104, FILES).await;
    store.order.origin = "own".to_owned();

    store.order.epoch = 1;
    store.order.hostname = "n2".to_owned();
    store.order.inner_volumes = vec!["inner".to_owned()];
    store.back_up(105, FILES).await;
    store.order.writers = vec![v1::SnapshotImage { service: "db".into(), image: "db:2".into() }];
    store.back_up(106, FILES).await;
    store.keep_last(false).await.unwrap();
    assert_eq!(store.days().await, [101, 102, 104, 106]);

    store.back_up(107, DUMP).await;
    store.keep_last(true).await.unwrap();
    assert_eq!(store.days().await, [101, 104, 106, 107]);
}

#[tokio::test]
#[ignore = "soak: runs restic many times"]
async fn a_restored_cluster_keeps_the_snapshots_of_its_original_until_that_is_long_silent() {
    let Some(mut store) = Store::new().await else { return };
    for (epoch, day) in [(1, 101), (2, 102), (2, 103)] {
        store.order.epoch = epoch;
        store.back_up(day, FILES).await;
    }
    store.keep_last(false).await.unwrap();
    assert_eq!(store.days().await, [101, 103]);

    store.order.epoch = 1;
    store.back_up(104, FILES).await;
    store.order.epoch = 2;
    store.back_up(105, FILES).await;
    for epoch in [1, 2] {
        store.order.epoch = epoch;
        let refusal = store.keep_last(false).await.unwrap_err().to_string();
        assert!(refusal.contains("stop one of the two clusters"), "{refusal}");
    }
    assert_eq!(store.days().await, [101, 103, 104, 105]);

    store.back_up(113, FILES).await;
    store.keep_last(false).await.unwrap();
    assert_eq!(store.days().await, [113]);
}

#[tokio::test]
#[ignore = "soak: runs restic many times"]
async fn a_hold_keeps_the_snapshots_from_before_a_change_of_settings_and_no_others() {
    let Some(mut store) = Store::new().await else { return };
    store.back_up(101, FILES).await;
    store.order.settings_change = 1;
    store.back_up(102, FILES).await;

    store.order.settings_change = 2;
    store.order.holds_earlier_backups = true;
    store.back_up(103, FILES).await;
    store.back_up(104, FILES).await;
    store.keep_last(false).await.unwrap();
    assert_eq!(store.days().await, [101, 102, 104]);

    store.order.holds_earlier_backups = false;
    store.keep_last(false).await.unwrap();
    assert_eq!(store.days().await, [104]);
}

#[tokio::test]
#[ignore = "soak: runs restic many times"]
async fn a_spared_snapshot_stays_and_a_marker_is_neither_listed_nor_deleted() {
    let Some(store) = Store::new().await else { return };
    for day in [101, 102, 103] {
        store.back_up(day, FILES).await;
    }
    let restic = store.restic();
    let first = restic.snapshots("").await.unwrap().remove(0);

    let empty = tempfile::tempdir().unwrap();
    fs::create_dir(empty.path().join(DATA)).unwrap();
    let mut step = crate::timeline::tests::return_to(&first.id, 2, 104 * DAY_SECS * 1_000);
    step.snapshot.origin = "own".to_owned();
    restic.mark_return(empty.path(), &step, first.time).await.unwrap();

    restic.apply("last=1".parse().unwrap(), false, std::slice::from_ref(&first.id)).await.unwrap();
    assert_eq!(store.days().await, [101, 103]);
    assert!(restic.timeline().await.unwrap().ends_with(&first.id));
}

#[tokio::test]
#[ignore = "soak: runs restic many times"]
async fn a_snapshot_that_lacks_a_file_is_not_listed_even_if_its_node_never_removes_it() {
    let Some(store) = Store::new().await else { return };
    let data = store.dir.path().join(DATA);
    fs::hard_link(data.join("rows"), data.join("same-rows")).unwrap();
    std::os::unix::fs::symlink("rows", data.join("link")).unwrap();
    fs::write(data.join("empty"), "").unwrap();
    store.back_up(101, FILES).await;

    // This is what restic leaves when the disk fails during the upload.
    let stated = completeness::tag(completeness::count_files(store.dir.path()).await.unwrap());
    fs::remove_file(data.join("empty")).unwrap();
    let time = Timestamp::from_secs(102 * DAY_SECS);
    store.restic().upload(store.dir.path(), vec![stated], time, Files::All).await.unwrap();

    assert_eq!(store.days().await, [101]);
    assert_eq!(store.stated_counts().await, ["files=3", "files=3"]);
}

#[tokio::test]
#[ignore = "soak: runs restic many times"]
async fn a_live_backup_is_listed_although_a_task_has_deleted_files_since_their_count() {
    let Some(store) = Store::new().await else { return };
    let (restic, time) = (store.restic(), Timestamp::from_secs(101 * DAY_SECS));
    let tags = vec![TAG_SCHEDULED.to_owned()];
    restic.upload_counted(store.dir.path(), tags, time, Files::All, 2).await.unwrap();

    assert_eq!(store.days().await, [101]);
    assert_eq!(store.stated_counts().await, [""; 0]);
}
