//! The processes of tasks, as the runtime reports them.

use std::collections::BTreeMap;

use types::TaskId;

/// The lifecycle stage of a task's process. It only advances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProcessStage {
    /// Its health check has not passed yet, so it might not be listening.
    Starting,
    /// It takes connections, whether or not the managers know.
    Listening,
    /// It is about to get its stop signal.
    Stopping,
}

/// The main process of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    pub(crate) stage: ProcessStage,
}

/// The processes of tasks that run here.
pub(crate) type Running = BTreeMap<TaskId, Process>;
