//! `growth [SIZE]`: counts the instructions of a leader's routine work at one cluster size and at
//! ten times that size, and fails if the cost of an operation grows with the cluster.
//!
//! It runs itself under valgrind's callgrind. No time is measured, so a busy machine changes
//! nothing. `swarm-bench scale` measures the same with real processes.

mod cases;
mod leader;

use std::process::{Command, ExitCode};

use anyhow::{Context, bail, ensure};

/// The smaller size: the replicas of the large service, and the number of services.
const SIZE_DEFAULT: u64 = 500;

/// The highest allowed ratio between an operation's cost at the large and at the small size. Deeper
/// trees in the cluster state add up to a third, whereas a full scan multiplies the cost.
const GROWTH_MAX: f64 = 1.5;

/// The exit code that the soak reports as a missed target, and not as a failure.
const ONLY_TARGETS_MISSED: u8 = 3;

/// The argument that this program passes to the copy of itself that runs under callgrind.
const COUNTED: &str = "--counted";

fn main() -> anyhow::Result<ExitCode> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let size = |text: &String| {
        let size = text.parse().ok().filter(|n| cases::SIZES.contains(n));
        size.with_context(|| format!("the size must be a number in {:?}", cases::SIZES))
    };
    match args.as_slice() {
        [] => compare(SIZE_DEFAULT),
        [small] => compare(size(small)?),
        [flag, size] if flag == COUNTED => cases::run(size.parse()?).map(|()| ExitCode::SUCCESS),
        _ => bail!("usage: growth [SIZE]"),
    }
}

fn compare(size: u64) -> anyhow::Result<ExitCode> {
    let (small, large) = (count(size)?, count(size * 10)?);
    println!("{:<44}{size:>10}{:>10}  growth", "instructions", size * 10);
    let mut missed = Vec::new();
    for ((name, small), (_, large)) in small.iter().zip(&large) {
        let growth = *large as f64 / *small as f64;
        println!("{name:<44}{small:>10}{large:>10}{growth:>8.2}");
        ensure!(growth.is_finite(), "{name}: no instructions were counted");
        if growth > GROWTH_MAX {
            missed.push(format!("{name}: grows {growth:.2} times, more than {GROWTH_MAX}"));
        }
    }

    for target in &missed {
        println!("MISSED TARGET: {target}");
    }
    Ok(if missed.is_empty() { ExitCode::SUCCESS } else { ONLY_TARGETS_MISSED.into() })
}

/// Returns each case's name and its instructions per unit.
fn count(size: u64) -> anyhow::Result<Vec<(String, u64)>> {
    let dir = tempfile::tempdir()?;
    let out = dir.path().join("counts");
    let done = Command::new("valgrind")
        .args(["--tool=callgrind", "--quiet"])
        .arg(format!("--callgrind-out-file={}", out.display()))
        .args(["--zero-before=growth::cases::begin"])
        .args(["--dump-before=growth::cases::end"])
        .arg(std::env::current_exe()?)
        .args([COUNTED, &size.to_string()])
        .output()
        .context("cannot run valgrind")?;
    let errors = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "at size {size}: {errors}");
    let case = |(at, line): (usize, &str)| {
        let (units, name) = line.split_once(' ').context("a case has no name")?;
        let dump = std::fs::read_to_string(out.with_extension((at + 1).to_string()));
        let dump = dump.with_context(|| format!("callgrind has not counted {name:?}"))?;
        let total = dump.lines().find_map(|line| line.strip_prefix("totals: "));
        let total: u64 = total.context("callgrind wrote no total")?.trim().parse()?;
        Ok((name.to_owned(), total / units.parse::<u64>()?))
    };
    let cases = String::from_utf8(done.stdout)?;
    cases.lines().enumerate().map(case).collect()
}
