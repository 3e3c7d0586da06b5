//! `swarm-bench replication`: measures writes to a replicated volume beside those to a local one.
//!
//! The two directories are written alternately, so that both run under the same conditions. The
//! files have no names, so nothing is left in the volumes even if the program is killed.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::sys::stat::major;
use nix::sys::statvfs::statvfs;
use serde::Serialize;

use crate::Format;
use crate::stats::{self, Percentiles, median};

/// The major device number of DRBD.
const DRBD_MAJOR: u64 = 147;

const MIB: usize = 1 << 20;

/// The size of a small write, which is a page of PostgreSQL's write-ahead log.
const PAGE_BYTES: usize = 8 << 10;

/// Flags of `replication`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The directory of a replicated volume, on its primary.
    #[arg(long, value_name = "DIR")]
    replicated: PathBuf,
    /// The directory of a local volume on the same disk.
    #[arg(long, value_name = "DIR")]
    local: PathBuf,
    /// Turns of each directory.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    turns: u32,
    /// Synchronous writes of 8 KiB in each turn.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    writes: u32,
    /// Size of the file that each turn writes sequentially, in MiB.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    mib: u32,
}

/// What one turn has measured.
#[derive(Debug)]
struct Turn {
    sequential: Duration,
    small_writes: Vec<Duration>,
}

/// The results for one directory. The rates are the medians of the turns.
#[derive(Debug, PartialEq, Serialize)]
struct Figures {
    latency: Percentiles,
    writes_per_second: f64,
    sequential_mib_per_second: f64,
}

#[derive(Debug, Serialize)]
struct Report {
    local: Figures,
    replicated: Figures,
}

impl Figures {
    fn of(turns: &[Turn], mib: u32) -> Self {
        let rate = |turn: &Turn| {
            let total: Duration = turn.small_writes.iter().sum();
            turn.small_writes.len() as f64 / total.as_secs_f64()
        };
        let throughput = |turn: &Turn| f64::from(mib) / turn.sequential.as_secs_f64();
        let all = turns.iter().flat_map(|turn| &turn.small_writes);
        Self {
            latency: Percentiles::of(all.copied().collect()),
            writes_per_second: median(turns.iter().map(rate)),
            sequential_mib_per_second: median(turns.iter().map(throughput)),
        }
    }
}

/// Fills a file, and then overwrites its pages one at a time, as a database does with its log.
fn turn(dir: &Path, args: &Args, data: &[u8]) -> std::io::Result<Turn> {
    let file = tempfile::tempfile_in(dir)?;
    let size = u64::from(args.mib) * MIB as u64;
    let started = Instant::now();
    for offset in (0..size).step_by(MIB) {
        file.write_all_at(data, offset)?;
    }
    file.sync_all()?;
    let sequential = started.elapsed();
    let offsets = (0..size).step_by(PAGE_BYTES).cycle();
    let write = |offset| {
        let started = Instant::now();
        file.write_all_at(&data[..PAGE_BYTES], offset)?;
        file.sync_data()?;
        Ok(started.elapsed())
    };
    let small_writes = offsets.take(args.writes as usize).map(write);
    Ok(Turn { sequential, small_writes: small_writes.collect::<std::io::Result<_>>()? })
}

fn is_replicated(dir: &Path) -> anyhow::Result<bool> {
    let found = std::fs::metadata(dir).with_context(|| format!("read {}", dir.display()))?;
    Ok(major(found.dev()) == DRBD_MAJOR)
}

/// Refuses to take more than half of the free space, because a task may be using the volume.
fn check_space(dir: &Path, mib: u32) -> anyhow::Result<()> {
    let found = statvfs(dir).with_context(|| format!("read {}", dir.display()))?;
    let free = found.blocks_available() as f64 * found.fragment_size() as f64 / MIB as f64;
    ensure!(
        f64::from(mib) <= free / 2.0,
        "{} has {free:.0} MiB free; set --mib to at most half of that",
        dir.display()
    );
    Ok(())
}

fn measure(args: &Args) -> anyhow::Result<Report> {
    let dirs = [&args.local, &args.replicated];
    dirs.iter().try_for_each(|dir| check_space(dir, args.mib))?;
    // Some disks compress or skip zeros.
    let mut data = vec![0; MIB];
    File::open("/dev/urandom")?.read_exact(&mut data)?;
    let mut turns = [Vec::new(), Vec::new()];
    for round in 0..args.turns as usize {
        // Alternate which directory goes first.
        for which in [round % 2, 1 - round % 2] {
            let failed = || format!("write to {}", dirs[which].display());
            turns[which].push(turn(dirs[which], args, &data).with_context(failed)?);
        }
    }
    let [local, replicated] = turns.map(|turns| Figures::of(&turns, args.mib));
    Ok(Report { local, replicated })
}

fn print_table(report: &Report) {
    println!("{:34}{:>10}{:>12}{:>8}", "", "local", "replicated", "ratio");
    let row = |name: &str, figure: fn(&Figures) -> f64| {
        let (local, replicated) = (figure(&report.local), figure(&report.replicated));
        let ratio = replicated / local;
        println!("{name:34}{local:10.2}{replicated:12.2}{ratio:8.2}");
    };
    row("synchronous write, median (ms)", |it| it.latency.p50_ms);
    row("synchronous write, p99 (ms)", |it| it.latency.p99_ms);
    row("synchronous writes per second", |it| it.writes_per_second);
    row("sequential write (MiB/s)", |it| it.sequential_mib_per_second);
}

/// Runs the benchmark in the two directories.
pub(crate) fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    ensure!(
        is_replicated(&args.replicated)?,
        "{} is not in a replicated volume; run this command on the volume's primary",
        args.replicated.display()
    );
    ensure!(
        !is_replicated(&args.local)?,
        "{} is replicated too; give --local the directory of a local volume",
        args.local.display()
    );
    stats::print(&measure(args)?, format, print_table)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(dir: &Path) -> Args {
        Args { replicated: dir.into(), local: dir.into(), turns: 2, writes: 3, mib: 1 }
    }

    #[test]
    fn computes_rates_from_the_median_turn() {
        let turn = |millis| Turn {
            sequential: Duration::from_millis(millis),
            small_writes: vec![Duration::from_millis(millis); 2],
        };
        let figures = Figures::of(&[turn(4_000), turn(125), turn(250)], 8);
        assert_eq!(figures.latency.p50_ms, 250.0);
        assert_eq!(figures.writes_per_second, 4.0);
        assert_eq!(figures.sequential_mib_per_second, 32.0);
    }

    #[test]
    fn leaves_no_file_behind() {
        let dir = tempfile::tempdir().unwrap();
        let report = measure(&args(dir.path())).unwrap();
        assert!(report.replicated.writes_per_second > 0.0);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn refuses_a_directory_that_is_not_replicated_or_has_no_room() {
        let proc = Path::new("/proc");
        let refusal = run(&args(proc), Format::Json).unwrap_err().to_string();
        assert!(refusal.contains("not in a replicated volume"), "{refusal}");
        let refusal = measure(&args(proc)).unwrap_err().to_string();
        assert!(refusal.contains("has 0 MiB free"), "{refusal}");
    }
}
