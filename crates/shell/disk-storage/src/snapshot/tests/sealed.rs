//! Encrypted snapshot files and key rotation.

use seal::Key;

use super::*;

fn sealed_store() -> (TempDir, SnapshotStore) {
    let (dir, store) = store();
    store.keys.set(vec![Key::generate()]);
    (dir, store)
}

fn holds(store: &SnapshotStore, payload: &[u8]) -> bool {
    fs::read_dir(store.dir()).unwrap().any(|file| {
        let bytes = fs::read(file.unwrap().path()).unwrap();
        bytes.windows(16).any(|part| part == &payload[..16])
    })
}

#[test]
fn distinguishes_corruption_and_truncation_from_a_missing_key() {
    let (_dir, store) = sealed_store();
    let info = write(&store, 2, &content(100, 1));
    let good = fs::read(&info.path).unwrap();
    for at in 0..good.len() {
        let mut flipped = good.clone();
        flipped[at] ^= 1 << (at % 8);
        for bytes in [&flipped, &good[..at]] {
            fs::write(&info.path, bytes).unwrap();
            let refused = store.verified(&info.path).unwrap_err();
            assert!(matches!(refused, SnapshotError::Damaged { .. }), "{at}");
        }
    }
    fs::write(&info.path, good).unwrap();
    store.keys.set(vec![Key::generate()]);
    let refused = store.newest_valid(u64::MAX).unwrap_err();
    assert!(matches!(refused, SnapshotError::NoKey { .. }) && info.path.exists());
}

#[test]
fn transfer_between_stores_with_different_keys_resumes_and_stays_encrypted() {
    let ((_from, from), (_to, to)) = (sealed_store(), sealed_store());
    let payload = content(700_000, 5);
    let info = write(&from, 40, &payload);
    let file = from.file(&info).unwrap();
    let mut resumed = Vec::new();
    let got = loop {
        let mut receiver = to.receive(info.id).unwrap();
        resumed.push(receiver.offset() / 1000);
        for _ in 0..3 {
            let bytes = file.read_at(receiver.offset(), 100_001).unwrap();
            receiver.write_at(receiver.offset(), &bytes).unwrap();
        }
        assert!(!holds(&to, &payload) && resumed.len() < 9);
        if receiver.is_complete() {
            break receiver.finish().unwrap();
        }
        if resumed.len() == 2 {
            to.keys.set(vec![Key::generate()]);
        }
    };
    assert_eq!(resumed, [0, 262, 0, 262, 524]);
    assert_eq!((got.id, read(&to, &got).unwrap()), (info.id, payload));
}

#[test]
fn resealing_waits_for_writers_and_leaves_nothing_under_a_former_key() {
    let (_dir, store) = store();
    let payload = content(100_000, 1);
    let old = write(&store, 1, &payload);
    let sending = store.file(&old).unwrap();
    let bytes = sending.read_at(0, usize::MAX).unwrap();
    fs::write(disk::unused_name(&old.path, "damaged"), &bytes[..999]).unwrap();
    let id = SnapshotId { index: 9, ..old.id };
    store.receive(id).unwrap().write_at(0, &bytes).unwrap();
    for index in [2, 3] {
        let mut writer = store.create(meta(index, 1)).unwrap();
        writer.write_all(&payload).unwrap();
        let key = Key::generate();
        store.keys.set([vec![key.clone()], store.keys.all()].concat());
        assert!(!store.reseal().unwrap());
        writer.finish().unwrap();
        assert!(store.reseal().unwrap());
        store.keys.set(vec![key]);
        assert!(!holds(&store, &payload));
        let all = store.list().unwrap();
        assert_eq!((&all[0], all.len() as u64), (&old, index));
        assert!(all.iter().all(|info| read(&store, info).unwrap() == payload));
    }
    assert_eq!(sending.read_at(0, usize::MAX).unwrap(), bytes);
}
