//! Represents a manager's web console as a pseudo-task in the routing table.

/// The prefix of a console's task ID. Real task IDs contain no hyphen, so they cannot collide.
const TASK_PREFIX: &str = "console-";

/// The port in the console's route. Nothing can listen on port 0, so a proxy without console
/// support cannot forward the request to some other program by mistake.
pub const PORT: u16 = 0;

/// The ID under which the console of a node is listed.
pub fn task(node: &str) -> String {
    format!("{TASK_PREFIX}{node}")
}

/// Whether an ID is that of a console.
pub fn is_task(id: &str) -> bool {
    id.starts_with(TASK_PREFIX)
}
