//! Logs that lost their end while they were closed.

use super::*;

fn marked(dir: &Path) -> EngineLogConfig {
    EngineLogConfig {
        budget: DiskBudget::NONE,
        ..EngineLogConfig::of_member(dir, &Default::default())
    }
}

/// Opens a log, writes three batches and closes it.
fn grow(config: EngineLogConfig) {
    let (mut log, _) = EngineLog::open(config).unwrap();
    for _ in 0..3 {
        log.append(batch(&[], HardState::default())).unwrap();
    }
}

#[test]
fn a_closed_log_that_is_cut_anywhere_is_refused_or_empty() {
    let dir = tempfile::tempdir().unwrap();
    grow(marked(dir.path()));
    let file = only_file(&dir.path().join("log"));
    let whole = fs::read(&file).unwrap();
    for cut in 0..whole.len() {
        fs::write(&file, &whole[..cut]).unwrap();
        match EngineLog::open(marked(dir.path())) {
            Ok((log, _)) => assert!(log.is_new(), "cut at {cut}"),
            Err(error) => assert!(matches!(error, OpenLogError::CutShort { .. }), "{error}"),
        }
    }
}

#[test]
fn a_release_without_marks_may_append_to_the_log_or_replace_it() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    grow(marked(dir.path()));
    grow(config(&log));
    grow(marked(dir.path()));
    fs::remove_dir_all(&log).unwrap();
    grow(config(&log));
    grow(marked(dir.path()));
}

#[test]
fn a_log_that_is_refused_stays_as_it_was_found() {
    let dir = tempfile::tempdir().unwrap();
    grow(config(dir.path()));
    let file = only_file(dir.path());
    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, &bytes).unwrap();
    EngineLog::open(config(dir.path())).unwrap_err();
    assert_eq!(fs::read(&file).unwrap(), bytes);
}
