//! The messages that one component writes and another recognizes.
//!
//! Decisions use the typed reasons of [`crate::reason`]. But a message may quote another one, and
//! code that masks or shortens the quote has only its text. Writers and readers take that text from
//! this module, so that they agree.
//!
//! Stored tasks keep these messages. If you reword one, its readers must still recognize the
//! released form.

use crate::TaskState;

/// The reason of a task that starts once a snapshot has been captured.
pub const WAITS_FOR_SNAPSHOT: &str = "waiting for the snapshot of its volumes";

/// Begins the error of an unhealthy task. The output of the check follows, and may hold secrets.
pub const UNHEALTHY: &str = "its health check failed";

/// Begins the error that [`non_zero_exit`] writes. The wording is Docker's.
pub const NON_ZERO_EXIT: &str = "task: non-zero exit (";

/// Begins the error of a task that exceeded its memory limit.
pub const OUT_OF_MEMORY: &str = "killed for using more memory";

/// Begins the error of a task without a memory limit that has used up its node's memory. It begins
/// with [`OUT_OF_MEMORY`], so that the readers of that message recognize it too.
pub const NODE_OUT_OF_MEMORY: &str = "killed for using more memory than its node had left";

/// Is in the error of a task that has failed after the kernel killed one of its other processes.
pub const PROCESS_KILLED: &str = "one of its processes was killed earlier";

/// Begins the error of a task of a copy that its node has stopped to protect a disk.
pub const STOPPED_FOR_DISK: &str = "stopped because its node's disk is almost full";

/// Begins the error of a task of a copy that its node does not start, to protect a disk.
pub const REFUSED_FOR_DISK: &str = "not started because its node's disk is almost full";

/// Begins the error of a task of a copy whose service was on its node when a disk became full.
pub const REFUSED_AFTER_FULL_DISK: &str = "not started because it may have filled its node's disk";

/// Begins the error of a task whose container was stopped through its engine.
pub const STOPPED: &str = "its container was told to stop";

/// Begins the error of a task that did not survive a restart of its engine.
pub const INTERRUPTED: &str = "ended by a restart of its engine or machine";

/// Begins the error of a task whose exit was not observed.
pub const LOST: &str = "it is gone and its exit code is not known";

/// Begins the error of a task whose container is missing when its node starts.
pub const VANISHED: &str = "it was removed from its node";

/// Begins the error of a task that ended with the owner of its network namespace.
pub const OWNER_ENDED: &str = "stopped with the task whose network namespace it shared";

/// Precedes the name of the service whose network namespace a task waits for.
pub const WAITS_FOR_OWNER: &str = "waits until service ";

/// Precedes the port in the refusal of a connection to a task.
pub const NOTHING_LISTENS: &str = "nothing listens on its port ";

/// A header of the answer to a connection to a task. It says that clients outside the task's
/// container could not have connected.
pub const ONLY_ON_LOOPBACK: &str = "only-on-loopback";

/// Begins the error of a failed pull.
pub const PULL_FAILED: &str = "cannot pull image";

/// Begins the error of a pull that makes no progress.
pub const PULL_STALLED: &str = "the pull of image";

/// Begins the error of a stored image that the engine did not load.
pub const LOAD_FAILED: &str = "cannot load the image";

/// Begins the reason of a task that its node has not reported on yet.
pub const WAITS_FOR_NODE: &str = "waiting for its node to accept";

/// Begins the reason of a task that is ready, but may not start yet.
pub const WAITS_FOR_RESTART: &str = "waiting for the restart delay";

/// Precedes the name of the dependency that a task waits for.
pub const WAITS_FOR_SERVICE: &str = "waits for service ";

/// Precedes the mode of a dependency that cannot meet its condition in that mode.
pub const WRONG_MODE: &str = ", but it is ";

/// Says that a dependency is a scheduled job before its first run.
pub const NOT_RUN_YET: &str = "its schedule has not run it yet";

/// Begins the reason of a task whose route has a check that does not pass yet.
pub const WAITS_FOR_CHECK: &str = "waiting for the check ";

/// Begins the reason of a task that does not listen on the port of its route yet.
pub const WAITS_FOR_PORT: &str = "waiting for port ";

/// Ends the status message of a task whose node has found every file as it was before the start.
pub const KEPT_FILES: &str = "; it has changed no existing file";

/// The status message of a drill's task that has passed a health check or the probes of its routes.
pub const STARTED_WITH_PROOF: &str = "started and checked";

/// Begins the error of a service whose change in a release was rejected.
pub const CHANGE_REJECTED: &str = "the change was rejected";

/// Follows the location of a backup repository that does not exist.
pub const NO_REPOSITORY: &str = "holds no backup of volume";

/// The status of a node that is down because it has left. Clients recognize it.
pub const HAS_LEFT: &str = "it has left the cluster";

/// Begins the status of a node that is down only because its `swarmd` is too old for the managers.
pub const NEEDS_UPGRADE: &str = "upgrade swarmd on this node";

/// Ends the refusal to remove a node that is still a manager. The wording is Docker's.
pub const MUST_BE_DEMOTED: &str = "It must be demoted to worker before removal";

const RETRY: &str = "trying again after a failure: ";
const TASK_FAILED: &str = "due to failure or early termination of task ";
const UPDATE_PAUSED: &str = "update paused ";
const UPDATE_ROLLED_BACK: &str = "update rolled back ";

/// Cuts a message where the output of a health check begins, also if it only quotes the failure.
pub fn remove_health_output(text: &mut String) {
    if let Some(start) = text.find(UNHEALTHY) {
        text.truncate(start + UNHEALTHY.len());
    }
}

/// Returns the error of a task whose program exited with `code`.
pub fn non_zero_exit(code: i32) -> String {
    format!("{NON_ZERO_EXIT}{code})")
}

/// The parts of an error that begins with [`non_zero_exit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NonZeroExit<'a> {
    /// The exit code, as it was written.
    pub code: &'a str,
    /// The text that follows, including its separator.
    pub rest: &'a str,
}

/// Parses an error that begins with [`non_zero_exit`].
pub fn parse_non_zero_exit(error: &str) -> Option<NonZeroExit<'_>> {
    let (code, rest) = error.strip_prefix(NON_ZERO_EXIT)?.split_once(')')?;
    Some(NonZeroExit { code, rest })
}

/// Returns the reason of a task whose predecessor failed with `error`.
pub fn retry_after(error: &str) -> String {
    format!("{RETRY}{error}")
}

/// Returns the error that was given to [`retry_after`].
pub fn parse_retry(reason: &str) -> Option<&str> {
    reason.strip_prefix(RETRY)
}

/// Quotes the status of a task as `SUBJECT is STATE: ERROR`.
///
/// A message must quote a task's error in this form, or restricted readers see all of the error.
pub fn quote_status(subject: &str, state: TaskState, error: &str) -> String {
    if error.is_empty() {
        format!("{subject} is {state}")
    } else {
        format!("{subject} is {state}: {error}")
    }
}

/// Returns the state from the clause that precedes the error in [`quote_status`].
pub fn parse_quoted_state(clause: &str) -> Option<TaskState> {
    let (_subject, state) = clause.rsplit_once(" is ")?;
    TaskState::from_name(state)
}

/// A task's wait for another service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DependencyWait<'a> {
    /// The name of that service.
    pub service: &'a str,
    /// Whether deploying that service does not end the wait.
    pub is_stuck: bool,
}

/// Parses a reason that begins with [`WAITS_FOR_SERVICE`].
pub fn parse_dependency_wait(reason: &str) -> Option<DependencyWait<'_>> {
    let (service, rest) = reason.strip_prefix(WAITS_FOR_SERVICE)?.split_once([' ', ','])?;

    // The reason may also quote what the dependency itself waits for.
    let first_link = rest.split(WAITS_FOR_SERVICE).next().unwrap_or_default();
    let is_stuck = first_link.contains(WRONG_MODE) || first_link.contains(NOT_RUN_YET);
    Some(DependencyWait { service, is_stuck })
}

/// Returns why a failed task stops an update. `task` has the form `ID (NAME)`, and `status` comes
/// from [`quote_status`] with the subject `it`.
pub fn due_to_task(task: &str, status: Option<&str>) -> String {
    match status {
        Some(status) => format!("{TASK_FAILED}{task}: {status}"),
        None => format!("{TASK_FAILED}{task}"),
    }
}

/// Returns the message of a paused update.
pub fn update_paused(reason: &str) -> String {
    format!("{UPDATE_PAUSED}{reason}")
}

/// The task that has paused an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailedTask<'a> {
    /// The name of the task.
    pub name: &'a str,
    /// The error of the task.
    pub error: &'a str,
}

/// Parses a message of [`update_paused`] whose reason is [`due_to_task`].
pub fn parse_paused_update(message: &str) -> Option<FailedTask<'_>> {
    let task = message.strip_prefix(UPDATE_PAUSED)?.strip_prefix(TASK_FAILED)?;
    let (_id, after_id) = task.split_once(" (")?;
    let (name, status) = after_id.split_once("): it is ")?;
    let (_state, error) = status.split_once(": ")?;
    Some(FailedTask { name, error })
}

/// Returns the message of an automatic rollback that has started.
pub fn update_rolled_back(reason: &str) -> String {
    format!("{UPDATE_ROLLED_BACK}{reason}")
}

/// Returns the message of a completed rollback, given the one that it started with.
pub fn rollback_completed(first_message: &str) -> String {
    format!("rollback completed; {first_message}")
}

/// Returns the reason of an automatic rollback from a message of [`rollback_completed`].
pub fn parse_rollback_reason(message: &str) -> Option<&str> {
    let separator = format!("; {UPDATE_ROLLED_BACK}");
    let start = message.find(separator.as_str())?;
    Some(&message[start + separator.len()..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_a_health_check_is_removed_from_a_quote() {
        let mut text = quote_status("it", TaskState::Failed, &format!("{UNHEALTHY}: hunter2"));
        remove_health_output(&mut text);
        assert_eq!(text, "it is failed: its health check failed");
    }

    #[test]
    fn a_retry_after_an_exit_round_trips() {
        let reason = retry_after(&format!("{}: no disk", non_zero_exit(3)));
        assert_eq!(reason, "trying again after a failure: task: non-zero exit (3): no disk");

        let exit = parse_non_zero_exit(parse_retry(&reason).unwrap());
        assert_eq!(exit, Some(NonZeroExit { code: "3", rest: ": no disk" }));
        assert_eq!(parse_non_zero_exit(&reason), None);
    }

    #[test]
    fn a_quoted_state_round_trips() {
        for state in [TaskState::Pending, TaskState::Failed, TaskState::Rejected] {
            let text = quote_status("web.1", state, "the disk is full");
            let (clause, error) = text.split_once(": ").unwrap();
            assert_eq!(parse_quoted_state(clause), Some(state));
            assert_eq!(parse_quoted_state(error), None);
        }
    }

    #[test]
    fn only_the_first_dependency_decides_whether_a_wait_is_stuck() {
        for stuck in [
            "waits for service init to be completed: its schedule has not run it yet",
            "waits for service init to be healthy, but it is a job: depend on init:completed",
        ] {
            let expected = DependencyWait { service: "init", is_stuck: true };
            assert_eq!(parse_dependency_wait(stuck), Some(expected));

            let chain = format!("waits for service db to be healthy: db.1 is new: {stuck}");
            let expected = DependencyWait { service: "db", is_stuck: false };
            assert_eq!(parse_dependency_wait(&chain), Some(expected));
        }
    }

    #[test]
    fn the_task_of_a_paused_update_round_trips() {
        let status = quote_status("it", TaskState::Failed, "a: b");
        let message = update_paused(&due_to_task("x1 (web.1)", Some(&status)));
        let released = "update paused due to failure or early termination of task x1 (web.1): it \
                        is failed: a: b";
        assert_eq!(message, released);

        let expected = FailedTask { name: "web.1", error: "a: b" };
        assert_eq!(parse_paused_update(&message), Some(expected));
        assert_eq!(parse_paused_update(&update_paused(&due_to_task("x1 (web.1)", None))), None);
    }

    #[test]
    fn the_reason_of_a_rollback_round_trips() {
        let message = rollback_completed(&update_rolled_back("because release 2 failed"));
        assert_eq!(message, "rollback completed; update rolled back because release 2 failed");
        assert_eq!(parse_rollback_reason(&message), Some("because release 2 failed"));
        assert_eq!(parse_rollback_reason("rollback completed"), None);
    }
}
