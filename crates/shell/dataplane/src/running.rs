//! The processes of tasks, as the runtime reports them.

use std::collections::BTreeMap;

use types::TaskId;

/// How far the process of a task is. It never goes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Its health check has yet to pass: it may not listen.
    Starting,
    /// It takes connections, whether or not the managers know.
    Listening,
    /// It gets its stop signal.
    Stopping,
}

/// The processes of tasks that run here.
pub(crate) type Running = BTreeMap<TaskId, (i32, Stage)>;
