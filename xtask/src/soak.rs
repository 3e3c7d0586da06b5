//! `cargo xtask soak`: runs the checks that are too slow for `.ci/run`, and records each result.
//!
//! An *area* ([`areas`]) is a group of *jobs* ([`jobs`]), each of which is one test or one command.
//! The [`record`] has the last result of every job, with the fingerprint of its sources
//! ([`inputs`]). From those, [`plan`] finds the jobs that are due, and [`lanes`] runs them. See
//! `design/testing.md`.

mod areas;
mod checkout;
mod inputs;
mod jobs;
mod lanes;
mod options;
mod plan;
mod record;
mod suites;
mod summary;
mod supervisor;
mod test_file;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context, ensure};

use self::areas::Area;
use self::checkout::{Checkout, WorkingTree};
use self::inputs::{Fingerprint, Sources};
use self::jobs::Job;
pub(crate) use self::jobs::{MISSED_TARGET, ONLY_TARGETS_MISSED};
use self::options::{Mode, Options};
use self::record::{Entry, Record, Stamp};
pub(crate) use self::suites::check_ignore;

/// A job that is due.
struct Due {
    job: Job,
    /// The sources under which its result is recorded, if it is.
    sources: Option<Fingerprint>,
}

/// Runs the jobs that the arguments select. A failure does not stop the other jobs.
pub(crate) fn run(args: &[String]) -> anyhow::Result<()> {
    soak(&Options::parse(args)?, &WorkingTree)
}

fn soak(options: &Options, checkout: &impl Checkout) -> anyhow::Result<()> {
    let began = Instant::now();
    let _lock = (options.mode == Mode::Run).then(|| Lock::take(&checkout.logs())).transpose()?;
    let sources = checkout.sources()?;
    let mut record = Record::load(checkout.record())?;

    let mut due_areas = Vec::new();
    for &area in &options.areas {
        let status = plan::area_status(area, &record, &sources);
        println!("{}", summary::area_line(area, status));
        if options.is_due(area, status) {
            due_areas.push(area);
        }
    }

    let mut failures = Vec::new();
    if options.mode == Mode::Run && !due_areas.is_empty() {
        let queue = prepare(&due_areas, options, checkout, &sources, &mut record)?;
        let is_over = || options.time_limit.is_some_and(|limit| began.elapsed() >= limit);
        failures = run_queue(&queue, options.lanes, is_over, checkout, &mut record)?;
        println!("\nThis run took {}, with its builds.", record::format_time(began.elapsed()));
    }

    if options.mode != Mode::List {
        print!("\n{}", summary::results(&options.areas, &record));
    }
    ensure!(failures.is_empty(), "these tests failed:\n{}", failures.join("\n"));

    if options.is_release_check() {
        plan::check_release(&options.areas, &record, &sources)?;
        println!("The record is complete for these sources.");
    }
    Ok(())
}

/// Keeps a second soak from using the same lanes and overwriting the record.
struct Lock(File);

impl Lock {
    fn take(logs: &Path) -> anyhow::Result<Self> {
        fs::create_dir_all(logs).with_context(|| format!("create {}", logs.display()))?;
        let file = File::create(logs.join("lock"))?;
        file.try_lock().context("another soak is running in this checkout")?;
        Ok(Self(file))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a child that is being started has a copy of the descriptor.
        let _ends_with_the_process = self.0.unlock();
    }
}

/// Finds the jobs that are due and builds what they need, so that no build competes with a test.
/// Returns them in the order in which they start.
fn prepare(
    areas: &[&'static Area],
    options: &Options,
    checkout: &impl Checkout,
    sources: &Sources,
    record: &mut Record,
) -> anyhow::Result<Vec<Due>> {
    let targets: BTreeSet<_> = areas.iter().flat_map(|area| area.test_targets()).collect();
    let suites = if targets.is_empty() { Vec::new() } else { checkout.suites(&targets)? };

    let mut jobs = Vec::new();
    for area in areas {
        let of_area = jobs::of_area(area, &suites)?;
        record.set_jobs(area.name, of_area.iter().map(|job| job.name.as_str()));
        jobs.extend(of_area);
    }
    jobs.retain(|job| {
        let status = plan::job_status(job.area, &job.name, record, sources);
        job.name.contains(&options.filter) && options.is_due(job.area, status)
    });
    plan::sort_by_urgency(&mut jobs, record);
    for job in &mut jobs {
        job.choose_seeds(record);
    }

    let builds: BTreeSet<_> = jobs.iter().flat_map(|job| job.area.builds).collect();
    builds.into_iter().try_for_each(|line| checkout.build(line))?;

    // If a file has changed meanwhile, it is unknown which version was built.
    let built = checkout.sources()?;
    for area in areas {
        let listing = sources.listing(area);
        if listing == built.listing(area) {
            record.set_listing(area.name, listing);
        }
    }
    record.save()?;

    let overridden = checkout.overriding_variable();
    if let Some(variable) = overridden {
        println!("no result is recorded, because {variable} is set");
    }
    let to_due = |job: Job| {
        let fingerprint = sources.fingerprint(job.area, &job.name);
        let is_unchanged = fingerprint == built.fingerprint(job.area, &job.name);
        if !is_unchanged {
            println!("{}: not recorded, because its files changed during the builds", job.name);
        }
        Due { job, sources: (is_unchanged && overridden.is_none()).then_some(fingerprint) }
    };
    Ok(jobs.into_iter().map(to_due).collect())
}

/// Runs the jobs, and saves the record after each, so that an interruption loses only those that
/// are running. No job starts once the time `is_over`. Returns the failures.
fn run_queue(
    queue: &[Due],
    lanes: usize,
    is_over: impl Fn() -> bool + Sync,
    checkout: &impl Checkout,
    record: &mut Record,
) -> anyhow::Result<Vec<String>> {
    let (logs, stamp) = (checkout.logs(), checkout.stamp()?);
    println!("\n{} tests are due; their logs are in {}", queue.len(), logs.display());

    let record = Mutex::new(record);
    let runs_alone = |due: &Due| due.job.area.runs_alone();
    let results = lanes::run(queue, lanes, runs_alone, |due, lane| {
        (!is_over()).then(|| run_job(due, lane, &logs, &stamp, &record))
    });

    let postponed = results.iter().filter(|result| result.is_none()).count();
    if postponed > 0 {
        println!("\nThe time is up, and {postponed} tests have not started.");
    }

    let failures = results.into_iter().flatten().filter_map(Result::err);
    Ok(failures.map(|error| format!("  {error:#}")).collect())
}

fn run_job(
    Due { job, sources }: &Due,
    lane: usize,
    logs: &Path,
    stamp: &Stamp,
    record: &Mutex<&mut Record>,
) -> anyhow::Result<()> {
    let log = job.log_path(logs);
    println!("lane {lane}  started          {}", job.name);
    let began = Instant::now();
    let result = job.run(lane, &log);
    let took = began.elapsed();

    let passed = result.is_ok();
    let verdict = if passed { "passed" } else { "FAILED" };
    println!("lane {lane}  {verdict} {:>8}  {}", record::format_time(took), job.name);

    let missed_targets = jobs::missed_targets(&log);
    for target in &missed_targets {
        println!("lane {lane}  missed target: {target}");
    }

    if let Some(sources) = sources.clone() {
        let (stamp, first_seed) = (stamp.clone(), job.first_seed);
        let entry = Entry { passed, took, stamp, sources, missed_targets, first_seed };
        let mut record = record.lock().unwrap_or_else(PoisonError::into_inner);
        record.set_result(job.area.name, &job.name, entry);
        record.save()?;
    }
    result.with_context(|| format!("{} (see {})", job.name, log.display()))
}
