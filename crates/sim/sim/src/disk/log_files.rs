//! Writes a simulated log with the real log store, and corrupts its file with torn, short and
//! misdirected writes and flipped bits. A crash must lose nothing that was acknowledged, and
//! corruption must be reported or harmless.
//!
//! The files exist only during one check. Callers pass a separate random generator, so that the
//! rest of the run does not depend on these draws.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use consensus::{Entry, Persist};
use disk_storage::{
    DiskBudget, EngineLog, EngineLogConfig, LoadedLog, LogBatch, LogStore, OpenLogError,
    SnapshotMark,
};
use tempfile::TempDir;

use crate::script::rng::Rng;

/// The unit that a disk writes atomically.
const SECTOR: usize = 512;

/// A run of zeros this long marks the preallocated space after the log.
const WINDOW: u64 = 64 << 10;

/// The maximum number of batches in which a log's entries are written. Several are needed, because
/// corruption of the last batch can look like a torn write.
const BATCHES_MAX: u64 = 6;

/// The maximum number of flipped bits.
const FLIPS_MAX: u64 = 3;

/// How the real log handled the corruption of acknowledged writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DamageOutcome {
    /// It failed to open.
    Reported,
    /// Its content is intact.
    Harmless,
}

/// Crashes during a write, and returns what the log then contains. If `reached` is false, only some
/// sectors of the write are persisted.
///
/// # Errors
/// Fails if the real log cannot be written or read.
pub(crate) fn after_crash(
    before: &LoadedLog,
    write: &Persist,
    reached: bool,
    rng: &mut Rng,
) -> Result<LoadedLog, String> {
    let mut files = Files::write(before, 1)?;
    files.append(&LogBatch {
        installed: write.snapshot.as_ref().map(|s| SnapshotMark { index: s.index, term: s.term }),
        entries: &write.entries,
        hard_state: write.hard_state,
    })?;
    if reached {
        return files.read().map_err(|e| e.to_string());
    }
    let newest = files.newest();
    let bytes = match rng.under(2) {
        0 => files.short(newest, rng),
        _ => files.torn(newest, rng),
    };
    files.put(&bytes)?;
    files.read().map_err(|e| e.to_string())
}

/// Corrupts acknowledged data and reopens the log.
///
/// # Errors
/// Fails if the log opens with different content, or cannot be written.
pub(crate) fn after_damage(held: &LoadedLog, rng: &mut Rng) -> Result<DamageOutcome, String> {
    let mut files = Files::write(held, 1 + rng.under(BATCHES_MAX))?;
    let (fault, bytes) = files.damaged(rng);
    files.put(&bytes)?;
    check_reopened(files, held).map_err(|why| format!("{fault}: {why}"))
}

fn check_reopened(files: Files, held: &LoadedLog) -> Result<DamageOutcome, String> {
    match files.read() {
        Ok(loaded) if loaded == *held => Ok(DamageOutcome::Harmless),
        Ok(_) => Err("what was acknowledged is gone and nothing says so".to_owned()),
        Err(OpenLogError::Damaged { .. } | OpenLogError::Newer { .. }) => {
            Ok(DamageOutcome::Reported)
        }
        Err(e) => Err(e.to_string()),
    }
}

/// A real log in a temporary directory. Each write is a step, and `steps` holds the bytes of the
/// log file after each.
struct Files {
    dir: TempDir,
    log: Option<EngineLog>,
    steps: Vec<Vec<u8>>,
}

// === impl Files ===

impl Files {
    /// Writes a log with the given content, in at most `batches` batches of entries.
    fn write(held: &LoadedLog, batches: u64) -> Result<Self, String> {
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        let dir = dir.map_err(|e| format!("no scratch directory: {e}"))?;
        let (log, _) = EngineLog::open(config(dir.path())).map_err(|e| e.to_string())?;
        let log = Some(log);
        let steps = Vec::new();
        let mut files = Self { dir, log, steps };
        files.record_step()?;
        files.write_snapshot_mark(held)?;
        let batches = usize::try_from(batches).unwrap_or(1);
        let size = held.entries.len().div_ceil(batches).max(1);
        for entries in held.entries.chunks(size) {
            files.append(&LogBatch { entries, ..LogBatch::default() })?;
        }
        files.truncate(held)?;
        files.append(&LogBatch { hard_state: Some(held.hard_state), ..LogBatch::default() })?;
        Ok(files)
    }

    /// Writes the snapshot mark that must precede the entries of a log that starts after index 1.
    fn write_snapshot_mark(&mut self, held: &LoadedLog) -> Result<(), String> {
        let first = held.entries.first();
        let mark = match first {
            Some(entry) if entry.index <= held.snapshot.index => {
                SnapshotMark { index: entry.index - 1, term: entry.term }
            }
            _ => held.snapshot,
        };
        match mark.index {
            0 => Ok(()),
            _ => self.append(&LogBatch { installed: Some(mark), ..LogBatch::default() }),
        }
    }

    /// Records the latest snapshot if the log retains entries that it covers.
    fn truncate(&mut self, held: &LoadedLog) -> Result<(), String> {
        let covered = |e: &&Entry| e.index <= held.snapshot.index;
        let Some(first) = held.entries.first().filter(covered) else {
            return Ok(());
        };
        let cut = self.log().truncate_prefix(held.snapshot, first.index);
        cut.map_err(|e| e.to_string())?;
        self.record_step()
    }

    fn append(&mut self, batch: &LogBatch<'_>) -> Result<(), String> {
        self.log().append(*batch).map_err(|e| e.to_string())?;
        self.record_step()
    }

    fn log(&mut self) -> &mut EngineLog {
        self.log.as_mut().expect("open until it is read")
    }

    /// Saves the file's current bytes, without the preallocated space.
    fn record_step(&mut self) -> Result<(), String> {
        let bytes = read_used_sectors(&self.file()?).map_err(|e| e.to_string())?;
        self.steps.push(bytes);
        Ok(())
    }

    /// The newest file of the log.
    fn file(&self) -> Result<PathBuf, String> {
        let files = fs::read_dir(self.dir.path()).map_err(|e| e.to_string())?;
        let paths = files.filter_map(|f| f.ok().map(|f| f.path()));
        let newest = paths.filter(|p| p.extension().is_some_and(|e| e == "raftlog"));
        newest.max().ok_or_else(|| "the log has no file".to_owned())
    }

    fn newest(&self) -> usize {
        self.steps.len() - 1
    }

    fn bytes(&self, step: usize) -> &[u8] {
        &self.steps[step]
    }

    /// Returns a sector of the file after `step`, padded with zeros.
    fn sector(&self, step: usize, at: usize) -> [u8; SECTOR] {
        let mut sector = [0; SECTOR];
        let there = self.bytes(step).iter().skip(at * SECTOR);
        sector.iter_mut().zip(there).for_each(|(to, from)| *to = *from);
        sector
    }

    /// Sectors that a step wrote.
    fn written(&self, step: usize) -> Vec<usize> {
        let all = 0..self.bytes(step).len().div_ceil(SECTOR);
        all.filter(|at| self.wrote(step, *at)).collect()
    }

    fn wrote(&self, step: usize, at: usize) -> bool {
        self.sector(step, at) != self.sector(step - 1, at)
    }

    /// Returns the sectors that a step wrote and no later step rewrote.
    fn surviving_sectors(&self, step: usize) -> Vec<usize> {
        let later = |at: &usize| (step + 1..self.steps.len()).any(|s| self.wrote(s, *at));
        let mut own = self.written(step);
        own.retain(|at| !later(at));
        own
    }

    /// Returns the file as if only the first sectors of a step had reached the disk.
    fn short(&self, step: usize, rng: &mut Rng) -> Vec<u8> {
        let own = self.surviving_sectors(step);
        let kept = pick(rng, own.len());
        self.without(step, &own[kept..])
    }

    /// Returns the file as if random sectors of a step, at least one, had not reached the disk.
    fn torn(&self, step: usize, rng: &mut Rng) -> Vec<u8> {
        let own = self.surviving_sectors(step);
        let lost = pick(rng, own.len());
        let mut gone = |n: usize| n == lost || rng.chance(5_000);
        let gone: Vec<usize> = (0..own.len()).filter(|n| gone(*n)).map(|n| own[n]).collect();
        self.without(step, &gone)
    }

    /// Returns the final content of the file without one step's writes to these sectors.
    fn without(&self, step: usize, sectors: &[usize]) -> Vec<u8> {
        let mut bytes = self.bytes(self.newest()).to_vec();
        for at in sectors {
            put(&mut bytes, *at, &self.sector(step - 1, *at));
        }
        bytes
    }

    /// Corrupts acknowledged data. Returns the fault's name and the bytes.
    fn damaged(&self, rng: &mut Rng) -> (&'static str, Vec<u8>) {
        // Skip the last batch, because nothing in the file shows that it was acknowledged.
        let steps = (1..self.newest()).filter(|s| !self.surviving_sectors(*s).is_empty());
        let steps: Vec<usize> = steps.collect();
        match rng.under(3) {
            1 if !steps.is_empty() => ("short write", self.short(rng.one_of(&steps), rng)),
            2 if !steps.is_empty() => {
                let bytes = self.misdirected(rng.one_of(&steps), rng);
                ("write that went elsewhere", bytes)
            }
            _ => ("flipped bits", self.flipped(rng)),
        }
    }

    fn misdirected(&self, step: usize, rng: &mut Rng) -> Vec<u8> {
        let at = rng.one_of(&self.surviving_sectors(step));
        let mut bytes = self.without(step, &[at]);
        let elsewhere = pick(rng, bytes.len() / SECTOR + 2);
        if !(step + 1..self.steps.len()).any(|s| self.wrote(s, elsewhere)) {
            put(&mut bytes, elsewhere, &self.sector(step, at));
        }
        bytes
    }

    fn flipped(&self, rng: &mut Rng) -> Vec<u8> {
        let mut bytes = self.bytes(self.newest()).to_vec();
        for _ in 0..=rng.under(FLIPS_MAX) {
            let at = pick(rng, bytes.len());
            bytes[at] ^= 1 << rng.under(8);
        }
        bytes
    }

    /// Closes the log and overwrites its file.
    fn put(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.log = None;
        fs::write(self.file()?, bytes).map_err(|e| e.to_string())
    }

    /// Reopens the log and returns its content.
    fn read(mut self) -> Result<LoadedLog, OpenLogError> {
        self.log = None;
        EngineLog::open(config(self.dir.path())).map(|(_, loaded)| loaded)
    }
}

/// Returns the file's used sectors, which end at the first window of zeros.
fn read_used_sectors(path: &Path) -> io::Result<Vec<u8>> {
    let blank = |bytes: &[u8]| bytes.iter().all(|b| *b == 0);
    let (mut file, mut bytes, mut from) = (fs::File::open(path)?, Vec::new(), 0);
    loop {
        (&mut file).take(WINDOW).read_to_end(&mut bytes)?;
        if blank(&bytes[from..]) {
            break;
        }
        from = bytes.len();
    }
    let last = bytes.chunks(SECTOR).rposition(|sector| !blank(sector));
    bytes.truncate(last.map_or(0, |n| (n + 1) * SECTOR));
    Ok(bytes)
}

fn config(dir: &Path) -> EngineLogConfig {
    EngineLogConfig { budget: DiskBudget::NONE, ..EngineLogConfig::new(dir) }
}

fn pick(rng: &mut Rng, of: usize) -> usize {
    usize::try_from(rng.under(of as u64)).unwrap_or(0)
}

fn put(bytes: &mut Vec<u8>, at: usize, sector: &[u8]) {
    let from = at * SECTOR;
    bytes.resize(bytes.len().max(from + SECTOR), 0);
    bytes[from..from + SECTOR].copy_from_slice(sector);
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use consensus::{EntryKind, HardState, RaftId};

    use super::*;

    fn entries(first: u64, count: u64, rng: &mut Rng) -> Vec<Entry> {
        let entry = |index| Entry {
            term: 2 + index / 8,
            index,
            kind: EntryKind::Normal,
            data: Bytes::from(vec![index as u8 | 1; rng.under(1_500) as usize]),
        };
        (first..first + count).map(entry).collect()
    }

    fn hard_state(commit: u64) -> HardState {
        HardState { term: 9, vote: RaftId::new(3), commit }
    }

    /// Returns a log that has no snapshot, starts after one, or overlaps one.
    fn log(rng: &mut Rng) -> LoadedLog {
        let (first, covered) = rng.one_of(&[(1, 0), (21, 20), (11, 20)]);
        let entries = entries(first, rng.between(10, 30), rng);
        LoadedLog {
            hard_state: hard_state(first + 9),
            snapshot: SnapshotMark { index: covered, term: u64::from(covered > 0) },
            entries,
        }
    }

    /// A write that replaces the end of the log.
    fn write(log: &LoadedLog, rng: &mut Rng) -> Persist {
        let last = log.entries.last().map_or(0, |e| e.index);
        let first = last + 1 - rng.under(last - log.hard_state.commit + 1);
        Persist {
            entries: entries(first, rng.between(1, 5), rng),
            hard_state: Some(hard_state(log.hard_state.commit)),
            ..Persist::default()
        }
    }

    #[test]
    fn a_crash_leaves_all_of_a_write_or_nothing() {
        for seed in 0..30 {
            let mut rng = Rng::new(seed);
            let before = log(&mut rng);
            let write = write(&before, &mut rng);
            let read = after_crash(&before, &write, false, &mut rng).unwrap();
            assert_eq!(read, before, "seed {seed}");
            let read = after_crash(&before, &write, true, &mut rng).unwrap();
            let kept = before.entries.iter();
            let kept = kept.filter(|e| e.index < write.entries[0].index);
            let all: Vec<_> = kept.chain(&write.entries).cloned().collect();
            assert_eq!(read.entries, all, "seed {seed}");
        }
    }

    #[test]
    fn damage_is_reported_unless_it_does_no_harm() {
        let outcome = |seed| {
            let mut rng = Rng::new(seed);
            after_damage(&log(&mut rng), &mut rng).unwrap()
        };
        let reported = (0..30).filter(|s| outcome(*s) == DamageOutcome::Reported).count();
        assert!(reported > 20, "{reported} of 30");
    }

    #[test]
    fn detects_silent_data_loss() {
        let held = log(&mut Rng::new(1));
        let mut files = Files::write(&held, 3).unwrap();
        let earlier = files.bytes(files.newest() - 1).to_vec();
        files.put(&earlier).unwrap();
        check_reopened(files, &held).unwrap_err();
    }
}
