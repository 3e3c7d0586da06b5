//! Sends the output of tasks, and the requests of the ingress, to the managers that keep logs.
//!
//! ```text
//! Follower (one for each task) ─┐
//! RequestLog ───────────────────┴─> Link (one for each keeper that answers) ─> LogKeeper/Append
//! ```
//!
//! The links do not depend on the session, so lines are also kept without a quorum. A task never
//! waits for any of this, because its engine's log is the buffer. Only the removal of a container
//! does, briefly. See `design/kept-logs.md`.

mod follower;
mod links;
mod requests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use executor::Executor;
use task_lifecycle::{Command, CommandOutcome, Worker};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use types::{TaskId, TaskState};

use self::follower::{Follower, Phase};
use self::links::{Discovery, Links};
pub use self::requests::RequestLog;
use crate::{Config, Traffic};

/// The longest time for which the removal of a container waits for a keeper to get its last lines.
const REMOVAL_DELAY_MAX: Duration = Duration::from_secs(10);

/// The followers of a node's tasks.
pub(crate) struct LogShipper {
    executor: Arc<dyn Executor>,
    links: watch::Receiver<Links>,
    tasks: Mutex<BTreeMap<TaskId, FollowedTask>>,
    stop: CancellationToken,
}

struct FollowedTask {
    phase: watch::Sender<Phase>,
    /// Cancelled when the task has started.
    started: CancellationToken,
    /// Whether a keeper has the end of the log.
    is_stored: watch::Receiver<bool>,
}

impl LogShipper {
    /// Starts to look for keepers. Returns `None` on a node whose tasks are simulated.
    pub(crate) fn start(
        config: &Config,
        worker: &Worker,
        session: watch::Receiver<Option<Channel>>,
        traffic: Option<&dyn Traffic>,
        stop: &CancellationToken,
    ) -> Option<Arc<Self>> {
        if config.executor.name() == "sim" {
            return None;
        }

        let (publisher, links) = watch::channel(None);
        let shipper = Self {
            executor: config.executor.clone(),
            links,
            tasks: Mutex::default(),
            stop: stop.clone(),
        };
        shipper.spawn(Discovery::new(config, session, publisher).run());
        if let Some(traffic) = traffic {
            shipper.spawn(traffic.request_log().send(shipper.links.clone()));
        }
        shipper.resume(worker);
        Some(Arc::new(shipper))
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(Box::pin(work)));
    }

    fn tasks(&self) -> MutexGuard<'_, BTreeMap<TaskId, FollowedTask>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Follows the tasks that had started before the agent did.
    fn resume(&self, worker: &Worker) {
        for (task, status) in worker.tasks() {
            if (TaskState::Starting..=TaskState::Failed).contains(&status.state) {
                self.follow(
                    task.id,
                    if status.state.is_terminal() { Phase::Ended } else { Phase::Running },
                );
            }
        }
    }

    fn follow(&self, task: TaskId, phase: Phase) {
        self.tasks().entry(task).or_insert_with(|| {
            let followed_phase = watch::Sender::new(phase);
            let (stored, is_stored) = watch::channel(false);
            let started = CancellationToken::new();
            let follower = Follower {
                task,
                executor: self.executor.clone(),
                links: self.links.clone(),
                phase: followed_phase.subscribe(),
                is_stored: stored,
                has_read: false,
                started: started.clone(),
            };
            self.spawn(follower.run());
            FollowedTask { phase: followed_phase, started, is_stored }
        });
    }

    /// Prepares for a command of the executor.
    pub(crate) async fn before(&self, task: TaskId, command: &Command) {
        match command {
            Command::Start(_) => self.follow(task, Phase::Running),
            Command::Wait => {
                self.follow(task, Phase::Running);
                if let Some(followed) = self.tasks().get(&task) {
                    followed.started.cancel();
                }
            }
            Command::Remove => Box::pin(self.finish(task)).await,
            Command::Prepare(_) | Command::Stop | Command::Kill => {}
        }
    }

    /// Learns from the outcome of a command whether a task can write more.
    pub(crate) fn after(&self, task: TaskId, outcome: &CommandOutcome) {
        use CommandOutcome::{Ended, Interrupted, Killed, Lost, Stopped};
        let has_ended =
            matches!(outcome, Ended(_) | Interrupted(_) | Killed(..) | Lost(_) | Stopped);
        if has_ended && let Some(followed) = self.tasks().get(&task) {
            followed.phase.send_replace(Phase::Ended);
        }
    }

    /// Waits until a keeper has the end of a task's log, unless no keeper answers.
    async fn finish(&self, task: TaskId) {
        let Some(mut followed) = self.tasks().remove(&task) else { return };
        followed.phase.send_replace(Phase::Removing);

        let stored = followed.is_stored.wait_for(|is_stored| *is_stored);
        let mut links = self.links.clone();
        tokio::select! {
            _ = timeout(REMOVAL_DELAY_MAX, stored) => {}
            _ = links.wait_for(|links| links.as_ref().is_some_and(Vec::is_empty)) => {}
        }
    }
}
