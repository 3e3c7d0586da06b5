//! Generated histories of a compose project, on real processes with the simulated executor.
//!
//! ```text
//! seed ─generator─> history ─runner─> commands at the site ─observer─> tasks ─oracle─> findings
//! ```
//!
//! See "Generated histories" in `design/testing.md`.

// Replaces `#[test]`, so that each test ends with a check for unexpected problems.
#[macro_use]
extern crate test_attribute;

mod backups;
mod clients;
mod container;
mod deployers;
mod engines;
mod generator;
mod history;
mod known_faults;
mod markers;
mod members;
mod neighbors;
mod observer;
mod oracle;
mod project;
mod runner;
mod script;
mod site;

use std::env;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Binaries, program_or_skip};

use crate::generator::{Scope, generate};
use crate::history::History;
use crate::runner::{Finding, Report, play};
use crate::site::SOON;

/// How long a release or task may take while a history is shrunk, or on an earlier release.
const SHORT_PATIENCE: Duration = Duration::from_secs(10);

/// Histories that have shown a fault, and that the seeds reach too rarely.
const REGRESSIONS: &[&str] = &[
    "mount db ./data/db /data; up; mount db ./data /data; up; down; up",
    "mount db ./data/db /data; up; mount db data /data; up; mount backup ./data /files; up",
    "mount backup ./data/db/wal /files; up; mount db ./data/db /data; up; \
     unmount backup /files; up; down; up",
    "up; rename migrate; break migrate; up; rescale web",
    "up; rename migrate; up; rollback; rescale web",
    "up; rename migrate; upgrade web; up; service-rollback web; rescale web",
    "mount backup data /files; up; unmount backup /files; add-exclusive db; up; \
     rollback; restart db",
    "up; mount db other /data; mount backup data /files; add-exclusive backup; up; rollback",
    "mount db ./data/db /data; up; mount backup ./data /files; add-backups backup; up; rollback",
    "mount db ~/db /data; up; mount db ./data/db /data; add-backups db; up; rollback 1; \
     mount backup ./data /files; up; service-rollback db",
];

#[test]
fn a_few_histories_harm_no_data() -> Result<()> {
    explore(1..4, Scope::Basic)
}

#[test]
#[ignore = "soak: plays many histories, with backups and lost nodes"]
fn many_histories_harm_no_data() -> Result<()> {
    if program_or_skip("restic")?.is_none() {
        return Ok(());
    }

    explore(seeds("0..100")?, Scope::Full)
}

#[test]
#[ignore = "soak: starts three managers for each history"]
fn changes_of_the_leader_harm_no_data() -> Result<()> {
    explore(seeds("0..15")?, Scope::Leaders)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn histories_on_real_engines_lose_no_file() -> Result<()> {
    if program_or_skip("rsync")?.is_none() || integration::rig_or_skip(1)?.is_none() {
        return Ok(());
    }
    explore(seeds("0..3")?, Scope::Engines)
}

#[test]
#[ignore = "soak: starts a cluster for each history"]
fn histories_that_once_failed_harm_no_data() -> Result<()> {
    let mut failed = Vec::new();
    for text in REGRESSIONS {
        let report = play(&text.parse()?, &Binaries::built()?, patience()?)?;
        if !report.findings.is_empty() {
            print_report(&report);
            failed.push(text);
        }
    }

    ensure!(failed.is_empty(), "these histories harm the application: {failed:#?}");
    Ok(())
}

#[test]
#[ignore = "needs a history in the variable HISTORY"]
fn replay() -> Result<()> {
    let history: History = env::var("HISTORY").context("read HISTORY")?.parse()?;
    let report = play(&history, &Binaries::built()?, patience()?)?;

    print_report(&report);
    ensure!(report.findings.is_empty(), "the history harms the application");
    Ok(())
}

/// Plays the history of each seed, and shrinks those that fail.
fn explore(seeds: Range<u64>, scope: Scope) -> Result<()> {
    let programs = Binaries::built()?;
    let mut failed_seeds = Vec::new();
    let mut deploys = 0;

    for seed in seeds.clone() {
        let history = generate(seed, scope)?;
        println!("seed {seed}: {history}");
        let report = play(&history, &programs, patience()?)?;
        deploys += report.deploys;

        if let Some(finding) = report.findings.first() {
            failed_seeds.push(seed);
            print_report(&report);
            if env::var_os("HISTORY_NO_SHRINK").is_none() {
                println!("shrunk: HISTORY='{}'", shrink(finding, &programs));
            }
        }
    }

    ensure!(failed_seeds.is_empty(), "the seeds {failed_seeds:?} harm the application");
    ensure!(deploys >= seeds.count(), "only {deploys} deploys have succeeded");
    Ok(())
}

fn shrink(finding: &Finding, programs: &Binaries) -> History {
    let is_same_fault = |other: &Finding| other.violation.fault == finding.violation.fault;
    finding.history.clone().shrink(|candidate| {
        play(candidate, programs, SHORT_PATIENCE)
            .is_ok_and(|report| report.findings.iter().any(is_same_fault))
    })
}

fn seeds(default: &str) -> Result<Range<u64>> {
    let seeds = env::var("HISTORY_SEEDS").unwrap_or_else(|_| default.to_owned());
    let (start, end) = seeds.split_once("..").context("HISTORY_SEEDS must be START..END")?;
    Ok(start.parse()?..end.parse()?)
}

fn patience() -> Result<Duration> {
    match env::var("HISTORY_PATIENCE") {
        Ok(seconds) => Ok(Duration::from_secs(seconds.parse().context("read HISTORY_PATIENCE")?)),
        Err(_) => Ok(SOON),
    }
}

fn print_report(report: &Report) {
    println!("{}", report.transcript);
    for Finding { violation, history } in &report.findings {
        println!("fault {:?}: {}\n  after HISTORY='{history}'", violation.fault, violation.detail);
    }
}
