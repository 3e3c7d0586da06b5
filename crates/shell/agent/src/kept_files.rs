//! Keeps the leader informed of whether a first start has changed an existing file of its data.
//!
//! A rollback may come at any time during the release, so the node compares the files repeatedly
//! while the task runs, and a last time when it has ended.

use std::future::pending;
use std::time::Duration;

use executor::Executor;
use task_lifecycle::{CommandOutcome, Failure};
use tokio::time::{Instant, sleep};
use types::TaskId;

const PAUSE_MIN: Duration = Duration::from_secs(2);

/// A pause is this many times as long as the comparison before it, which bounds the load.
const PAUSE_PER_COMPARISON: u32 = 20;

/// Data is converted early, so the pauses grow to this fraction of the task's age.
const AGE_PER_PAUSE: u32 = 10;

/// What the leader has asked for, and what it has been told.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Comparison {
    #[default]
    Unwanted,
    /// The status does not say that the task has kept its files.
    Wanted,
    /// The status says so, and must be corrected if that changes.
    Reported,
}

/// Completes when the status of a running task needs a correction.
pub(crate) async fn next_report(
    executor: &dyn Executor,
    task: TaskId,
    comparison: Comparison,
) -> CommandOutcome {
    let watched_since = Instant::now();
    loop {
        let compared_at = Instant::now();
        let has_kept_files = compare(executor, task).await;
        if has_kept_files != (comparison == Comparison::Reported) {
            return CommandOutcome::Compared { has_kept_files, result: None };
        }
        if !has_kept_files {
            return pending().await;
        }

        let for_load = compared_at.elapsed().saturating_mul(PAUSE_PER_COMPARISON);
        sleep(PAUSE_MIN.max(for_load).max(watched_since.elapsed() / AGE_PER_PAUSE)).await;
    }
}

/// Adds a last comparison to an outcome that ends the task.
pub(crate) async fn add_to_end(
    executor: &dyn Executor,
    task: TaskId,
    outcome: CommandOutcome,
) -> CommandOutcome {
    use CommandOutcome::{Ended, Failed, Interrupted, Killed, Lost, Stopped};
    let is_end = matches!(
        outcome,
        Ended(_)
            | Killed(..)
            | Interrupted(_)
            | Lost(_)
            | Stopped
            | Failed(Failure::Fatal(_) | Failure::Missing(_))
    );
    if !is_end {
        return outcome;
    }

    let has_kept_files = compare(executor, task).await;
    CommandOutcome::Compared { has_kept_files, result: Some(Box::new(outcome)) }
}

async fn compare(executor: &dyn Executor, task: TaskId) -> bool {
    match executor.engine() {
        Some(engine) => engine.has_kept_files(task).await,
        None => false,
    }
}
