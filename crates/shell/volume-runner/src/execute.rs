//! Runs one operation from its assignment to its final report, and dispatches on its kind.

use types::operation::{OperationKind, OperationOutcome, Phase};

use crate::error::Result;
use crate::job::Job;
use crate::journal::Journal;
use crate::restic::Directory;
use crate::restore::Source;
use crate::{backup, history, local_snapshot, moves, removal, repositories, restore, verify};

/// Runs a job, and reports its result unless it was canceled.
pub(crate) async fn execute(job: Job) {
    if job.operation.phase == Phase::Assigned && !job.order.is_source {
        job.report(Phase::Running, &OperationOutcome::default()).await;
    }

    let result = if job.order.is_source
        && let Some(moved) = job.operation.as_move()
    {
        // The source of a move only ever fails. Its destination reports the success.
        Box::pin(moves::send::run(&job, moved)).await.map(|never| match never {})
    } else if job.operation.as_removal().is_some() {
        // It has no journal, because it must also work on a full disk.
        Box::pin(removal::remove(&job)).await
    } else {
        run_journaled(&job).await
    };

    // Let the rest of its group continue, even if the report has to wait for a leader.
    drop(job.take_seat().await);
    if job.cancel.is_cancelled() {
        return;
    }

    let id = job.operation.id;
    let kind = job.operation.work.name();
    let volume = job.operation.volume.as_str();
    match result {
        Ok(outcome) if outcome.is_in_use => job.report(Phase::Failed, &outcome).await,
        Ok(outcome) if verify::has_failed(&job.operation.work, &outcome) => {
            tracing::warn!(%id, kind, volume, error = ?outcome.message, "operation failed");
            job.report(Phase::Failed, &outcome).await;
        }
        Ok(outcome) => {
            tracing::info!(%id, kind, volume, "operation succeeded");
            job.report(Phase::Done, &outcome).await;
        }
        Err(error) => {
            tracing::warn!(%id, kind, volume, ?error, "operation failed");
            let outcome = OperationOutcome {
                message: format!("node {}: {error}", job.order.hostname),
                ..OperationOutcome::default()
            };
            job.report(Phase::Failed, &outcome).await;
        }
    }
}

async fn run_journaled(job: &Job) -> Result<OperationOutcome> {
    let mut journal = Journal::open(&job.node.dir, job.operation.id)?;
    journal.lock(&job.cancel).await?;
    let result = Box::pin(run(job, &mut journal)).await;
    // Clean up before the report, which lets tasks start. A canceled job keeps its files,
    // because a restore continues after a restart.
    if !job.cancel.is_cancelled() {
        job.clean_up(&mut journal).await;
    }
    result
}

async fn run(job: &Job, journal: &mut Journal) -> Result<OperationOutcome> {
    let mut outcome = OperationOutcome::default();
    match &job.operation.work {
        OperationKind::Check => {
            if !job.restic(journal)?.create(Directory::MayBeNew).await? {
                outcome.message = "the location already holds backups".to_owned();
            }
        }
        OperationKind::List => {
            outcome = Box::pin(history::list(job, &job.restic(journal)?)).await?;
            if job.operation.volume.is_empty() {
                let search = Box::pin(repositories::add_to(&mut outcome, &job.order));
                job.unless_canceled(search).await?;
            }
        }
        OperationKind::Backup { method, retention } => {
            outcome = Box::pin(backup::run(job, journal, method, *retention)).await?;
        }
        OperationKind::Restore(restore) => {
            outcome = Box::pin(restore::run(job, journal, Source::Backup(restore))).await?
        }
        OperationKind::SnapshotRestore(restore) => {
            outcome = Box::pin(restore::run(job, journal, Source::Local(restore.snapshot))).await?;
        }
        OperationKind::LocalSnapshot(work) => {
            outcome = Box::pin(local_snapshot::take(job, journal, work)).await?;
        }
        OperationKind::Verify(test) => outcome = Box::pin(verify::run(job, journal, test)).await?,
        OperationKind::Removal(_) => outcome = Box::pin(removal::remove(job)).await?,
        OperationKind::Undelete(work) => {
            outcome = Box::pin(removal::undelete(job, journal, work)).await?;
        }
        OperationKind::Move(moved) => {
            outcome = Box::pin(moves::receive::run(job, journal, moved)).await?;
        }
    }
    Ok(outcome)
}
