//! Autolock, reconciling with the cluster state, and crashes during key rotation.

use std::fs;
use std::io::{Read, Write};

use consensus::{Entry, EntryKind, SnapshotMeta};
use seal::KEY_BYTES;

use super::*;
use crate::{DiskBudget, EngineLog, EngineLogConfig, LogBatch, LogStore, SnapshotStore};

fn protection(key: Option<&Key>, version: u64) -> KeyProtection {
    KeyProtection { unlock_key: key.cloned(), version }
}

#[test]
fn a_locked_file_opens_only_with_its_key_and_holds_no_data_key_in_clear() {
    let (dir, key) = (tempfile::tempdir().unwrap(), Key::generate());
    let key_store = KeyStore::open(dir.path()).unwrap();
    key_store.adopt(&protection(None, 1)).unwrap();
    assert!(!KeyStore::open(dir.path()).unwrap().is_locked());
    key_store.adopt(&protection(Some(&key), 2)).unwrap();
    let file = fs::read(dir.path().join(KEYS_FILE)).unwrap();
    let keys = key_store.keys().all();
    let is_in_clear = |key: &Key| file.windows(KEY_BYTES).any(|part| part == key.expose());
    assert!(keys.len() == 2 && !keys.iter().any(is_in_clear));

    let again = KeyStore::open(dir.path()).unwrap();
    assert_eq!(again.unlock(&Key::generate()), Err(WrongKey));
    assert!(again.is_locked() && again.adopt(&protection(None, 3)).is_err());
    again.unlock(&key).unwrap();
    assert_eq!((again.keys().all(), again.unlock_key()), (keys, Some(key)));
}

#[test]
fn only_a_leader_applies_an_older_unlock_key() {
    let (dir, old, new) = (tempfile::tempdir().unwrap(), Key::generate(), Key::generate());
    let key_store = KeyStore::open(dir.path()).unwrap();
    key_store.adopt(&protection(Some(&new), 30)).unwrap();
    for passing in [(None, 10), (Some(&old), 20), (Some(&new), 25), (Some(&new), 40)] {
        assert!(!key_store.reconcile(&protection(passing.0, passing.1), false).unwrap());
    }
    assert!(key_store.reconcile(&protection(Some(&new), 25), true).unwrap());
    assert!(key_store.reconcile(&protection(None, 26), false).unwrap());
    assert!(key_store.reconcile(&protection(Some(&old), 20), true).unwrap());
    assert_eq!(key_store.unlock_key(), Some(old));
    key_store.remove().unwrap();
    assert!(!key_store.reconcile(&protection(Some(&new), 50), true).unwrap());
}

#[test]
fn a_log_replay_does_not_reenable_autolock() {
    let (dir, key) = (tempfile::tempdir().unwrap(), Key::generate());
    let key_store = KeyStore::open(dir.path()).unwrap();
    key_store.adopt(&protection(None, 10)).unwrap();
    key_store.reconcile(&protection(None, 30), false).unwrap();
    let restarted = KeyStore::open(dir.path()).unwrap();
    let passing = protection(Some(&key), 20);
    restarted.reconcile(&passing, false).unwrap();
    assert!(!KeyStore::open(dir.path()).unwrap().is_locked());
}

#[test]
fn a_superseded_resealing_retires_no_key() {
    let dir = tempfile::tempdir().unwrap();
    let key_store = KeyStore::open(dir.path()).unwrap();
    let rotate = || key_store.adopt(&protection(Some(&Key::generate()), 1)).unwrap();
    rotate();
    assert_eq!(key_store.resealing(), None, "there was no data");
    rotate();
    let overtaken = key_store.resealing().unwrap();
    rotate();
    key_store.resealed(&overtaken).unwrap();
    assert_eq!(key_store.keys().all().len(), 3);
    key_store.resealed(&key_store.resealing().unwrap()).unwrap();
    assert_eq!((key_store.keys().all().len(), key_store.resealing()), (1, None));
}

/// A disk operation of a manager.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    Write,
    Lock,
    Unlock,
    Snapshots,
    Log,
    RetireKeys,
}

/// A manager's disk over its restarts.
struct Disk {
    dir: tempfile::TempDir,
    unlock_key: Option<Key>,
    written: u64,
}

impl Disk {
    /// Simulates one process: opens the disk, verifies its data and performs `steps`.
    fn run(&mut self, steps: &[Step]) -> Result<(), Box<dyn std::error::Error>> {
        let key_store = KeyStore::open(self.dir.path())?;
        self.unlock_key.iter().try_for_each(|key| key_store.unlock(key))?;
        let raft = self.dir.path().join("raft");
        let (mut log, loaded) = EngineLog::open(EngineLogConfig {
            budget: DiskBudget::NONE,
            ..EngineLogConfig::of_member(&raft, key_store.keys())
        })?;
        let snapshots = SnapshotStore::open(&raft.join("snapshots"))?;
        let snapshots = snapshots.with_keys(key_store.keys().clone());
        assert_eq!(loaded.entries.len() as u64, self.written);
        for index in 1..=self.written {
            let info = snapshots.newest_valid(index)?.0.ok_or("no snapshot")?;
            let mut payload = String::new();
            snapshots.payload(&info)?.read_to_string(&mut payload)?;
            assert_eq!(payload, index.to_string());
        }
        for step in steps {
            match step {
                Step::Write => self.write(&mut log, &snapshots)?,
                Step::Lock | Step::Unlock => {
                    self.unlock_key = (*step == Step::Lock).then(Key::generate);
                    key_store.adopt(&protection(self.unlock_key.as_ref(), 1))?;
                }
                Step::Snapshots => assert!(snapshots.reseal()?),
                Step::Log => log.reseal()?,
                Step::RetireKeys => {
                    key_store.resealing().iter().try_for_each(|k| key_store.resealed(k))?
                }
            }
        }
        Ok(())
    }

    fn write(&mut self, log: &mut EngineLog, snapshots: &SnapshotStore) -> io::Result<()> {
        self.written += 1;
        let (index, term) = (self.written, 1);
        let entry = Entry { term, index, kind: EntryKind::Normal, data: "data".into() };
        let batch = LogBatch { entries: &[entry], ..LogBatch::default() };
        log.append(batch).unwrap();
        let meta = SnapshotMeta { index, term, membership: Default::default() };
        let mut writer = snapshots.create(meta).unwrap();
        write!(writer, "{index}")?;
        writer.finish().map(drop).map_err(io::Error::other)
    }
}

/// Returns whether all data stays readable with a restart after any one of the steps.
fn survives(steps: &[Step]) -> bool {
    (0..=steps.len()).all(|crash| {
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        let mut disk = Disk { dir: dir.unwrap(), unlock_key: None, written: 0 };
        let (before, after) = steps.split_at(crash);
        [before, after, &[]].iter().all(|s| disk.run(s).is_ok())
    })
}

#[test]
fn a_restart_between_any_two_steps_of_changing_keys_loses_nothing() {
    use Step::*;
    let sealed = [Write, Unlock, Write, Snapshots, Log, RetireKeys];
    let rotated_twice = [Lock, Write, Snapshots, Lock, Write, Snapshots, Write, Log, RetireKeys];
    assert!(survives(&[&sealed[..], &rotated_twice, &[Unlock, Write]].concat()));
    // Negative controls: each sequence retires a key too early.
    assert!(!survives(&[Lock, Write, Lock, Snapshots, RetireKeys]));
    assert!(!survives(&[Lock, Write, Lock, Log, RetireKeys]));
}
