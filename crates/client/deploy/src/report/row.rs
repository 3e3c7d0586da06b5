//! What the line of one service says. No I/O: the caller supplies the reports and the time.

use std::time::Duration;

use docker_cli::spec::mode;
use manager_client::wait;
use wire::api::update_status::UpdateState;
use wire::api::{self, TaskState};
use wire::swarm::v1::service_progress::Phase;
use wire::swarm::v1::{ServiceProgress, TaskProgress};

use crate::plan::{Action, is_scheduled};

/// How the managers begin the reason of a task that waits for a dependency.
const DEPENDENCY: &str = "waits for service ";
/// How they begin the reason of a task that replaces a failed one.
const RETRY: &str = "trying again after a failure: ";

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
    /// The service before the deploy.
    pub before: Option<api::Service>,
    /// The service as it was last listed.
    pub service: Option<api::Service>,
    pub progress: Option<ServiceProgress>,
    /// How many different specs it has had in this deploy.
    revisions: usize,
    /// An update monitors its own tasks, so no further period is needed after one.
    has_rolled: bool,
    has_failed: bool,
    stable_since: Option<Duration>,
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
            let is_restored = self.before.take().is_none();
            (self.revisions, self.progress) = (usize::from(is_restored), None);
        }
        self.service = Some(service);
    }

    /// Returns whether the service does not exist, as far as is known.
    pub(super) fn is_missing(&self) -> bool {
        let phase = self.progress.as_ref().map(ServiceProgress::phase);
        self.service.is_none() || phase == Some(Phase::Removed)
    }

    /// Applies a progress report.
    pub(super) fn take(&mut self, mut progress: ServiceProgress, now: Duration) {
        if (self.service.iter()).any(|service| service.id != progress.service_id) {
            return;
        }
        // The runs of a scheduled job are not part of the deploy.
        let spec = self.service.as_ref().and_then(|s| s.spec.as_ref());
        if spec.is_some_and(is_scheduled) && progress.phase() != Phase::Removed {
            progress.set_phase(Phase::Converged);
            (progress.converged, progress.tasks_completed) = (true, 0);
        }
        let index = |version: Option<api::Version>| version.map(|version| version.index);
        let last = match &self.progress {
            Some(last) if index(last.version) > index(progress.version) => return,
            Some(last) => Some(last.spec_version),
            None => self.before.as_ref().map(|before| before.spec_version),
        };
        let is_revised = last.is_none_or(|last| {
            index(last).unwrap_or_default() != index(progress.spec_version).unwrap_or_default()
        });
        let phase = progress.phase();
        self.revisions += usize::from(is_revised && phase != Phase::Removed);
        if is_revised || phase != Phase::Converged {
            self.stable_since = None;
        }
        if phase == Phase::Converged {
            self.stable_since.get_or_insert(now);
        }
        self.progress = Some(progress);
        if self.is_changed() {
            self.has_rolled |= matches!(phase, Phase::Updating | Phase::RollingBack);
            self.has_failed |= matches!(phase, Phase::Paused | Phase::Failed);
        }
    }

    /// Returns whether the deploy has changed the service so far.
    pub(super) fn is_changed(&self) -> bool {
        let status = self.progress.as_ref().map(|now| &now.update_status);
        let before = self.before.as_ref().map(|before| &before.update_status);
        let began = |status: &Option<api::UpdateStatus>| status.as_ref()?.started_at;
        let has_new_update = (status.zip(before))
            .is_some_and(|(now, before)| began(now).is_some() && began(now) != began(before));
        self.revisions > 0 || has_new_update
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

    fn is_going_back(&self, progress: &ServiceProgress) -> bool {
        let state = progress.update_status.as_ref().map(|status| status.state());
        let is_rollback =
            matches!(state, Some(UpdateState::RollbackStarted | UpdateState::RollbackCompleted));
        // A deploy changes a service once, so a second change undoes the first.
        self.is_changed() && (is_rollback || (self.revisions > 1 && self.planned.is_some()))
    }

    /// Returns whether the tasks have run for the monitor period, if they need to.
    fn is_stable(&self, progress: &ServiceProgress, now: Duration) -> bool {
        let monitor = Duration::from_nanos(progress.monitor_ns.try_into().unwrap_or_default());
        let has_lasted = self.stable_since.is_some_and(|at| at + monitor <= now);
        !self.is_changed() || self.has_rolled || has_lasted
    }

    /// Returns whether the services that depend on this one still have to wait for it.
    fn is_open(&self, now: Duration) -> bool {
        let is_kept = self.planned == Some(Action::Keep);
        self.progress.as_ref().map_or(!is_kept, |progress| {
            !((is_kept || self.is_changed()) && progress.converged && self.is_stable(progress, now))
        })
    }

    fn counts(&self, progress: &ServiceProgress) -> String {
        let desired = progress.tasks_desired;
        match progress.phase() {
            _ if self.is_job() => format!("{}/{desired} completed", progress.tasks_completed),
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

    /// Returns the line at a time. `all` are the rows of the deploy.
    pub(super) fn status(&self, all: &[Self], now: Duration) -> Status {
        let is_due = matches!(self.planned, Some(Action::Create | Action::Update));
        match &self.progress {
            Some(progress) if self.is_changed() || !is_due => self.reported(progress, all, now),
            _ => {
                let is_open = |row: &&Self| self.awaits.contains(&row.name) && row.is_open(now);
                let open: Vec<_> = all.iter().filter(is_open).map(|r| &r.short[..]).collect();
                let detail = if open.is_empty() {
                    String::new()
                } else {
                    format!("for {}", open.join(", "))
                };
                self.status_of(Mark::Waiting, "waiting", detail)
            }
        }
    }

    /// Returns the line after the deploy has ended.
    pub(super) fn final_status(&self, all: &[Self], has_succeeded: bool) -> Status {
        let status = self.status(all, Duration::MAX);
        let counts = self.progress.as_ref().map(|p| self.counts(p));
        let counts = counts.unwrap_or_default();
        match (status.mark, has_succeeded) {
            (Mark::Undone, true) => self.status_of(Mark::Done, status.verb, status.detail),
            (Mark::Waiting | Mark::Busy, true) => self.status_of(Mark::Done, self.done(), counts),
            (Mark::Waiting, false) if !self.is_changed() => {
                self.status_of(Mark::Waiting, "not deployed", counts)
            }
            _ => status,
        }
    }

    fn done(&self) -> &'static str {
        match (&self.before, self.planned) {
            (None, _) => "created",
            (_, Some(Action::Update)) => "updated",
            (_, None) if self.is_changed() => "updated",
            _ => "unchanged",
        }
    }

    fn reported(&self, progress: &ServiceProgress, all: &[Self], now: Duration) -> Status {
        let (counts, is_going_back) = (self.counts(progress), self.is_going_back(progress));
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
            Phase::Converged if is_going_back => {
                if self.has_failed {
                    self.status_of(Mark::Failed, "rolled back", counts)
                } else {
                    self.status_of(Mark::Undone, "rolled back", counts)
                }
            }
            // Only a job with a schedule converges before it has run.
            Phase::Converged
                if self.is_job() && progress.tasks_completed < progress.tasks_desired =>
            {
                let detail = "it runs when its schedule is due".to_owned();
                self.status_of(Mark::Done, self.done(), detail)
            }
            Phase::Converged if self.is_stable(progress, now) => {
                self.status_of(Mark::Done, self.done(), counts)
            }
            Phase::Converged => self.status_of(Mark::Busy, "verifying", counts),
            _ => self.unfinished(progress, all, counts),
        }
    }

    fn unfinished(&self, progress: &ServiceProgress, all: &[Self], counts: String) -> Status {
        if let Some(other) = awaited(&progress.blocked_by, all) {
            return self.status_of(Mark::Waiting, "waiting", format!("for {other}"));
        }
        let verb = match progress.phase() {
            _ if self.is_going_back(progress) => "rolling back",
            Phase::Updating => "updating",
            _ if self.is_job() => "running",
            _ => "starting",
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

/// Returns the service of this deploy that a task waits for. That service has a line of its own, so
/// the rest of the reason adds nothing, unless it says that the wait will not end by itself.
fn awaited<'a>(reason: &str, all: &'a [Row]) -> Option<&'a str> {
    let (name, rest) = reason.strip_prefix(DEPENDENCY)?.split_once([' ', ','])?;
    let own = rest.split(DEPENDENCY).next().unwrap_or_default();
    let is_stuck = own.contains(", but it is ") || own.contains("its schedule");
    let row = all.iter().find(|row| row.name == name && !is_stuck)?;
    Some(&row.short)
}

/// Returns the reason of a task, unless every start has such a moment.
fn obstacle(reason: &str) -> Option<String> {
    let is_routine = reason.is_empty()
        || reason.starts_with("waiting for its node to accept")
        || reason.starts_with("waiting for the restart delay");
    match reason.strip_prefix(RETRY) {
        Some(error) => Some(format!("retrying after {}", cause(error))),
        None => (!is_routine).then(|| reason.to_owned()),
    }
}

/// Rewords the error of a task whose program has exited, which has Docker's wording.
pub(super) fn cause(error: &str) -> String {
    let exit = error.strip_prefix("task: non-zero exit (");
    match exit.and_then(|rest| rest.split_once(')')) {
        Some((code, rest)) => format!("exit code {code}{rest}"),
        None => error.to_owned(),
    }
}

/// Rewords why an update was paused, for a service that has been rolled back since.
pub(crate) fn undone_cause(error: &str) -> String {
    let task = error.strip_prefix("update paused due to failure or early termination of task ");
    let parts = task.and_then(|task| task.split_once(" (")?.1.split_once("): it is "));
    match parts.and_then(|(name, status)| Some((name, status.split_once(": ")?.1))) {
        Some((name, why)) => format!("task {name} failed: {}", cause(why)),
        None => error.to_owned(),
    }
}

fn activity(task: &TaskProgress) -> Option<String> {
    let doing = match task.state() {
        _ if !task.up_to_date => return None,
        TaskState::Assigned | TaskState::Accepted | TaskState::Preparing => "preparing a task",
        TaskState::Ready | TaskState::Starting => "starting a task",
        _ => return None,
    };
    Some(format!("{doing} on {}", task.node_hostname))
}

#[cfg(test)]
mod tests;
