//! The inputs and effects of the state machine.

use std::sync::Arc;

use types::node::Platform;
use types::service::PortConfig;
use types::task::ContainerStatus;
use types::{Config, ConfigId, Secret, SecretId, Task, TaskId, TaskStatus};

/// Identifies an executor command. A worker never reuses a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attempt(pub u64);

/// An event for the state machine.
#[derive(Debug, Clone)]
pub enum Input {
    /// A session with a manager has started. Its assignments are not known yet.
    Connected,
    /// The session has ended.
    Disconnected,
    /// Assignments of the current session.
    Assignments(Assignments),
    /// The executor has finished a command.
    Done {
        /// Task.
        task: TaskId,
        /// Command.
        attempt: Attempt,
        /// The result of the command.
        outcome: CommandOutcome,
    },
    /// The tasks that the executor found on the node at startup. No task starts before this input.
    Found(Vec<TaskId>),
    /// The found tasks that were still running, which this agent monitors from now on. It precedes
    /// [`Input::Found`].
    Adopted(Vec<TaskId>),
    /// The node's properties that templates in volume names can use.
    Described {
        /// Host name.
        hostname: String,
        /// Operating system and architecture.
        platform: Platform,
    },
    /// A manager has responded to a status report.
    Reported {
        /// Report.
        report: u64,
        /// Whether the managers accepted it.
        accepted: bool,
    },
    /// The time that [`crate::Worker::wake_at`] returned has been reached.
    Tick,
}

/// An assignments message from the dispatcher.
#[derive(Debug, Clone, Default)]
pub struct Assignments {
    /// Whether this is the complete set. If so, everything that it omits is removed.
    pub complete: bool,
    /// The ID of the previous message.
    pub applies_to: String,
    /// The ID of this message.
    pub results_in: String,
    /// Changes, in any order.
    pub changes: Vec<Change>,
}

/// A change to a node's assignments.
#[derive(Debug, Clone)]
pub enum Change {
    /// A task is new or changed.
    UpdateTask(Arc<Task>),
    /// A task is no longer assigned to this node.
    RemoveTask(TaskId),
    /// A secret is new or changed.
    UpdateSecret(Arc<Secret>),
    /// A secret is no longer needed.
    RemoveSecret(SecretId),
    /// A config is new or changed.
    UpdateConfig(Arc<Config>),
    /// A config is no longer needed.
    RemoveConfig(ConfigId),
}

/// The result of an executor command.
#[derive(Debug, Clone, PartialEq)]
pub enum CommandOutcome {
    /// The task is ready to start.
    Prepared,
    /// The task is ready to start, and its container has this ID.
    Created(String),
    /// The task is running and has passed its health check, if it has one.
    Started(Started),
    /// A member of a set keeps running, but fails its health check with this output.
    Unhealthy(String),
    /// Such a member passes its health check again.
    Recovered,
    /// The node has compared the task's files with those from before its start.
    Compared {
        /// Whether every file that existed then is unchanged.
        has_kept_files: bool,
        /// The result of the command, or `None` if it was interrupted and must be issued again.
        result: Option<Box<CommandOutcome>>,
    },
    /// The task has exited.
    Ended(Ended),
    /// The node killed the task. This counts as a failure regardless of the exit code.
    Killed(types::TaskReason, Ended),
    /// The task ended because its engine or machine shut down.
    Interrupted(Ended),
    /// The task ended for an unknown reason, such as a power failure.
    Lost(Ended),
    /// The task has stopped.
    Stopped,
    /// The task's resources have been removed.
    Removed,
    /// The command failed.
    Failed(Failure),
}

/// The details of a running task.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Started {
    /// The container's status.
    pub container: ContainerStatus,
    /// The host-mode ports that were actually published.
    pub ports: Vec<PortConfig>,
    /// Whether it is the task of a drill, and has passed a health check or a probe.
    pub has_proof: bool,
}

/// The details of a task that has exited.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Ended {
    /// Whether the task succeeded.
    pub success: bool,
    /// The error message, if it failed.
    pub reason: String,
    /// The container's status, including its exit code.
    pub container: ContainerStatus,
}

/// The error of a command, with a message for users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// A transient error.
    Retry(String),
    /// A permanent error.
    Fatal(String),
    /// The task does not exist on this node.
    Missing(String),
}

/// An action that the agent must perform.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Run an executor command. Any command in flight for the same task is abandoned, and its
    /// result is ignored.
    Execute {
        /// Task.
        task: TaskId,
        /// The number to return in [`Input::Done`].
        attempt: Attempt,
        /// The command to run.
        command: Command,
    },
    /// Write to the database. A crash may lose the latest writes, but must not reorder them.
    Persist(Write),
    /// Report statuses to the manager; answered by [`Input::Reported`].
    Report {
        /// The number to return in [`Input::Reported`].
        report: u64,
        /// Tasks with their statuses.
        statuses: Vec<(TaskId, TaskStatus)>,
    },
    /// Reopen the assignments stream: a message is missing.
    Resync,
}

/// An executor operation on a task.
#[derive(Debug, Clone)]
pub enum Command {
    /// Prepare the task to start.
    Prepare(Run),
    /// Start the task.
    Start(Run),
    /// Wait for the task to exit.
    Wait,
    /// Stop the task gracefully.
    Stop,
    /// Kill the task immediately.
    Kill,
    /// Remove the task's resources.
    Remove,
}

/// A task with the secrets and configs it references, and no others.
#[derive(Debug, Clone)]
pub struct Run {
    /// Task.
    pub task: Arc<Task>,
    /// Its secrets.
    pub secrets: Vec<Arc<Secret>>,
    /// Its configs.
    pub configs: Vec<Arc<Config>>,
}

/// A database write.
#[derive(Debug, Clone)]
pub enum Write {
    /// Store a task as a manager sent it.
    Task {
        /// Task.
        task: Arc<Task>,
        /// Whether the task is assigned to this node. If not, it is being removed.
        assigned: bool,
    },
    /// Store a task's observed status.
    Status {
        /// Task.
        task: TaskId,
        /// Status.
        status: TaskStatus,
    },
    /// Delete a task's record.
    Forget(TaskId),
}

/// A task loaded from the database.
#[derive(Debug, Clone)]
pub struct StoredTask {
    /// The task as a manager last sent it.
    pub task: Arc<Task>,
    /// The last observed status, if any.
    pub status: Option<TaskStatus>,
    /// Whether the task is assigned to this node.
    pub assigned: bool,
    /// Whether the task was stored without its registry credentials. If so, it is not prepared
    /// until a manager sends it again.
    pub incomplete: bool,
}
