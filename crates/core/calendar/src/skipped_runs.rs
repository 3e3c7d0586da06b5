//! Counts the scheduled runs of a job that were skipped.

use std::fmt;

use types::Timestamp;
use types::options::{Concurrency, MissedRuns, Schedule};

use crate::Calendar;

/// More due times than this are not counted.
const COUNT_MAX: u32 = 100;

/// Due times at which no run started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedRuns {
    /// The number of skipped runs, up to 100.
    pub count: u32,
    /// The due time of the latest skipped run.
    pub newest: Timestamp,
    /// The reason, for display.
    pub reason: &'static str,
}

impl SkippedRuns {
    /// Returns the runs that were skipped since the current run began. `last_execution` is the
    /// latest due time that was handled. `begun` is the creation time of the run's oldest task, or
    /// of the service before its first run.
    pub fn of(schedule: &Schedule, begun: Timestamp, last_execution: Timestamp) -> Option<Self> {
        let calendar = Calendar::of(schedule).ok()?;
        // A manual run or a schedule change records a time that is not a due time.
        let newest = calendar.last_until(last_execution).filter(|time| *time == last_execution)?;

        let mut count = 0;
        let mut due = calendar.next_after(begun).filter(|time| *time <= newest);
        while let Some(skipped) = due
            && count < COUNT_MAX
        {
            count += 1;
            due = calendar.next_after(skipped).filter(|time| *time <= newest);
        }

        let reason = match (schedule.concurrency, schedule.missed) {
            (Concurrency::Forbid, MissedRuns::Once) => "this run was not over",
            (Concurrency::Forbid, MissedRuns::Skip) => "this run was not over, or no manager led",
            _ => "no manager led",
        };
        (count > 0).then_some(Self { count, newest, reason })
    }
}

impl fmt::Display for SkippedRuns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            1 => f.write_str("left out: the run due ")?,
            COUNT_MAX => write!(f, "left out: {COUNT_MAX} runs or more, last due ")?,
            n => write!(f, "left out: {n} runs, last due ")?,
        }
        // Due times are whole seconds.
        let newest = self.newest.to_string();
        let seconds = newest.split('.').next().unwrap_or_default();
        write!(f, "{seconds}Z: {}", self.reason)
    }
}
