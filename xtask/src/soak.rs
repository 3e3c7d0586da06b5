//! `cargo xtask soak`: runs the checks that are too slow for `.ci/run`, and records each result.
//!
//! An *area* ([`areas`]) is a group of *jobs* ([`jobs`]), each of which is one test or one command.
//! The [`record`] has the last run of every area, with its commit. From that, [`plan`] finds the
//! areas that are due, and [`lanes`] runs their jobs. See `design/testing.md`.

mod areas;
mod checkout;
mod jobs;
mod lanes;
mod options;
mod plan;
mod record;
mod suites;
mod summary;
mod supervisor;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context, ensure};

use self::areas::{AREAS, Area};
use self::checkout::{Checkout, WorkingTree};
use self::jobs::Job;
pub(crate) use self::jobs::{MISSED_TARGET, ONLY_TARGETS_MISSED};
use self::options::{Mode, Options};
use self::plan::Status;
use self::record::{Entry, Outcome, Record, Stamp};
pub(crate) use self::suites::check_ignore;
use crate::workspace::Workspace;

/// The jobs that are due, in the order in which they start.
struct Queue {
    jobs: Vec<Job>,
    is_recorded: bool,
}

/// Runs the jobs that the arguments select. A failure does not stop the other jobs.
pub(crate) fn run(args: &[String]) -> anyhow::Result<()> {
    soak(&Options::parse(args)?, &WorkingTree(Workspace::load()?))
}

fn soak(options: &Options, checkout: &impl Checkout) -> anyhow::Result<()> {
    let began = Instant::now();
    let _lock = (options.mode == Mode::Run).then(|| Lock::take(&checkout.logs())).transpose()?;
    let mut record = Record::load(checkout.record())?;

    let next = plan::next_in_rotation(&record).map(|area| area.name);
    let mut selected = Vec::new();
    let mut due = Vec::new();
    for area in AREAS {
        let status = Status::of(area, &record, checkout);
        if options.selects(area, status, next) {
            println!("{}", summary::area_line(area, status));
            selected.push(area);
            if status != Status::Passed || options.is_forced || options.begins_again(status) {
                due.push((area, status));
            }
        }
    }

    let mut failures = Vec::new();
    if options.mode == Mode::Run && !due.is_empty() {
        let queue = prepare(&due, options, checkout, &mut record)?;
        let is_over = || options.time_limit.is_some_and(|limit| began.elapsed() >= limit);
        failures = run_queue(&queue, options.lanes, is_over, &checkout.logs(), &mut record);
        println!("\nThis run took {}, with its builds.", record::format_time(began.elapsed()));
    }

    if options.mode != Mode::List {
        print!("\n{}", summary::results(&selected, &record));
    }
    ensure!(failures.is_empty(), "these tests failed:\n{}", failures.join("\n"));

    if options.is_release_check() {
        plan::check_release(&selected, &Record::load(checkout.record())?, checkout)?;
        println!("The release check has passed.");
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
fn prepare(
    areas: &[(&'static Area, Status)],
    options: &Options,
    checkout: &impl Checkout,
    record: &mut Record,
) -> anyhow::Result<Queue> {
    let stamp = checkout.stamp()?;
    let targets: BTreeSet<_> = areas.iter().flat_map(|(area, _)| area.test_targets()).collect();
    let suites = if targets.is_empty() { Vec::new() } else { checkout.suites(&targets)? };

    let mut jobs = Vec::new();
    for &(area, status) in areas {
        let of_area = jobs::of_area(area, &suites)?;
        if options.begins_again(status) {
            let names: Vec<_> = of_area.iter().map(|job| job.name.as_str()).collect();
            record.begin(area.name, stamp.clone().unwrap_or_default(), &names);
        }
        jobs.extend(of_area);
    }

    jobs.retain(|job| {
        let outcome = record.result(job.area.name, &job.name).map(|entry| entry.outcome);
        job.name.contains(&options.filter)
            && (outcome != Some(Outcome::Passed) || options.is_forced)
    });
    plan::sort_by_urgency(&mut jobs, record);
    for job in &mut jobs {
        job.choose_seeds(record);
    }

    let builds: BTreeSet<_> = jobs.iter().flat_map(|job| job.area.builds).collect();
    builds.into_iter().try_for_each(|line| checkout.build(line))?;

    let obstacle = obstacle_to_recording(stamp.as_ref(), checkout)?;
    match &obstacle {
        Some(why) => println!("no result is recorded, because {why}"),
        None => record.save()?,
    }
    Ok(Queue { jobs, is_recorded: obstacle.is_none() })
}

/// Says why results would not describe the commit at which the builds began.
fn obstacle_to_recording(
    before_builds: Option<&Stamp>,
    checkout: &impl Checkout,
) -> anyhow::Result<Option<String>> {
    if let Some(variable) = checkout.overriding_variable() {
        return Ok(Some(format!("{variable} is set")));
    }

    Ok(match before_builds.zip(checkout.stamp()?) {
        None => Some("the checkout has uncommitted changes".to_owned()),
        Some((before, after)) if before.commit != after.commit => {
            Some("the commit has changed during the builds".to_owned())
        }
        Some(_) => None,
    })
}

/// Runs the jobs, and saves the record after each, so that an interruption loses only those that
/// are running. No job starts once the time `is_over`. Returns the failures.
fn run_queue(
    queue: &Queue,
    lanes: usize,
    is_over: impl Fn() -> bool + Sync,
    logs: &Path,
    record: &mut Record,
) -> Vec<String> {
    println!("\n{} tests are due; their logs are in {}", queue.jobs.len(), logs.display());

    let record = Mutex::new(record);
    let run_and_record = |job: &Job, lane| {
        let (entry, result) = run_job(job, lane, logs);
        let mut record = record.lock().unwrap_or_else(PoisonError::into_inner);
        record.set_result(job.area.name, &job.name, entry);
        if queue.is_recorded {
            record.save()?;
        }
        result
    };

    let runs_alone = |job: &Job| job.area.runs_alone();
    let results = lanes::run(&queue.jobs, lanes, runs_alone, |job, lane| {
        (!is_over()).then(|| run_and_record(job, lane))
    });

    let postponed = results.iter().filter(|result| result.is_none()).count();
    if postponed > 0 {
        println!("\nThe time is up, and {postponed} tests have not started.");
    }

    let failures = results.into_iter().flatten().filter_map(Result::err);
    failures.map(|error| format!("  {error:#}")).collect()
}

fn run_job(job: &Job, lane: usize, logs: &Path) -> (Entry, anyhow::Result<()>) {
    let log = job.log_path(logs);
    println!("lane {lane}  started           {}", job.name);
    let began = Instant::now();
    let result = job.run(lane, &log);
    let took = began.elapsed();

    let outcome = result.as_ref().copied().unwrap_or(Outcome::Failed);
    println!("lane {lane}  {:<7} {:>8}  {}", outcome.word(), record::format_time(took), job.name);

    let missed_targets = jobs::missed_targets(&log);
    for target in &missed_targets {
        println!("lane {lane}  missed target: {target}");
    }

    let entry = Entry { outcome, took, missed_targets, first_seed: job.first_seed };
    (entry, result.map(drop).with_context(|| format!("{} (see {})", job.name, log.display())))
}
