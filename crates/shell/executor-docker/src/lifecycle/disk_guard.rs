//! Stops the tasks of previews and drills before they fill a disk of the engine.
//!
//! The node decides that alone, because a disk can fill faster than a report reaches the leader.
//! Finding the writer would take a walk through all volumes, so every copy on the node gives way.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bollard::models::ContainerSummary;
use executor::disk_space::{FULL_BELOW, shortage};
use executor::{ExecError, TaskRun};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use types::copies::{PARENT_LABEL, STOP_BELOW_PERCENT, is_copy};
use types::message::{REFUSED_AFTER_FULL_DISK, REFUSED_FOR_DISK};

use super::{KILL_TIMEOUT, Lifecycle, ServiceVersion};
use crate::disk::{SIZE_MAX, engine_dirs, is_short};
use crate::inspect::Phase;
use crate::tasks::Entry;

/// The time between two checks while a copy runs. A fast disk takes a few hundred MiB in it.
const CHECK_PERIOD: Duration = Duration::from_millis(200);

/// A start needs more room than a stop leaves, so that restarts cannot use up the rest.
const START_FROM_PERCENT: u64 = STOP_BELOW_PERCENT + 1;

/// How long the leader gets to learn of a full disk, and to remove the copies on it.
const REMOVAL_TIME: Duration = Duration::from_secs(120);

/// When the disks were last checked, which is when a copy last ran, and their directories.
#[derive(Debug, Default)]
pub(super) struct LastCheck(Mutex<Option<(Instant, Vec<PathBuf>)>>);

impl LastCheck {
    fn note(&self, dirs: &[PathBuf]) {
        let check = Some((Instant::now(), dirs.to_vec()));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = check;
    }

    /// Returns the directories that a copy may have filled, while its removal can be expected.
    fn suspected_dirs(&self) -> Vec<PathBuf> {
        match &*self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            Some((at, dirs)) if at.elapsed() < REMOVAL_TIME => dirs.clone(),
            _ => Vec::new(),
        }
    }
}

impl Lifecycle {
    /// No copy runs on a short disk, so this holds for at most [`REMOVAL_TIME`].
    pub(crate) fn expects_space_from_copies(&self) -> bool {
        let dirs = self.last_disk_check.suspected_dirs();
        dirs.iter().any(|dir| shortage(dir, STOP_BELOW_PERCENT, SIZE_MAX).is_some())
    }

    /// Runs the preparation of a task. That of a copy is refused while a disk is short, and is
    /// dropped if one becomes short, which makes the engine cancel the pull of its image.
    pub(super) async fn while_copy_has_room(
        &self,
        run: &TaskRun,
        prepare: impl Future<Output = Result<(), ExecError>>,
    ) -> Result<(), ExecError> {
        if !is_copy(&run.task.service_spec) {
            return prepare.await;
        }
        if self.disk_suspects.contains(&run.task) {
            return Err(ExecError::rejected(format!(
                "{REFUSED_AFTER_FULL_DISK}: deploy a change of the service to start it again"
            )));
        }

        let dirs = self.guarded_dirs().await;
        let becomes_short = async {
            while !is_any_short(&dirs, STOP_BELOW_PERCENT).await {
                sleep(CHECK_PERIOD).await;
            }
        };
        if !is_any_short(&dirs, START_FROM_PERCENT).await {
            tokio::select! {
                prepared = prepare => return prepared,
                () = becomes_short => {}
            }
        }
        Err(ExecError::rejected(format!(
            "{REFUSED_FOR_DISK}: previews and drills need {START_FROM_PERCENT}% of it free"
        )))
    }

    /// Begins to watch the disks if a task that is about to start belongs to a copy.
    pub(super) fn guard_if_copy(&self, entry: &Entry, run: &TaskRun) {
        if is_copy(&run.task.service_spec) {
            entry.observed().service = ServiceVersion::of(&run.task);
            self.guard(entry);
        }
    }

    /// Like [`Self::guard_if_copy`], for a container that an earlier daemon has started.
    pub(super) fn guard_if_adopted_copy(&self, entry: &Entry, container: &ContainerSummary) {
        let is_of_copy = container.labels.iter().any(|labels| labels.contains_key(PARENT_LABEL));
        let has_process = !matches!(Phase::listed(container), Phase::Created | Phase::Ended { .. });
        if is_of_copy && has_process {
            self.guard(entry);
        }
    }

    fn guard(&self, entry: &Entry) {
        entry.observed().is_copy = true;
        self.tasks.copy_started.notify_one();
    }

    /// Kills the copies whenever a disk is short. It is idle while none runs, and never returns.
    pub(crate) async fn guard_disks(self: Arc<Self>) {
        loop {
            self.tasks.copy_started.notified().await;
            let mut dirs = Vec::new();

            // One check follows the end of the last task, which may have filled a disk and exited.
            loop {
                let is_last_check = !self.tasks.copies().iter().any(|entry| is_running(entry));
                if dirs.is_empty() {
                    dirs = self.guarded_dirs().await;
                }
                self.last_disk_check.note(&dirs);
                if is_any_short(&dirs, STOP_BELOW_PERCENT).await {
                    self.make_copies_yield(&dirs).await;
                }
                if is_last_check {
                    break;
                }
                sleep(CHECK_PERIOD).await;
            }
        }
    }

    /// Kills the copies. If a disk is full all the same, it takes back what they have claimed.
    async fn make_copies_yield(&self, dirs: &[PathBuf]) {
        let copies = self.tasks.copies();
        let running = copies.iter().filter(|entry| is_running(entry));
        join_all(running.map(|entry| self.kill_for_disk(entry))).await;

        if is_any_short(dirs, FULL_BELOW).await {
            self.disk_suspects.add(&copies);
            self.release_preallocated(&copies).await;
            self.remove_ended(&copies).await;
        }
    }

    /// There is no grace period, in which the task could write on. A kill that fails is repeated
    /// with the next check.
    async fn kill_for_disk(&self, entry: &Entry) {
        let Some(container) = entry.container() else { return };
        if !std::mem::replace(&mut entry.observed().has_yielded_disk, true) {
            tracing::warn!(container, "stopping a preview or a drill; a disk is almost full");
        }
        let _killed_or_late = timeout(KILL_TIMEOUT, self.send_kill(&container)).await;
    }

    /// Returns no directories if they are on another machine, or not known yet.
    async fn guarded_dirs(&self) -> Vec<PathBuf> {
        match self.last_info() {
            Some(info) if self.engine.address.is_local() => engine_dirs(&info).await,
            _ => Vec::new(),
        }
    }
}

fn is_running(entry: &Entry) -> bool {
    !entry.observed().is_terminated
}

async fn is_any_short(dirs: &[PathBuf], percent: u64) -> bool {
    join_all(dirs.iter().map(|dir| is_short(dir.clone(), percent))).await.contains(&true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_copy_is_suspected_only_until_the_leader_has_had_time_to_remove_it() {
        let last = LastCheck::default();
        assert!(last.suspected_dirs().is_empty());

        last.note(&["/volumes".into()]);
        sleep(REMOVAL_TIME / 2).await;
        assert_eq!(last.suspected_dirs(), [PathBuf::from("/volumes")]);
        sleep(REMOVAL_TIME / 2).await;
        assert!(last.suspected_dirs().is_empty());
    }
}
