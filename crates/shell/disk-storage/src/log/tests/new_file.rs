//! Crashes that leave a new log file with a missing or partial header.

use super::*;

fn append(log: &mut EngineLog, bytes: usize) {
    let entries = [entry(log.last_index() + 1, 1, bytes)];
    log.append(batch(&entries, hard_state(1, 0))).unwrap();
}

/// Creates a log with one entry and a truncated second file, then reopens it and appends.
fn log_with_recreated_file(path: &Path, header_bytes: usize, zeros: usize) -> PathBuf {
    append(&mut open(path).0, 9);
    let mut left = fs::read(only_file(path)).unwrap();
    left.truncate(header_bytes);
    left.resize(header_bytes + zeros, 0);
    let second = path.join("0000000000000002.raftlog");
    fs::write(&second, left).unwrap();
    append(&mut open(path).0, 2_000);
    second
}

#[test]
fn a_recreated_file_stays_readable() {
    for (header_bytes, zeros) in (0..=69).map(|cut| (cut, 0)).chain([(0, 2 << 20)]) {
        let dir = scratch();
        log_with_recreated_file(dir.path(), header_bytes, zeros);
        append(&mut open(dir.path()).0, 9);
        let wanted = [entry(1, 1, 9), entry(2, 1, 2_000), entry(3, 1, 9)];
        assert_eq!(open(dir.path()).1.entries, wanted, "{header_bytes} {zeros}");
    }
}

#[test]
fn distinguishes_torn_from_damaged_in_a_recreated_file() {
    let dir = scratch();
    let file = log_with_recreated_file(dir.path(), 0, 0);
    let whole = fs::read(&file).unwrap();
    for at in (0..80).chain(whole.len() - 80..whole.len()) {
        let mut flipped = whole.clone();
        flipped[at] ^= 0xff;
        fs::write(&file, flipped).unwrap();
        let opened = EngineLog::open(config(dir.path()));
        assert!(matches!(opened, Err(OpenLogError::Damaged { .. })), "{at}");
    }
    fs::write(&file, &whole[..1_024]).unwrap();
    assert_eq!(open(dir.path()).1.entries, [entry(1, 1, 9)]);
}
