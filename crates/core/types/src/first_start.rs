//! The first start of another image on a service's own data, during which the image may convert
//! that data. See `design/releases.md`.

use std::time::Duration;

use crate::{ServiceSpec, Task};

/// How long a first start may fail its checks, unless the service says otherwise.
pub const DEADLINE_DEFAULT: Duration = Duration::from_secs(10 * 60);

/// The service label that tells a node the deadline of a first start, in milliseconds. It exists
/// only in assignments, and older nodes ignore it.
const ASSIGNMENT_LABEL: &str = "swarmd.first-start";

/// Returns how long a first start of this spec may fail its checks. Zero turns the protection off.
pub fn deadline(spec: &ServiceSpec) -> Duration {
    spec.options.first_start_deadline.unwrap_or(DEADLINE_DEFAULT)
}

/// Marks the spec of an assignment as that of a first start.
pub fn mark(spec: &mut ServiceSpec, deadline: Duration) {
    spec.annotations.labels.insert(ASSIGNMENT_LABEL.to_owned(), deadline.as_millis().to_string());
}

/// Returns the deadline that a node was given for a task, or `None` for an ordinary start.
pub fn assigned_deadline(task: &Task) -> Option<Duration> {
    let millis = task.service_annotations().labels.get(ASSIGNMENT_LABEL)?;
    millis.parse().ok().map(Duration::from_millis)
}
