//! Gives another image time to convert the data on which it starts for the first time.
//!
//! The leader marks such a task with a deadline. Failing checks do not stop it before then, nor
//! while it keeps writing. The way in which it then fails tells the leader whether the earlier
//! image may return: it ends as *unhealthy* unless this node has seen that its data is unchanged.
//! For a built image, only the files that existed before its start count. See `design/releases.md`.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bollard::models::ContainerInspectResponse;
use executor::{ExecError, Exit, ExitCause, TaskRun};
use types::assignment::{AssignmentOptions, enforces_deadline};
use types::failing_checks;
use types::host_path::is_system;
use types::task::ContainerStatus;

use super::{Lifecycle, RECHECK_INTERVAL};
use crate::time;
use crate::volumes::baseline::expand;

/// After its deadline, a task is stopped once it has written nothing for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(2 * 60);

/// File times are coarse, and the engine may record a start only after the process has begun.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// The limits of one search for the last write.
const SCAN_FILES_MAX: usize = 1_000_000;
const SCAN_TIMEOUT: Duration = Duration::from_secs(60);

/// What happens to a starting task that fails its checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Decision {
    /// It keeps running, and is examined again after this time.
    Wait(Duration),
    StopAsUnhealthy,
    /// It is stopped, and has not changed its data.
    StopAsFailed,
}

/// How long ago the events of a first start were.
#[derive(Debug, Clone, Copy)]
struct Ages {
    start: Duration,
    /// `None` if the data cannot be examined.
    last_write: Option<Duration>,
}

fn decide_after_deadline(deadline: Duration, ages: Ages) -> Decision {
    let Some(last_write) = ages.last_write else {
        return Decision::StopAsUnhealthy;
    };
    if last_write > ages.start.saturating_add(CLOCK_MARGIN) {
        return Decision::StopAsFailed;
    }

    let remaining = QUIET_PERIOD.min(deadline).saturating_sub(last_write);
    if remaining.is_zero() { Decision::StopAsUnhealthy } else { Decision::Wait(remaining) }
}

impl Lifecycle {
    /// Stops a starting task that fails its checks, unless it is a first start with time left.
    /// Returns how long to wait before the next look, or `None` if the task was stopped.
    ///
    /// # Errors
    /// [`ExecError::Rejected`] if a first start was stopped without having changed its data.
    pub(super) async fn handle_failing_start(
        &self,
        run: &TaskRun,
        container: &ContainerStatus,
        grace: Duration,
    ) -> Result<Option<Duration>, ExecError> {
        let task = run.id();
        let decision = match AssignmentOptions::of(&run.task).first_start {
            Some(deadline) => self.examine_first_start(run, container, deadline).await?,
            None if self.tasks.entry(task).observed().is_set_member => {
                Decision::Wait(RECHECK_INTERVAL)
            }
            None => Decision::StopAsUnhealthy,
        };
        if let Decision::Wait(time) = decision {
            return Ok(Some(time.min(RECHECK_INTERVAL)));
        }

        // The files are compared after the stop, during which the task may still write.
        let had_baseline = self.tasks.entry(task).observed().baseline.is_some();
        self.stop_unhealthy(task, grace).await?;
        let is_unchanged = if had_baseline {
            self.has_kept_files(task).await
        } else {
            decision == Decision::StopAsFailed
        };
        if !is_unchanged {
            return Ok(None);
        }

        let output = self.tasks.entry(task).observed().unhealthy.clone().unwrap_or_default();
        let separator = if output.is_empty() { "" } else { ": " };
        Err(ExecError::rejected(format!(
            "it did not become healthy, and has not changed its data{separator}{output}"
        )))
    }

    /// Applies an enforced deadline to a task whose health check has no verdict yet. Returns the
    /// pause before the next look. The deadline includes only a start period from the spec.
    pub(super) async fn handle_pending_check(
        &self,
        run: &TaskRun,
        container: &ContainerStatus,
    ) -> Result<Duration, ExecError> {
        if !enforces_deadline(&run.task) || !failing_checks::has_command(&run.task.service_spec) {
            return Ok(RECHECK_INTERVAL);
        }

        let grace = run.task.spec().stop_grace_period();
        Ok(self.handle_failing_start(run, container, grace).await?.unwrap_or_default())
    }

    /// Applies the deadline to a first start that fails the checks of its routes, and returns
    /// whether it was stopped. The agent makes those checks, and repeats the start while they fail.
    pub(super) async fn stop_if_never_ready(
        &self,
        run: &TaskRun,
        container: &ContainerStatus,
    ) -> Result<bool, ExecError> {
        let entry = self.tasks.entry(run.id());
        let is_repeated = std::mem::replace(&mut entry.observed().was_reported_started, true);
        let has_routes = !run.task.service_spec.options.routes.is_empty();
        if !is_repeated || !has_routes || AssignmentOptions::of(&run.task).first_start.is_none() {
            return Ok(false);
        }

        let grace = run.task.spec().stop_grace_period();
        Ok(self.handle_failing_start(run, container, grace).await?.is_none())
    }

    async fn examine_first_start(
        &self,
        run: &TaskRun,
        container: &ContainerStatus,
        deadline: Duration,
    ) -> Result<Decision, ExecError> {
        let task = run.id();
        let (_, inspect) = self.inspect_task(task).await?;
        let started_at = start_time(&inspect);
        let remaining = deadline.saturating_sub(age(started_at));
        if !remaining.is_zero() {
            return Ok(Decision::Wait(remaining));
        }

        // A broken application may write new files for ever, such as a session for each check.
        if enforces_deadline(&run.task) && self.has_kept_files(task).await {
            return Ok(Decision::StopAsFailed);
        }

        // The data is read through the container's process, which only a local engine shows.
        let entry = self.tasks.entry(task);
        self.record_process(&entry, container);
        let is_visible = entry.observed().process.is_some();
        let last_write =
            if is_visible { scan(data_paths(&inspect, container.pid)).await } else { None };

        let ages = Ages { start: age(started_at), last_write: last_write.map(age) };
        Ok(decide_after_deadline(deadline, ages))
    }
}

/// Corrects the engine's account of an exit. A first start keeps running while it is unhealthy, so
/// that status does not mean that it was stopped.
pub(super) fn without_health_status(run: &TaskRun, mut exit: Exit) -> Exit {
    if exit.cause == ExitCause::Unhealthy && AssignmentOptions::of(&run.task).first_start.is_some()
    {
        exit.cause = ExitCause::Ended;
        exit.detail.clear();
    }
    exit
}

fn start_time(inspect: &ContainerInspectResponse) -> SystemTime {
    let text = inspect.state.as_ref().and_then(|state| state.started_at.as_deref());
    UNIX_EPOCH + Duration::from_nanos(time::parse(text.unwrap_or_default()).0)
}

fn age(time: SystemTime) -> Duration {
    time.elapsed().unwrap_or_default()
}

/// Returns the writable volumes and host paths of a container, as its process sees them.
fn data_paths(inspect: &ContainerInspectResponse, pid: i32) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for mount in inspect.mounts.iter().flatten().filter(|mount| mount.rw == Some(true)) {
        let is_volume = mount.name.as_ref().is_some_and(|name| !name.is_empty());
        let source = mount.source.as_deref().unwrap_or_default();
        let holds_data = is_volume || (!source.is_empty() && !is_system(source));

        if holds_data && let Some(target) = &mount.destination {
            paths.push(format!("/proc/{pid}/root{target}").into());
        }
    }
    paths
}

/// Runs [`last_modified`] on a thread of its own, because a network file system can hang.
async fn scan(roots: Vec<PathBuf>) -> Option<SystemTime> {
    let search = tokio::task::spawn_blocking(move || last_modified(roots, SCAN_FILES_MAX));
    tokio::time::timeout(SCAN_TIMEOUT, search).await.ok()?.ok()?
}

/// Returns the latest modification time in some directory trees, or `None` if they cannot be read
/// completely. Symbolic links within the trees are not followed.
fn last_modified(roots: Vec<PathBuf>, files_max: usize) -> Option<SystemTime> {
    let is_readable = |root: &PathBuf| root.exists() && !root.is_symlink();
    if roots.is_empty() || !roots.iter().all(is_readable) {
        return None;
    }

    let mut pending = roots;
    let mut latest = UNIX_EPOCH;
    for _ in 0..files_max {
        let Some(path) = pending.pop() else {
            return Some(latest);
        };
        match expand(&path, &mut pending).and_then(|metadata| metadata.modified()) {
            // A file with a date in the future would extend the deadline until that date.
            Ok(modified) if modified > SystemTime::now() + QUIET_PERIOD => {}
            Ok(modified) => latest = latest.max(modified),
            // The file has just been deleted, which is a write too.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Some(SystemTime::now()),
            Err(_) => return None,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn the_last_write_decides_what_happens_after_the_deadline() {
        let decide = |last_write| {
            decide_after_deadline(10 * MINUTE, Ages { start: 11 * MINUTE, last_write })
        };

        assert_eq!(decide(Some(MINUTE)), Decision::Wait(MINUTE));
        assert_eq!(decide(Some(2 * MINUTE)), Decision::StopAsUnhealthy);
        assert_eq!(decide(Some(11 * MINUTE)), Decision::StopAsUnhealthy);
        assert_eq!(decide(Some(12 * MINUTE)), Decision::StopAsFailed);
        assert_eq!(decide(None), Decision::StopAsUnhealthy);
    }

    #[test]
    fn a_scan_finds_a_nested_write_or_admits_that_it_is_incomplete() {
        let volume = tempfile::tempdir().unwrap();
        let path = |name: &str| volume.path().join(name);
        fs::create_dir(path("base")).unwrap();
        fs::write(path("base/table"), "row").unwrap();
        for (name, minutes) in [("base/table", 9), ("base", 2), ("", 1)] {
            let file = fs::File::open(path(name)).unwrap();
            file.set_modified(UNIX_EPOCH + minutes * MINUTE).unwrap();
        }

        assert_eq!(last_modified(vec![path("")], 10), Some(UNIX_EPOCH + 9 * MINUTE));
        assert_eq!(last_modified(vec![path("")], 2), None);
        assert_eq!(last_modified(vec![path("missing")], 10), None);
    }
}
