//! Compares the record with the sources: what is due, in which order, and whether a release may
//! be made.

use std::cmp::Reverse;

use anyhow::bail;

use super::areas::Area;
use super::inputs::Sources;
use super::jobs::Job;
use super::record::Record;

/// How a job's last result relates to the current sources, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    /// Nothing that it depends on has changed.
    Passed,
    /// A dependency has changed, but nothing that it covers.
    Stale,
    /// The test, or something that it covers, has changed.
    Changed,
    /// It has never run, or its last run failed.
    Missing,
}

impl Status {
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// Returns the best status with which an area's record is too old for a release.
pub(super) fn outdated_from(area: &Area) -> Status {
    if area.is_emulated() { Status::Changed } else { Status::Stale }
}

pub(super) fn job_status(area: &Area, job: &str, record: &Record, sources: &Sources) -> Status {
    let Some(entry) = record.result(area.name, job).filter(|entry| entry.passed) else {
        return Status::Missing;
    };

    let current = sources.fingerprint(area, job);
    if entry.sources.covered != current.covered {
        Status::Changed
    } else if entry.sources.inputs != current.inputs {
        Status::Stale
    } else {
        Status::Passed
    }
}

/// Returns the worst status among an area's jobs. It needs no build, because the record lists them.
pub(super) fn area_status(area: &Area, record: &Record, sources: &Sources) -> Status {
    let statuses = record.jobs(area.name).map(|job| job_status(area, job, record, sources));
    let worst = statuses.max().unwrap_or(Status::Missing);

    // Only a build can tell whether a changed file has a new test.
    if record.listing(area.name) != Some(sources.listing(area).as_str()) {
        return worst.max(Status::Changed);
    }
    worst
}

/// Puts the jobs that have never run first, and then those that have failed, so that short runs
/// make progress. Within each group, long jobs come first, so that none keeps a single lane busy at
/// the end.
pub(super) fn sort_by_urgency(jobs: &mut [Job], record: &Record) {
    jobs.sort_by_cached_key(|job| {
        let last = record.result(job.area.name, &job.name);

        // A failure may have ended the job early.
        let passed = last.filter(|entry| entry.passed);
        let time = passed.map_or(job.area.estimated_job_time(), |entry| entry.took);
        (last.is_some(), passed.is_some(), Reverse(time))
    });
}

/// Fails unless every area has a pass that is recent enough.
pub(super) fn check_release(
    areas: &[&Area],
    record: &Record,
    sources: &Sources,
) -> anyhow::Result<()> {
    let is_outdated = |area: &&Area| area_status(area, record, sources) >= outdated_from(area);
    let outdated: Vec<_> = areas.iter().copied().filter(is_outdated).collect();
    if outdated.is_empty() {
        return Ok(());
    }

    let names: Vec<_> = outdated.iter().map(|area| area.name).collect();
    let mut message = format!("the record is outdated for {}", names.join(", "));
    if outdated.iter().any(|area| !area.is_emulated()) {
        message += "\nhint: run `cargo xtask soak`";
    }
    if outdated.iter().any(|area| area.is_emulated()) {
        message += "\nhint: run `cargo xtask soak --emulated`";
    }
    bail!(message)
}
