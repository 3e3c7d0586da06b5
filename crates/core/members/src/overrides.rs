//! The operator's permission to stop a member although another one is away.
//!
//! It is stored as a label of the task, which no client can write. It thus ends with that task, and
//! neither a later update nor a rollback inherits it.

use std::time::Duration;

use types::{Task, Timestamp};

use crate::rule::Purpose;

/// How long an override lasts if its task is not stopped.
const LIFETIME: Duration = Duration::from_secs(3600);

/// The effect of `--ignore-members` on one task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Override {
    /// The only purpose that it applies to.
    pub purpose: Purpose,
    /// When the operator gave it.
    pub given_at: Timestamp,
}

impl Override {
    /// Returns the override that a task has for a purpose, unless it has expired.
    pub fn of(task: &Task, purpose: Purpose, now: Timestamp) -> Option<Self> {
        let given_at = Timestamp(task.labels()?.get(label(purpose))?.parse().ok()?);
        (given_at.plus(LIFETIME) > now).then_some(Self { purpose, given_at })
    }

    /// Returns the task with this override.
    pub fn apply(self, task: &Task) -> Task {
        let mut task = task.clone();
        let labels = &mut task.annotations.get_or_insert_default().labels;
        labels.insert(label(self.purpose).to_owned(), self.given_at.0.to_string());
        task
    }

    /// Returns the task without an override for this purpose.
    pub fn withdraw(self, task: &Task) -> Task {
        let mut task = task.clone();
        if let Some(annotations) = &mut task.annotations {
            annotations.labels.remove(label(self.purpose));
        }
        task
    }
}

fn label(purpose: Purpose) -> &'static str {
    match purpose {
        Purpose::Update => "swarmd.ignore-members.update",
        Purpose::Drain => "swarmd.ignore-members.drain",
        Purpose::Move => "swarmd.ignore-members.move",
        Purpose::Reboot => "swarmd.ignore-members.reboot",
        Purpose::Snapshot => "swarmd.ignore-members.snapshot",
    }
}
