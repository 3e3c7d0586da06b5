//! `swarm-bench sealing`: measures the CPU time that encryption adds to a durable raft log append.
//!
//! Two logs on one disk are written alternately, so that both run under the same conditions. An
//! append is only a part of a durable write, so the overhead on a whole write is smaller.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use consensus::{Entry, EntryKind};
use disk_storage::{EngineLog, EngineLogConfig, Keys, LogBatch, LogStore};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use seal::{Key, Sealer};
use serde::Serialize;

use crate::Format;
use crate::stats::{self, median};

/// Appends of one turn.
const APPENDS: u32 = 100;

/// Flags of `sealing`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Turns of each log, of 100 appends each.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    turns: u32,
    /// Bytes of an entry.
    #[arg(long, default_value_t = 1024)]
    bytes: u16,
}

/// The median CPU time (user and system) of one append.
#[derive(Debug, Serialize)]
struct Report {
    clear_us: f64,
    sealed_us: f64,
    /// The cost of the cipher alone, which shows how much of the difference is noise.
    cipher_us: f64,
    /// The overhead, computed for each round.
    added_percent: f64,
    optimised: bool,
}

fn open(dir: &Path, keys: Vec<Key>) -> anyhow::Result<EngineLog> {
    let held = Keys::default();
    held.set(keys);
    Ok(EngineLog::open(EngineLogConfig::of_member(dir, &held))?.0)
}

fn processor_time() -> anyhow::Result<Duration> {
    let used = getrusage(UsageWho::RUSAGE_SELF)?;
    let micros = (used.user_time() + used.system_time()).num_microseconds();
    Ok(Duration::from_micros(micros.try_into()?))
}

/// Microseconds of processor time for one call of `work`.
fn turn(mut work: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let before = processor_time()?;
    (0..APPENDS).try_for_each(|_| work())?;
    Ok((processor_time()? - before).as_secs_f64() * 1e6 / f64::from(APPENDS))
}

fn append(log: &mut EngineLog, entry: &mut Entry) -> anyhow::Result<()> {
    entry.index = log.last_index() + 1;
    Ok(log.append(LogBatch { entries: std::slice::from_ref(entry), ..LogBatch::default() })?)
}

/// Runs the benchmark in a temporary directory.
pub(crate) fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let (dir, key) = (tempfile::tempdir().context("make a directory")?, Key::generate());
    let mut logs = [
        open(&dir.path().join("clear"), Vec::new())?,
        open(&dir.path().join("sealed"), vec![key.clone()])?,
    ];
    let (mut sealer, mut turns) = (Sealer::new(&key), Vec::new());
    let mut entry = Entry {
        term: 1,
        index: 0,
        kind: EntryKind::Normal,
        data: vec![7; args.bytes.into()].into(),
    };
    for round in 0..args.turns as usize {
        let mut times = [0.0; 3];
        // Alternate which log goes first.
        for which in [round % 2, 1 - round % 2] {
            times[which] = turn(|| append(&mut logs[which], &mut entry))?;
        }
        times[2] = turn(|| {
            sealer.seal(&[0; 18], &entry.data, &mut Vec::new());
            Ok(())
        })?;
        turns.push(times);
    }
    let of = |column: usize| median(turns.iter().map(|turn| turn[column]));
    let added = |[clear, sealed, _]: &[f64; 3]| (sealed / clear - 1.0) * 100.0;
    let report = Report {
        clear_us: of(0),
        sealed_us: of(1),
        cipher_us: of(2),
        added_percent: median(turns.iter().map(added)),
        optimised: !cfg!(debug_assertions),
    };
    stats::print(&report, format, |r| {
        println!("append in clear  {:8.1} µs of processor time", r.clear_us);
        println!("append sealed    {:8.1} µs, {:+.1} %", r.sealed_us, r.added_percent);
        println!("the cipher alone {:8.1} µs", r.cipher_us);
        if !r.optimised {
            println!("this build is not optimised");
        }
    })
}
