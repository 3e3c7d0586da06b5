//! Represents a manager's web console as a pseudo-task in the routing table.

/// Real task IDs contain no hyphen, so this cannot collide.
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
