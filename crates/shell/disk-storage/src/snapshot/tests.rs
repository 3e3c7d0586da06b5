//! Damage, resumption and pruning of snapshot files.

use std::io::{Read, Write};

use consensus::Membership;
use tempfile::TempDir;

use super::*;

mod sealed;

fn meta(index: u64, term: u64) -> SnapshotMeta {
    SnapshotMeta { index, term, membership: Membership::default() }
}

fn store() -> (TempDir, SnapshotStore) {
    let dir = tempfile::tempdir().unwrap();
    let store = SnapshotStore::open(&dir.path().join("snapshots")).unwrap();
    (dir, store)
}

fn content(bytes: usize, seed: u8) -> Vec<u8> {
    (0..bytes).map(|n| (n as u8).wrapping_mul(31).wrapping_add(seed) | 1).collect()
}

fn write(store: &SnapshotStore, index: u64, payload: &[u8]) -> SnapshotInfo {
    let mut writer = store.create(meta(index, 1)).unwrap();
    for part in payload.chunks(1000) {
        writer.write_all(part).unwrap();
    }
    writer.finish().unwrap()
}

fn read(store: &SnapshotStore, info: &SnapshotInfo) -> io::Result<Vec<u8>> {
    let mut payload = Vec::new();
    store.payload(info).unwrap().read_to_end(&mut payload)?;
    Ok(payload)
}

#[test]
fn the_newest_snapshot_reads_back_and_old_ones_are_pruned() {
    let (_dir, store) = store();
    assert_eq!(store.newest_valid(u64::MAX).unwrap().0, None);
    for index in [5, 300, 70] {
        write(&store, index, &content(700_000, index as u8));
    }
    let (newest, damaged) = store.newest_valid(u64::MAX).unwrap();
    let newest = newest.unwrap();
    assert_eq!((newest.meta.clone(), damaged.len()), (meta(300, 1), 0));
    assert_eq!(read(&store, &newest).unwrap(), content(700_000, 300u64 as u8));
    assert_eq!(store.newest_valid(299).unwrap().0.unwrap().id.index, 70);
    store.prune(u64::MAX, 2).unwrap();
    let left: Vec<_> = store.list().unwrap().iter().map(|i| i.id.index).collect();
    assert_eq!(left, [70, 300]);
}

#[test]
fn an_empty_payload_is_a_snapshot_too() {
    let (_dir, store) = store();
    let info = write(&store, 1, &[]);
    assert!(store.payload(&info).unwrap().is_empty());
    assert_eq!(store.newest_valid(u64::MAX).unwrap().0.unwrap(), info);
}

#[test]
fn corrupt_or_truncated_snapshot_is_reported_and_set_aside() {
    let (_dir, store) = store();
    let old = write(&store, 1, b"old");
    let new = write(&store, 2, &content(300, 1));
    let good = fs::read(&new.path).unwrap();
    let flips = (0..good.len()).map(|at| {
        let mut bytes = good.clone();
        bytes[at] ^= 1 << (at % 8);
        bytes
    });
    let cuts = (0..good.len()).map(|at| good[..at].to_vec());
    for (n, bytes) in flips.chain(cuts).enumerate() {
        fs::write(&new.path, &bytes).unwrap();
        let (newest, damaged) = store.newest_valid(u64::MAX).unwrap();
        assert_eq!(newest.as_ref(), Some(&old), "damage {n}");
        assert_eq!(damaged.len(), 1);
        assert_eq!(fs::read(&damaged[0].kept).unwrap(), bytes);
        fs::remove_file(&damaged[0].kept).unwrap();
    }
}

#[test]
fn pruning_never_removes_the_only_valid_one() {
    let (_dir, store) = store();
    let old = write(&store, 1, b"old");
    let new = write(&store, 2, &content(300, 1));
    let mut bytes = fs::read(&new.path).unwrap();
    bytes[20] ^= 1;
    fs::write(&new.path, bytes).unwrap();
    store.prune(u64::MAX, 1).unwrap();
    assert_eq!(store.newest_valid(u64::MAX).unwrap().0, Some(old));
}

#[test]
fn pruning_does_not_count_unaccepted_snapshots() {
    let (_dir, store) = store();
    for index in 1..=5 {
        write(&store, index, b"state");
    }
    store.prune(3, 2).unwrap();
    let left: Vec<_> = store.list().unwrap().iter().map(|i| i.id.index).collect();
    assert_eq!(left, [2, 3, 4, 5]);
}

#[test]
fn an_unfinished_snapshot_does_not_exist() {
    let (dir, store) = store();
    let mut writer = store.create(meta(9, 1)).unwrap();
    writer.write_all(&content(600_000, 3)).unwrap();
    // What a crash would leave.
    std::mem::forget(writer);
    assert_eq!(store.newest_valid(u64::MAX).unwrap().0, None);
    let store = SnapshotStore::open(&dir.path().join("snapshots")).unwrap();
    assert_eq!(fs::read_dir(store.dir()).unwrap().count(), 0);
    let mut writer = store.create(meta(9, 1)).unwrap();
    writer.write_all(b"x").unwrap();
    drop(writer);
    assert_eq!(fs::read_dir(store.dir()).unwrap().count(), 0);
}

#[test]
fn a_transfer_resumes_where_it_broke_off() {
    let (_from_dir, from) = store();
    let (to_dir, to) = store();
    let info = write(&from, 40, &content(900_000, 5));
    let file = from.file(&info).unwrap();
    let mut offset = 0;
    let mut resumed = Vec::new();
    // Every round is a new stream, and the second one comes after a restart.
    for round in 0..40 {
        let to = SnapshotStore::open(&to_dir.path().join("snapshots")).unwrap();
        let mut receiver = to.receive(info.id).unwrap();
        assert!(receiver.offset() <= offset);
        resumed.push(receiver.offset());
        offset = receiver.offset();
        for _ in 0..7 {
            let bytes = file.read_at(offset, 50_000 + round).unwrap();
            receiver.write_at(offset, &bytes).unwrap();
            offset += bytes.len() as u64;
        }
        if receiver.is_complete() {
            receiver.finish().unwrap();
            break;
        }
    }
    assert!(resumed.len() > 2 && resumed[1] > 0 && resumed.is_sorted(), "{resumed:?}");
    let (got, _) = to.newest_valid(u64::MAX).unwrap();
    assert_eq!(read(&to, &got.unwrap()).unwrap(), content(900_000, 5));
}

#[test]
fn a_transfer_refuses_gaps_overlong_and_changed_bytes() {
    let (_from_dir, from) = store();
    let (_to_dir, to) = store();
    let info = write(&from, 40, &content(1000, 5));
    let bytes = from.file(&info).unwrap().read_at(0, usize::MAX).unwrap();
    let mut receiver = to.receive(info.id).unwrap();
    assert!(matches!(receiver.write_at(1, b"x"), Err(SnapshotError::WrongOffset { .. })));
    let overlong = vec![0; bytes.len() + 1];
    assert!(matches!(receiver.write_at(0, &overlong), Err(SnapshotError::WrongOffset { .. })));
    let mut changed = bytes.clone();
    changed[100] ^= 4;
    receiver.write_at(0, &changed).unwrap();
    assert!(matches!(receiver.finish(), Err(SnapshotError::Damaged { .. })));
    assert_eq!(to.list().unwrap(), []);

    let mut receiver = to.receive(info.id).unwrap();
    assert_eq!(receiver.offset(), 0);
    receiver.write_at(0, &bytes).unwrap();
    // A repeated chunk is harmless.
    receiver.write_at(0, &bytes).unwrap();
    receiver.finish().unwrap();
}

#[test]
fn a_newer_transfer_replaces_an_older_unfinished_one() {
    let (_dir, store) = store();
    let id = |index| SnapshotId { term: 1, index, file_bytes: 100, checksum: 1 };
    store.receive(id(1)).unwrap().write_at(0, b"abc").unwrap();
    let _second = store.receive(id(2)).unwrap();
    assert_eq!(fs::read_dir(store.dir()).unwrap().count(), 1);
    write(&store, 2, b"done");
    store.prune(u64::MAX, 1).unwrap();
    assert_eq!(fs::read_dir(store.dir()).unwrap().count(), 1);
}

#[test]
fn rejects_and_removes_a_transfer_that_would_use_the_reserve() {
    let (_dir, store) = store();
    let id = SnapshotId { term: 1, index: 1, file_bytes: 100, checksum: 1 };
    store.receive(id).unwrap().write_at(0, b"abc").unwrap();
    let store = store.with_reserve(u64::MAX);
    let refused = store.receive(id).unwrap_err();
    assert!(matches!(refused, SnapshotError::Full { .. }), "{refused}");
    assert_eq!(fs::read_dir(store.dir()).unwrap().count(), 0);
}

/// A disk of two mebibytes that holds nothing but snapshots.
fn small_disk(dir: &Path) -> io::Result<u64> {
    let mut free_bytes = 2u64 << 20;
    for entry in fs::read_dir(dir)? {
        free_bytes = free_bytes.saturating_sub(entry?.metadata()?.len());
    }
    Ok(free_bytes)
}

fn store_on_small_disk() -> (TempDir, SnapshotStore) {
    let (dir, store) = store();
    let store = SnapshotStore { available: small_disk, ..store };
    (dir, store.with_reserve(1 << 20))
}

#[test]
fn a_snapshot_needs_space_for_the_last_size_plus_half_the_reserve() {
    let (_dir, store) = store_on_small_disk();
    write(&store, 1, &content(900_000, 1));
    let refused = store.create(meta(2, 1)).unwrap_err().to_string();
    assert!(refused.ends_with("the disk is full; free 1 MiB"), "{refused}");
    assert_eq!(fs::read_dir(store.dir()).unwrap().count(), 1);
}

#[test]
fn prunes_older_snapshots_to_free_space_for_a_new_one() {
    let (_dir, store) = store_on_small_disk();
    for index in 1..=3 {
        write(&store, index, &content(600_000, 1));
    }
    let left = store.list().unwrap();
    let left: Vec<_> = left.iter().map(|info| info.id.index).collect();
    assert_eq!(left, [2, 3]);
}

#[test]
fn a_snapshot_that_grows_into_half_the_reserve_is_given_up_and_leaves_nothing() {
    let (_dir, store) = store_on_small_disk();
    let mut writer = store.create(meta(1, 1)).unwrap();
    let refused = writer.write_all(&content(3 << 20, 1)).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
    assert!(small_disk(store.dir()).unwrap() >= 1 << 19);
    drop(writer);
    assert_eq!(fs::read_dir(store.dir()).unwrap().count(), 0);
}
