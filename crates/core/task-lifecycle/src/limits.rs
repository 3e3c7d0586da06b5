//! Limits and delays. They match SwarmKit's unless noted otherwise.

use std::time::Duration;

/// The delay before the first retry of a failed command. SwarmKit's delay is constant. This one
/// doubles up to [`RETRY_PAUSE_MAX`], so that a failing image pull does not overload a registry.
pub const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The maximum delay between retries of a failed command.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The maximum number of statuses in one report. SwarmKit sends one. A status has at most a few
/// hundred bytes, so a report stays far below the managers' limit of 4 MiB.
pub const REPORT_TASKS_MAX: usize = 1_000;

/// The delay before a rejected report is retried in the same session.
pub const REPORT_RETRY_PAUSE: Duration = Duration::from_secs(1);
