//! Decides what the line of one service says.
//!
//! A [`Row`] collects the progress reports of a service, and [`Row::status`] turns them into the
//! [`Status`] that is shown. The row is not told when the deploy changes its service. It infers
//! that from the spec's version: the first new version is the update, and a second is a rollback.
//!
//! There is no I/O here: the caller supplies the reports and the time.

use std::time::Duration;

use deploy_plan::Action;
use deploy_plan::spec::is_scheduled;
use docker_cli::spec::mode;
use manager_client::wait;
use types::message::{self, FailedTask, NonZeroExit};
use wire::api::update_status::UpdateState;
use wire::api::{self, TaskState};
use wire::swarm::v1::service_progress::Phase;
use wire::swarm::v1::{ServiceProgress, TaskProgress};

/// How long a wait must last before its limit is shown. Most are over sooner.
const WAIT_LIMIT_DELAY: Duration = Duration::from_secs(15);

/// The symbol of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    Waiting,
    Busy,
    Done,
    Undone,
    Failed,
}

/// The line of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Status {
    /// The name in the cluster.
    pub name: String,
    /// The name without the stack.
    pub short: String,
    pub mark: Mark,
    /// What happens to the service, such as `updating`.
    pub verb: &'static str,
    /// The counts of its tasks, and what is in their way.
    pub detail: String,
    /// What a task is doing just now. It changes too often for a log.
    pub activity: String,
}

/// What is known of one service.
#[derive(Debug, Clone, Default)]
pub(super) struct Row {
    pub name: String,
    pub short: String,
    /// What the plan does with it, if there is a plan.
    pub planned: Option<Action>,
    /// The services that must be healthy or complete before it is updated.
    pub awaits: Vec<String>,
    /// Whether a rollback with data has yet to give it its earlier spec. Until then, a new version
    /// only stops the service, or starts it again after a failure.
    pub awaits_data: bool,
    /// Whether the release of the deploy has failed, and is being undone or has been.
    pub is_release_undone: bool,
    /// The service before the deploy.
    pub before: Option<api::Service>,
    /// The service as it was last listed.
    pub service: Option<api::Service>,
    pub progress: Option<ServiceProgress>,
    /// How many different specs it has had in this deploy.
    revisions: usize,
    /// An update monitors its own tasks, so no further period is needed after one.
    has_run_update: bool,
    has_failed: bool,
    stable_since: Option<Duration>,
    /// Since when the reports have had their present limit of a wait.
    waiting_since: Duration,
}

impl Row {
    pub(super) fn new(stack: &str, name: &str, before: Option<&api::Service>) -> Self {
        let short = name.strip_prefix(stack).and_then(|n| n.strip_prefix('_'));
        Self {
            name: name.to_owned(),
            short: short.unwrap_or(name).to_owned(),
            before: before.cloned(),
            service: before.cloned(),
            ..Self::default()
        }
    }

    /// Takes the service that now has the row's name. A change of its mode replaces a service.
    pub(super) fn set_service(&mut self, service: api::Service) {
        if self.service.as_ref().is_some_and(|old| old.id != service.id) {
            // The first replacement clears `before`, so a further one is a rollback.
            let is_restored = self.before.take().is_none();
            self.revisions = usize::from(is_restored);
            self.progress = None;
        }
        self.service = Some(service);
    }

    /// Returns whether the service does not exist, as far as is known.
    pub(super) fn is_missing(&self) -> bool {
        let phase = self.progress.as_ref().map(ServiceProgress::phase);
        self.service.is_none() || phase == Some(Phase::Removed)
    }

    /// Applies a progress report.
    pub(super) fn apply_report(&mut self, mut progress: ServiceProgress, now: Duration) {
        if self.service.as_ref().is_some_and(|service| service.id != progress.service_id) {
            return;
        }

        // The runs of a scheduled job are not part of the deploy.
        let spec = self.service.as_ref().and_then(|s| s.spec.as_ref());
        if spec.is_some_and(is_scheduled) && progress.phase() != Phase::Removed {
            progress.set_phase(Phase::Converged);
            progress.converged = true;
            progress.tasks_completed = 0;
        }

        let is_outdated = self
            .progress
            .as_ref()
            .is_some_and(|last| version_index(last.version) > version_index(progress.version));
        if is_outdated {
            return;
        }

        let is_revised = self.has_new_spec(&progress);
        let phase = progress.phase();
        if is_revised && phase != Phase::Removed {
            self.revisions += 1;
        }

        if is_revised || phase != Phase::Converged {
            self.stable_since = None;
        }
        if phase == Phase::Converged {
            self.stable_since.get_or_insert(now);
        }

        if self.progress.as_ref().is_none_or(|last| last.wait_limit != progress.wait_limit) {
            self.waiting_since = now;
        }

        self.progress = Some(progress);
        if self.is_changed() {
            self.has_run_update |= matches!(phase, Phase::Updating | Phase::RollingBack);
            self.has_failed |= matches!(phase, Phase::Paused | Phase::Failed);
        }
    }

    /// Returns whether a report is about a different spec from the one that was last seen.
    fn has_new_spec(&self, progress: &ServiceProgress) -> bool {
        let last_seen = match (&self.progress, &self.before) {
            (Some(last), _) => last.spec_version,
            (None, Some(before)) => before.spec_version,
            (None, None) => return true,
        };
        version_index(last_seen).unwrap_or_default()
            != version_index(progress.spec_version).unwrap_or_default()
    }

    /// Returns whether the deploy has changed the service so far.
    pub(super) fn is_changed(&self) -> bool {
        self.revisions > 0 || self.has_new_update()
    }

    /// Returns whether an update has started since the deploy began.
    fn has_new_update(&self) -> bool {
        let (Some(progress), Some(before)) = (&self.progress, &self.before) else {
            return false;
        };

        let started_at = progress.update_status.as_ref().and_then(|update| update.started_at);
        let earlier_start = before.update_status.as_ref().and_then(|update| update.started_at);
        started_at.is_some() && started_at != earlier_start
    }

    /// Records that a task of this deploy has failed.
    pub(super) fn note_failure(&mut self) {
        self.has_failed = true;
    }

    /// Returns whether the latest report has a sign of a failed task.
    pub(super) fn shows_failure(&self) -> bool {
        self.progress.as_ref().is_some_and(|progress| {
            let phase = progress.phase();
            matches!(phase, Phase::Paused | Phase::Failed | Phase::RollingBack)
                || (phase != Phase::Converged && progress.tasks.iter().any(|t| t.restarts > 0))
        })
    }

    fn is_job(&self) -> bool {
        let spec = self.service.as_ref().and_then(|s| s.spec.as_ref());
        mode::is_job(spec.and_then(|spec| spec.mode.as_ref()))
    }

    fn is_rolling_back(&self, progress: &ServiceProgress) -> bool {
        let state = progress.update_status.as_ref().map(|status| status.state());
        let is_rollback =
            matches!(state, Some(UpdateState::RollbackStarted | UpdateState::RollbackCompleted));
        self.is_changed() && (is_rollback || (self.is_changed_again() && self.is_release_undone))
    }

    /// A deploy changes a service once. A second change undoes the first, or is somebody else's.
    pub(super) fn is_changed_again(&self) -> bool {
        self.revisions > 1 && self.planned.is_some()
    }

    /// Returns whether the tasks have run for the monitor period, if they need to.
    fn is_stable(&self, progress: &ServiceProgress, now: Duration) -> bool {
        let monitor = Duration::from_nanos(progress.monitor_ns.try_into().unwrap_or_default());
        let has_lasted = self.stable_since.is_some_and(|since| since + monitor <= now);
        !self.is_changed() || self.has_run_update || has_lasted
    }

    /// Returns whether the services that depend on this one still have to wait for it.
    fn blocks_dependents(&self, now: Duration) -> bool {
        let is_kept = self.planned == Some(Action::Keep);
        let Some(progress) = &self.progress else {
            return !is_kept;
        };

        let has_final_spec = is_kept || self.is_changed();
        let is_ready = has_final_spec && progress.converged && self.is_stable(progress, now);
        !is_ready
    }

    fn task_counts(&self, progress: &ServiceProgress) -> String {
        let desired = progress.tasks_desired;
        if self.is_job() {
            return format!("{}/{desired} completed", progress.tasks_completed);
        }

        match progress.phase() {
            Phase::Updating | Phase::RollingBack => {
                format!("{}/{desired} up to date", progress.tasks_up_to_date)
            }
            _ => format!("{}/{desired} running", progress.tasks_running),
        }
    }

    fn status_of(&self, mark: Mark, verb: &'static str, detail: String) -> Status {
        Status {
            name: self.name.clone(),
            short: self.short.clone(),
            mark,
            verb,
            detail,
            activity: String::new(),
        }
    }

    /// Returns the line at a time. `rows` are the rows of the deploy.
    pub(super) fn status(&self, rows: &[Self], now: Duration) -> Status {
        if self.awaits_data {
            let (verb, detail) = if self.is_changed() {
                ("stopped", "until its data and dependencies are back")
            } else {
                ("waiting", "for the snapshots to be restored")
            };
            return self.status_of(Mark::Waiting, verb, detail.to_owned());
        }

        let expects_change = matches!(self.planned, Some(Action::Create | Action::Update));
        if let Some(progress) = &self.progress
            && (self.is_changed() || !expects_change)
        {
            return self.reported_status(progress, rows, now);
        }

        // The deploy has not reached this service yet.
        let blockers: Vec<_> = rows
            .iter()
            .filter(|row| self.awaits.contains(&row.name) && row.blocks_dependents(now))
            .map(|row| row.short.as_str())
            .collect();
        let detail = if blockers.is_empty() {
            String::new()
        } else {
            format!("for {}", blockers.join(", "))
        };
        self.status_of(Mark::Waiting, "waiting", detail)
    }

    /// Returns the line after the deploy has ended.
    pub(super) fn final_status(&self, rows: &[Self], has_succeeded: bool) -> Status {
        // At the latest possible time, every monitor period has passed.
        let status = self.status(rows, Duration::MAX);
        let counts =
            self.progress.as_ref().map(|progress| self.task_counts(progress)).unwrap_or_default();

        match status.mark {
            Mark::Undone if has_succeeded => self.status_of(Mark::Done, status.verb, status.detail),
            Mark::Waiting | Mark::Busy if has_succeeded => {
                self.status_of(Mark::Done, self.success_verb(), counts)
            }
            Mark::Waiting if self.awaits_data => {
                self.status_of(Mark::Waiting, "not rolled back", counts)
            }
            Mark::Waiting if !self.is_changed() => {
                self.status_of(Mark::Waiting, "not deployed", counts)
            }
            _ => status,
        }
    }

    fn success_verb(&self) -> &'static str {
        if self.before.is_none() {
            return "created";
        }

        match self.planned {
            Some(Action::Update) => "updated",
            None if self.is_changed() => "updated",
            _ => "unchanged",
        }
    }

    fn reported_status(&self, progress: &ServiceProgress, rows: &[Self], now: Duration) -> Status {
        let counts = self.task_counts(progress);

        match progress.phase() {
            Phase::Removed => self.status_of(Mark::Undone, "removed", String::new()),
            Phase::Paused => {
                let detail = format!("{counts}, the update is paused");
                self.status_of(Mark::Failed, "failed", detail)
            }
            Phase::Failed => self.status_of(Mark::Failed, "failed", counts),
            Phase::Updating if progress.canary_held => {
                self.status_of(Mark::Done, "canary", wait::canary(&self.name, progress))
            }
            Phase::Converged if self.is_rolling_back(progress) => {
                let mark = if self.has_failed { Mark::Failed } else { Mark::Undone };
                self.status_of(mark, "rolled back", counts)
            }
            // Only a job with a schedule converges before it has run.
            Phase::Converged
                if self.is_job() && progress.tasks_completed < progress.tasks_desired =>
            {
                let detail = "it runs when its schedule is due".to_owned();
                self.status_of(Mark::Done, self.success_verb(), detail)
            }
            Phase::Converged if self.is_stable(progress, now) => {
                self.status_of(Mark::Done, self.success_verb(), counts)
            }
            Phase::Converged => self.status_of(Mark::Busy, "verifying", counts),
            _ => {
                let mut status = self.unfinished_status(progress, rows, counts);
                if status.mark == Mark::Busy && self.has_lasting_wait(progress, now) {
                    status.detail = format!("{}; {}", status.detail, progress.wait_limit);
                }
                status
            }
        }
    }

    /// The final line has no limit, because the command no longer waits.
    fn has_lasting_wait(&self, progress: &ServiceProgress, now: Duration) -> bool {
        !progress.wait_limit.is_empty()
            && now != Duration::MAX
            && now.saturating_sub(self.waiting_since) >= WAIT_LIMIT_DELAY
    }

    fn unfinished_status(
        &self,
        progress: &ServiceProgress,
        rows: &[Self],
        counts: String,
    ) -> Status {
        if let Some(other) = awaited_service(&progress.blocked_by, rows) {
            return self.status_of(Mark::Waiting, "waiting", format!("for {other}"));
        }

        let verb = if self.is_rolling_back(progress) {
            "rolling back"
        } else if progress.phase() == Phase::Updating {
            "updating"
        } else if self.is_job() {
            "running"
        } else {
            "starting"
        };

        match obstacle(&progress.blocked_by) {
            Some(why) => self.status_of(Mark::Busy, verb, format!("{counts}, {why}")),
            None => Status {
                activity: progress.tasks.iter().find_map(activity).unwrap_or_default(),
                ..self.status_of(Mark::Busy, verb, counts)
            },
        }
    }
}

fn version_index(version: Option<api::Version>) -> Option<u64> {
    version.map(|version| version.index)
}

/// Returns the service of this deploy that a task waits for. That service has a line of its own, so
/// the rest of the reason adds nothing, unless it says that the wait will not end by itself.
fn awaited_service<'a>(reason: &str, rows: &'a [Row]) -> Option<&'a str> {
    let dependency = message::parse_dependency_wait(reason)?;
    if dependency.is_stuck {
        return None;
    }

    let row = rows.iter().find(|row| row.name == dependency.service)?;
    Some(&row.short)
}

/// Returns why a task is blocked, unless the wait is a normal part of starting.
fn obstacle(reason: &str) -> Option<String> {
    let is_routine = reason.is_empty()
        || reason.starts_with(message::WAITS_FOR_NODE)
        || reason.starts_with(message::WAITS_FOR_RESTART);
    match message::parse_retry(reason) {
        Some(error) => Some(format!("retrying after {}", cause(error))),
        None => (!is_routine).then(|| reason.to_owned()),
    }
}

/// Rewords the error of a task whose program has exited, which has Docker's wording.
pub(super) fn cause(error: &str) -> String {
    match message::parse_non_zero_exit(error) {
        Some(NonZeroExit { code, rest }) => format!("exit code {code}{rest}"),
        None => error.to_owned(),
    }
}

/// Rewords why an update was paused, for a service that has been rolled back since.
pub(crate) fn undone_cause(error: &str) -> String {
    match message::parse_paused_update(error) {
        Some(FailedTask { name, error }) => format!("task {name} failed: {}", cause(error)),
        None => error.to_owned(),
    }
}

fn activity(task: &TaskProgress) -> Option<String> {
    if !task.up_to_date {
        return None;
    }

    let doing = match task.state() {
        TaskState::Assigned | TaskState::Accepted | TaskState::Preparing => "preparing a task",
        TaskState::Ready | TaskState::Starting => "starting a task",
        _ => return None,
    };
    Some(format!("{doing} on {}", task.node_hostname))
}

#[cfg(test)]
mod tests;
