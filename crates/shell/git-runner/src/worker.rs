//! Serves one source: checks its repository, and runs its jobs one after another.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cluster_state::{Draft, State};
use control_base::error::ControlError;
use releases::sources::{self, Heads, Job, Target};
use replicated_store::entropy::SystemEntropy;
use replicated_store::{WriteError, clock};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until};
use types::git::{AttemptState, GitSource, Keys, Settings, server_of, short};
use types::id::GitSourceId;

use crate::{Runner, deploy, keys, remote};

const JOBS_MAX: usize = 2;
/// Previews leave room for a deploy of production.
const PREVIEW_JOBS_MAX: usize = 1;
const CHECKS_MAX: usize = 8;

/// The time from a routine check to the next one of any source. It bounds what idle sources cost: a
/// check takes about 40 ms of a core over SSH, and 100 ms over HTTPS.
const SSH_CHECK_GAP: Duration = Duration::from_secs(3);
const HTTPS_CHECK_GAP: Duration = Duration::from_secs(6);

/// The pause after a write that has failed. The next try may contact the server again.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// The pause after a check that a change of the source has overtaken.
const CONFLICT_PAUSE: Duration = Duration::from_millis(100);

type Written<T> = Result<T, WriteError<ControlError>>;

/// What the workers of one leadership share.
pub(crate) struct Shared {
    runner: Runner,
    jobs: Semaphore,
    preview_jobs: Semaphore,
    checks: Semaphore,
    next_free_turn: Mutex<Instant>,
}

impl Shared {
    pub(crate) fn new(runner: Runner) -> Self {
        Self {
            runner,
            jobs: Semaphore::new(JOBS_MAX),
            preview_jobs: Semaphore::new(PREVIEW_JOBS_MAX),
            checks: Semaphore::new(CHECKS_MAX),
            next_free_turn: Mutex::new(Instant::now()),
        }
    }

    /// Reserves the time of a routine check.
    fn take_turn(&self, settings: &Settings) -> Instant {
        let is_ssh = server_of(&settings.url).is_ok_and(|server| server.is_ssh);
        let mut next = self.next_free_turn.lock().unwrap_or_else(PoisonError::into_inner);
        let turn = Instant::now().max(*next);
        *next = turn + if is_ssh { SSH_CHECK_GAP } else { HTTPS_CHECK_GAP };
        turn
    }
}

/// Everything in the cluster state whose change calls for a check at once.
#[derive(PartialEq, Eq)]
struct Inputs {
    settings: Settings,
    keys: Keys,
    variables: u64,
    request: u64,
    is_paused: bool,
    is_deploying: bool,
    is_checked: bool,
}

impl Inputs {
    fn of(state: &State, source: &GitSource) -> Self {
        let progress = &source.progress;
        let attempt_state = progress.attempt.as_ref().map(|attempt| attempt.state);
        Self {
            settings: source.settings.clone(),
            keys: source.keys.clone(),
            variables: state.variables_version(&source.annotations.name),
            request: progress.newest_request(),
            is_paused: !progress.paused.is_empty(),
            is_deploying: attempt_state == Some(AttemptState::Deploying),
            is_checked: !progress.newest_commit.is_empty() || progress.outage.is_some(),
        }
    }
}

/// A source after a check that has found nothing to do.
struct Idle {
    inputs: Inputs,
    until: Instant,
    /// Whether `until` is a reserved turn, and no longer the end of the interval.
    has_turn: bool,
}

/// The task of one source.
pub(crate) struct Worker {
    shared: Arc<Shared>,
    id: GitSourceId,
    changes: watch::Receiver<()>,
    idle: Option<Idle>,
}

impl Worker {
    pub(crate) fn new(shared: Arc<Shared>, id: GitSourceId, changes: watch::Receiver<()>) -> Self {
        Self { shared, id, changes, idle: None }
    }

    /// Runs until the task is aborted.
    pub(crate) async fn run(mut self) {
        loop {
            match Box::pin(self.step()).await {
                Ok(()) => {}
                Err(WriteError::Refused(ControlError::Outdated(_))) => sleep(CONFLICT_PAUSE).await,
                Err(error) => {
                    tracing::warn!(%error, "cannot record the progress of a Git source");
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn step(&mut self) -> Written<()> {
        self.changes.mark_unchanged();
        let store = self.shared.runner.store.clone();
        let id = self.id;
        let state = store.state();
        let Some(source) = state.git_sources().get(id).cloned() else {
            drop(state);
            return std::future::pending().await;
        };
        let inputs = Inputs::of(&state, &source);

        // Most steps change nothing, and need not take the store's lock to find that out.
        let is_settled = {
            let mut trial = Draft::new(&state, clock::now());
            sources::settle(&mut trial, id).is_ok() && trial.is_empty()
        };
        drop(state);
        if !is_settled {
            return store.write(|draft: &mut Draft| sources::settle(draft, id)).await;
        }

        if let Some(idle) = self.idle.take().filter(|idle| idle.inputs == inputs) {
            self.idle = self.wait(idle).await;
        } else if !self.check(&source).await? {
            let until = Instant::now() + source.settings.interval;
            self.idle = Some(Idle { inputs, until, has_turn: false });
        }
        Ok(())
    }

    /// Waits for a change of the cluster state, or for the next check. Returns `None` if it is due.
    async fn wait(&mut self, idle: Idle) -> Option<Idle> {
        let is_over = tokio::select! {
            () = sleep_until(idle.until) => true,
            Ok(()) = self.changes.changed() => false,
        };
        if !is_over {
            return Some(idle);
        }
        if idle.has_turn {
            return None;
        }
        Some(Idle { until: self.shared.take_turn(&idle.inputs.settings), has_turn: true, ..idle })
    }

    /// Checks the repository, and runs one job. Returns whether there may be more to do.
    async fn check(&self, seen: &GitSource) -> Written<bool> {
        let Runner { store, dir, .. } = &self.shared.runner;
        let permit = self.shared.checks.acquire().await;
        let mut keys = seen.keys.clone();
        let completed = Box::pin(keys::complete(dir, seen, &mut keys)).await;
        if keys != seen.keys {
            store.write(|draft: &mut Draft| sources::store_keys(draft, seen, keys)).await?;
            return Ok(true);
        }

        let found: Result<Heads, String> = match completed {
            Ok(()) => Box::pin(remote::heads(dir, seen)).await,
            Err(why) => Err(why),
        };
        drop(permit);

        let record = |draft: &mut Draft| sources::record_check(draft, seen, &found);
        let source = store.write(record).await?;
        let heads = found.unwrap_or_default();
        let Some(job) = sources::next_job(&store.state(), &source, &heads, clock::now()) else {
            return Ok(false);
        };
        self.run_job(&source, &job).await.map(|()| true)
    }

    async fn run_job(&self, source: &GitSource, job: &Job) -> Written<()> {
        let Shared { runner, jobs, preview_jobs, .. } = &*self.shared;
        let _preview_permit = match job.target {
            Target::Preview(_) | Target::Removal(_) => Some(preview_jobs.acquire().await),
            Target::Stack | Target::DryRun => None,
        };
        let _permit = jobs.acquire().await;

        let begin = |draft: &mut Draft| sources::begin(draft, source, job, &mut SystemEntropy);
        let run = runner.store.write(begin).await?;
        let stack = source.annotations.name.as_str();
        tracing::info!(stack, commit = short(&job.commit), job = ?job.target, "syncing from Git");
        let report = Box::pin(deploy::run(runner, &run)).await;

        // Without its result, the job would be taken for one of an earlier leader, and repeated.
        loop {
            let finish = |draft: &mut Draft| sources::finish(draft, &run, &report);
            match runner.store.write(finish).await {
                Err(WriteError::NotLeader | WriteError::Log(_)) => sleep(RETRY_PAUSE).await,
                written => return written,
            }
        }
    }
}
