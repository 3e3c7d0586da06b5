//! The web console of a manager, which a table lists as a task of its node.

/// No ID of a task has a hyphen.
const TASK_PREFIX: &str = "console-";

/// The port of its route. Nothing can listen there, so a proxy that does not know the console
/// reaches nothing else in its place.
pub const PORT: u16 = 0;

/// The ID under which the console of a node is listed.
pub fn task(node: &str) -> String {
    format!("{TASK_PREFIX}{node}")
}

/// Whether an ID is that of a console.
pub fn is_task(id: &str) -> bool {
    id.starts_with(TASK_PREFIX)
}
