//! Compares the record with the history of the repository: which areas are due, in which order
//! their jobs run, and whether a release may be made.

use std::cmp::Reverse;
use std::path::Path;

use anyhow::ensure;

use super::areas::{self, AREAS, Area, Turn};
use super::checkout::{Changes, Checkout};
use super::jobs::Job;
use super::record::{Outcome, Record};
use crate::workspace::Workspace;

/// How many commits may follow a run before it is stale. The corrections during one release check
/// stay below that, and the work between two releases does not.
const COMMITS_MAX: usize = 20;

/// Every area covers these.
const COMMON: [&str; 3] = [".cargo", "Cargo.lock", "rust-toolchain.toml"];

/// How the last run of an area relates to the checkout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    /// It has passed, and nothing that it covers has changed.
    Passed,
    /// Nothing that it covers has changed, but some of its jobs have not passed.
    Incomplete,
    /// Nothing that it covers has changed, but much else has.
    Stale,
    /// Its tests, or something that it covers, have changed. Or it has never run.
    Changed,
}

impl Status {
    pub(super) fn of(area: &Area, record: &Record, checkout: &impl Checkout) -> Self {
        let Some(run) = record.run(area.name) else {
            return Self::Changed;
        };
        let Some(Changes { commits, files }) = checkout.changes_since(&run.stamp.commit) else {
            return Self::Changed;
        };

        if files.iter().any(|file| concerns(area, file, checkout.workspace())) {
            Self::Changed
        } else if commits > COMMITS_MAX {
            Self::Stale
        } else if run.has_passed() {
            Self::Passed
        } else {
            Self::Incomplete
        }
    }

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// Resolves the name of a crate to its directory. Any other name is a path.
fn path_of<'a>(name: &'a str, workspace: &'a Workspace) -> &'a Path {
    workspace.0.get(name).map_or(Path::new(name), |package| &package.dir)
}

/// Whether a change to a file makes an area due.
fn concerns(area: &Area, file: &str, workspace: &Workspace) -> bool {
    // The directory of a module stands for its main file too.
    let stem = Path::new(file.trim_suffix(".rs"));
    let is_below = |name| {
        let root = path_of(name, workspace);
        Path::new(file).starts_with(root) || stem == root
    };
    area.covers.split_whitespace().chain(COMMON).any(is_below) || areas::may_have_tests(area, file)
}

/// Returns the rotating area whose last run is the oldest, whatever its result was.
pub(super) fn next_in_rotation(record: &Record) -> Option<&'static Area> {
    let rotating = AREAS.iter().filter(|area| area.turn() == Turn::Rotation);
    rotating.min_by_key(|area| record.run(area.name).map(|run| &run.stamp.date))
}

/// Puts the jobs that have never run first, and then those that have failed, so that short runs
/// make progress. Within each group, long jobs come first, so that none keeps a single lane busy at
/// the end.
pub(super) fn sort_by_urgency(jobs: &mut [Job], record: &Record) {
    jobs.sort_by_cached_key(|job| {
        let last = record.result(job.area.name, &job.name).cloned().unwrap_or_default();
        let has_failed = last.outcome == Outcome::Failed;
        let has_run = has_failed || !last.took.is_zero();

        // A failure may have ended the job early.
        let is_timed = has_run && !has_failed;
        let time = if is_timed { last.took } else { job.area.estimated_job_time() };
        (has_run, is_timed, Reverse(time))
    });
}

/// Fails unless each of these areas has a pass that is recent enough.
pub(super) fn check_release(
    areas: &[&Area],
    record: &Record,
    checkout: &impl Checkout,
) -> anyhow::Result<()> {
    let outdated = areas.iter().filter(|area| Status::of(area, record, checkout) != Status::Passed);
    let names: Vec<_> = outdated.map(|area| area.name).collect();
    ensure!(
        names.is_empty(),
        "the record is outdated for {}\nhint: run `cargo xtask soak`",
        names.join(", ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::root;

    #[test]
    fn areas_cover_only_crates_and_paths_that_exist() {
        let workspace = Workspace::load().unwrap();
        for name in AREAS.iter().flat_map(|area| area.covers.split_whitespace()).chain(COMMON) {
            assert!(root().join(path_of(name, &workspace)).exists(), "{name}");
        }
    }

    #[test]
    fn a_file_concerns_the_areas_that_cover_it_or_have_its_tests() {
        let workspace = Workspace::load().unwrap();
        let area = areas::named("rig-data").unwrap();
        for (file, expected) in [
            ("crates/shell/sandbox/src/lib.rs", true),
            ("crates/shell/sandbox-2/src/lib.rs", false),
            ("crates/api/control/src/volume.rs", true),
            ("crates/api/control/src/volume/list.rs", true),
            ("crates/api/control/src/network.rs", false),
            ("integration/tests/rig/moves.rs", true),
            ("integration/tests/rig/power.rs", false),
            ("Cargo.lock", true),
        ] {
            assert_eq!(concerns(area, file, &workspace), expected, "{file}");
        }
    }
}
