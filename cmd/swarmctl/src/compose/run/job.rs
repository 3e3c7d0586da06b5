//! Follows the job of a one-off command: its start, its streams, its exit code and its removal.
//!
//! The task does not depend on the connection to it. After a break, such as a leader election, the
//! client attaches again. Only an expired lease makes the cluster stop the task.
//!
//! A client that gives up removes the job, so a long outage is a failure: no work continues.

use std::time::Duration;

use tokio_util::task::AbortOnDropHandle;
use types::one_off::LEASE;
use wire::api::list_tasks_request::Filters;
use wire::api::task_status::RuntimeStatus;
use wire::api::{RemoveServiceRequest, Service, Task, TaskState};
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::{AttachTask, RenewLeaseRequest};

use crate::client::{Client, call};
use crate::compose::replicas::state;
use crate::error::{CliError, Result};
use crate::exec::{Channel, Stdio, terminal};
use crate::resolve::Named;
use crate::wait::{Wait, WaitArgs, removal};
use crate::{list, out};

const RENEWAL_PERIOD: Duration = Duration::from_secs(5);

/// The pause between two looks at the task. It grows by half each time, up to the maximum.
const POLL_MIN: Duration = Duration::from_millis(25);
const POLL_MAX: Duration = Duration::from_millis(500);

/// How long the task may lack a node or a dependency before the command fails.
const BLOCKED_MAX: Duration = Duration::from_secs(30);

/// How long a reason for waiting must last before it is shown.
const SHOWN_AFTER: Duration = Duration::from_secs(2);

/// The job of a one-off command.
pub(super) struct Job<'a> {
    client: &'a Client,
    service: Service,
    quiet: bool,
}

impl<'a> Job<'a> {
    pub(super) fn new(client: &'a Client, service: Service, quiet: bool) -> Self {
        Self { client, service, quiet }
    }

    /// Waits until the command has started. A job that cannot start is removed.
    pub(super) async fn detach(&self) -> Result<()> {
        let started = match self.wait_for(TaskState::Running).await {
            Ok(task) if has_run(&task) => Ok(()),
            Ok(task) => outcome(&task),
            Err(error) => Err(error),
        };
        if started.is_err() {
            self.remove().await;
        }
        started
    }

    /// Runs the command on the standard streams of this process, and then removes the job.
    pub(super) async fn attach(&self, takes_input: bool, tty: bool) -> Result<()> {
        let renewals = renew(self.client.clone(), self.service.id.clone());
        let _renewals = AbortOnDropHandle::new(tokio::spawn(renewals));

        let mut signals = terminal::signals()?;
        let mut following = Box::pin(self.follow(takes_input, tty));
        let signal = tokio::select! {
            ended = &mut following => {
                self.remove().await;
                return ended;
            }
            signal = signals.recv() => signal.unwrap_or_default(),
        };

        // Show what the command prints while it stops. A second signal leaves it to the cluster.
        let stopped = async {
            self.remove().await;
            Wait::begin().every(POLL_MAX).pause().await;
        };
        let shown = async {
            let _interrupted = following.await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = stopped => {}
            () = shown => {}
            _ = signals.recv() => {}
        }
        Err(CliError::Ended(128 + signal))
    }

    async fn follow(&self, takes_input: bool, tty: bool) -> Result<()> {
        let task = self.wait_for(TaskState::Ready).await?;
        let Some(mut channel) = self.connect(&task, tty).await? else {
            return outcome(&self.wait_for(TaskState::Complete).await?);
        };

        let mut stdio = Stdio::start(takes_input, tty)?;
        let mut was_interrupted = false;
        let mut failed_start = Box::pin(self.failed_start());
        loop {
            tokio::select! {
                relayed = stdio.relay(&mut channel) => if relayed.is_ok() { break },
                () = &mut failed_start => break,
            }

            // The connection broke while the command may still run, so attach again.
            was_interrupted = true;
            match self.connect(&task, tty).await {
                Ok(Some(next)) => channel = next,
                Ok(None) => break,
                Err(error) => return stdio.finish().and(Err(error)),
            }
            stdio.resume();
        }
        drop(failed_start);

        stdio.finish()?;
        let ended = outcome(&self.wait_for(TaskState::Complete).await?);
        // A script must not take output with a gap, or a command that read half of its input, for a
        // success. At a terminal, the user has seen what happened.
        match ended {
            Ok(()) if was_interrupted && !tty => Err(CliError::Failed(
                "the command exited with 0, but the connection to it was interrupted, so its \
                 input or output may be incomplete"
                    .to_owned(),
            )),
            ended => ended,
        }
    }

    /// Completes if the task ends without having run, in which case its streams may stay open.
    async fn failed_start(&self) {
        match self.wait_for(TaskState::Running).await {
            Ok(task) if !has_run(&task) => {}
            _ => std::future::pending().await,
        }
    }

    /// Attaches to the task, and retries for as long as a lease lasts. Returns `None` if the task
    /// has ended.
    async fn connect(&self, task: &Task, tty: bool) -> Result<Option<Channel>> {
        let mut wait = Wait::begin().every(POLL_MAX).at_most(LEASE);
        let attempt = format!("attach to {}", self.service.name());
        loop {
            let first = Input::Attach(AttachTask {
                task_id: task.id.clone(),
                terminal: tty.then(terminal::size),
            });
            let error = match Channel::open(self.client, attempt.clone(), first).await {
                Ok(mut channel) => match channel.answer().await {
                    Ok(_) => return Ok(Some(channel)),
                    Err(error) => error,
                },
                Err(error) => error,
            };

            match self.task().await {
                Ok(Some(task)) if state(&task) > TaskState::Running => return Ok(None),
                Ok(Some(task)) if task.desired_state() > TaskState::Complete => {
                    return Err(CliError::Failed(format!(
                        "{error}; the cluster has given the task up, and does not run it again"
                    )));
                }
                Ok(None) => return Err(removed()),
                Err(unanswered) if unanswered.is_transient() => wait.outlast(unanswered).await?,
                _ if wait.is_over() => return Err(error),
                _ => wait.pause().await,
            }
        }
    }

    async fn task(&self) -> Result<Option<Task>> {
        let filters = Filters { service_ids: vec![self.service.id.clone()], ..Filters::default() };
        Ok(list::tasks(self.client, &filters, true).await?.pop())
    }

    /// Waits until the task has reached or passed a state, and shows what it waits for.
    async fn wait_for(&self, goal: TaskState) -> Result<Task> {
        let mut wait = Wait::begin().every(POLL_MIN).slowing_to(POLL_MAX);
        let mut last_obstacle = String::new();
        let mut was_seen = false;

        loop {
            match wait.ask(|| self.task()).await? {
                Some(task) if state(&task) >= goal => return Ok(task),
                Some(task) => {
                    was_seen = true;

                    let why = obstacle(&task, wait.elapsed())?;
                    if why != last_obstacle && !why.is_empty() && !self.quiet {
                        out::note(&format!("{}: {why}", self.service.name()));
                    }
                    last_obstacle = why;
                }
                None if was_seen || goal > TaskState::Running || wait.elapsed() > LEASE => {
                    return Err(removed());
                }
                None => {}
            }
            wait.pause().await;
        }
    }

    /// Removes the job, and waits until its task has stopped.
    async fn remove(&self) {
        let id = &self.service.id;
        let name = self.service.name();
        let request = RemoveServiceRequest { service_id: id.clone() };
        let attempt = format!("remove job {name}");
        let mut control = self.client.control();
        match call(&attempt, control.remove_service(request)).await {
            Err(why) if !why.is_not_found() => return out::note(&format!("warning: {why}")),
            _ => {}
        }
        let tasks = removal::Tasks::OfServices(vec![id.clone()]);
        let wait = WaitArgs { quiet: true, ..WaitArgs::default() };
        let _stops_anyway = removal::wait_until_stopped(self.client, &tasks, "", &wait).await;
    }
}

/// Renews the lease of a job until the future is dropped. The next renewal makes up for a failure.
async fn renew(client: Client, service_id: String) {
    let mut wait = Wait::begin().every(RENEWAL_PERIOD);
    loop {
        wait.pause().await;
        let service_id = service_id.clone();
        let request = RenewLeaseRequest { service_id };
        let _failed = call("renew the lease", client.exec().renew(request)).await;
    }
}

fn removed() -> CliError {
    CliError::Failed("the job of the command was removed before its end was seen".to_owned())
}

/// Returns what to show about a task that has been awaited for some time, or why to give up.
fn obstacle(task: &Task, waited: Duration) -> Result<String> {
    let why = task.status.as_ref().map_or("", |status| &status.err);
    let is_given_up = task.desired_state() > TaskState::Complete;
    // A snapshot takes as long as its size requires, and has its own deadlines.
    let is_blocked = state(task) < TaskState::Assigned
        && !why.is_empty()
        && why != types::message::WAITS_FOR_SNAPSHOT;
    match why {
        "" if is_given_up && waited > LEASE => Err(CliError::Failed(
            "the cluster has given the task up, and does not run it again".to_owned(),
        )),
        _ if why.starts_with(types::task::LOST_WITH_NODE) => Err(CliError::Failed(format!(
            "the cluster has given the task up, and does not run it again: {why}"
        ))),
        _ if is_blocked && waited > BLOCKED_MAX => {
            Err(CliError::Failed(format!("cannot start the command: {why}")))
        }
        _ if waited < SHOWN_AFTER => Ok(String::new()),
        "" if state(task) == TaskState::Preparing => Ok("preparing its container".to_owned()),
        _ => Ok(why.to_owned()),
    }
}

fn has_run(task: &Task) -> bool {
    state(task) == TaskState::Running || exit_code(task).is_some()
}

/// Returns the exit code of a task whose process has exited.
fn exit_code(task: &Task) -> Option<i32> {
    let RuntimeStatus::Container(container) = task.status.as_ref()?.runtime_status.as_ref()?;
    match state(task) {
        TaskState::Complete => Some(0),
        TaskState::Failed => Some(container.exit_code).filter(|code| *code > 0),
        _ => None,
    }
}

/// Turns the end of a task into that of this process.
fn outcome(task: &Task) -> Result<()> {
    let why = task.status.as_ref().map_or("", |status| &status.err);
    match (state(task), exit_code(task)) {
        (TaskState::Complete, _) => Ok(()),
        (_, Some(code)) => {
            // Docker says nothing about a plain exit either, but memory limits deserve a word.
            if !why.contains(types::message::NON_ZERO_EXIT) {
                out::note(&format!("warning: {why}"));
            }
            Err(CliError::Ended(code))
        }
        (TaskState::Shutdown, _) => Err(CliError::Failed(format!(
            "the cluster stopped the command before it ended{}",
            if why.is_empty() { String::new() } else { format!(": {why}") }
        ))),
        _ => Err(CliError::Failed(format!("cannot run the command: {why}"))),
    }
}
