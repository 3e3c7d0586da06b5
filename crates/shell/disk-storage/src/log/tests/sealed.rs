//! Encrypted logs and key rotation.

use seal::Key;

use super::*;
use crate::Keys;

const CANARY: &[u8] = b"canary";

fn secret(index: u64) -> Entry {
    Entry { data: Bytes::from_static(CANARY), ..entry(index, 1, 0) }
}

fn member(raft: &Path, keys: &[&Key]) -> EngineLogConfig {
    let held = Keys::default();
    held.set(keys.iter().copied().cloned().collect());
    EngineLogConfig { budget: DiskBudget::NONE, ..EngineLogConfig::of_member(raft, &held) }
}

fn holds_canary(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut all) => all.any(|entry| holds_canary(&entry.unwrap().path())),
        Err(_) => fs::read(path).unwrap().windows(6).any(|b| b == CANARY),
    }
}

/// A log of 600 entries of which the first 9 were dropped.
fn written(config: &EngineLogConfig) -> (EngineLog, LoadedLog) {
    let (mut log, _) = EngineLog::open(config.clone()).unwrap();
    let entries: Vec<_> = (1..=600).map(secret).collect();
    log.append(batch(&entries, hard_state(1, 500))).unwrap();
    let snapshot = SnapshotMark { index: 20, term: 1 };
    log.truncate_prefix(snapshot, 10).unwrap();
    let loaded =
        LoadedLog { hard_state: hard_state(1, 500), snapshot, entries: entries[9..].to_vec() };
    (log, loaded)
}

#[test]
fn a_resealed_log_keeps_nothing_in_clear_and_needs_only_the_newest_key() {
    let (dir, first, second) = (scratch(), Key::generate(), Key::generate());
    let config = member(dir.path(), &[]);
    let (mut log, mut expected) = written(&config);
    assert!(holds_canary(dir.path()));
    for (index, keys) in [(601, vec![first.clone()]), (603, vec![second.clone(), first.clone()])] {
        config.keys.set(keys);
        log.append(batch(&[secret(index)], hard_state(1, 500))).unwrap();
        log.reseal().unwrap();
        log.append(batch(&[secret(index + 1)], hard_state(1, 500))).unwrap();
        expected.entries.extend([secret(index), secret(index + 1)]);
        assert!(!holds_canary(dir.path()));
    }
    drop(log);
    for keys in [&[][..], &[&first]] {
        let refused = EngineLog::open(member(dir.path(), keys)).unwrap_err();
        assert!(matches!(refused, OpenLogError::NoKey { .. }), "{refused}");
    }
    let (_, loaded) = EngineLog::open(member(dir.path(), &[&second])).unwrap();
    assert_eq!(loaded, expected);
}

#[test]
fn a_crash_at_any_step_of_the_replacement_leaves_the_whole_log() {
    let key = Key::generate();
    // The directories of the original and of the copy, and the one that is incomplete.
    for (before, copy, partial) in [
        ("log", "log.next", Some("log.next")),
        ("log", "log.next", None),
        ("log.old", "log.next", None),
        ("log.old", "log", None),
        ("log.old", "log", Some("log.old")),
    ] {
        let (dir, other) = (scratch(), scratch());
        let at = |name: &str| dir.path().join(name);
        let (log, expected) = written(&member(dir.path(), &[]));
        drop(log);
        fs::create_dir(other.path().join("log")).unwrap();
        for file in fs::read_dir(at("log")).unwrap().flatten() {
            fs::copy(file.path(), other.path().join("log").join(file.file_name())).unwrap();
        }
        let (mut log, _) = EngineLog::open(member(other.path(), &[&key])).unwrap();
        log.reseal().unwrap();
        drop(log);
        fs::rename(at("log"), at(before)).unwrap();
        fs::rename(other.path().join("log"), at(copy)).unwrap();
        for file in partial.iter().flat_map(|name| fs::read_dir(at(name)).unwrap()) {
            fs::write(file.unwrap().path(), "half").unwrap();
        }
        let (_, loaded) = EngineLog::open(member(dir.path(), &[&key])).unwrap();
        assert_eq!(loaded, expected, "{before} {copy}");
        assert_eq!(holds_canary(dir.path()), before == "log");
        assert!(!at("log.old").exists() && !at("log.next").exists());
    }
}

#[test]
fn resealing_on_a_full_disk_leaves_the_log_usable() {
    let (dir, key) = (scratch(), Key::generate());
    let config = member(dir.path(), &[&key]);
    let (mut log, _) = written(&config);
    config.faults.set_full(true);
    assert_eq!(log.reseal().unwrap_err().kind(), io::ErrorKind::StorageFull);
    config.faults.set_full(false);
    log.append(batch(&[secret(601)], hard_state(1, 500))).unwrap();
    log.reseal().unwrap();
}

#[test]
fn distinguishes_torn_from_damaged_in_a_sealed_log() {
    let (dir, key) = (scratch(), Key::generate());
    let config = EngineLogConfig { end_mark: None, ..member(dir.path(), &[&key]) };
    let (mut log, expected) = written(&config);
    log.reseal().unwrap();
    log.append(batch(&[entry(601, 1, 4000)], hard_state(1, 500))).unwrap();
    drop(log);
    let mut files = fs::read_dir(&config.dir).unwrap().map(|f| f.unwrap().path());
    let file = files.find(|f| f.extension().is_some_and(|e| e == "raftlog")).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    let inside = bytes.len() - 2000;
    bytes[inside] ^= 1;
    fs::write(&file, &bytes).unwrap();
    let refused = EngineLog::open(config.clone()).unwrap_err();
    assert!(matches!(refused, OpenLogError::Damaged { .. }), "{refused}");
    fs::write(&file, &bytes[..inside]).unwrap();
    assert_eq!(EngineLog::open(config).unwrap().1, expected);
}
