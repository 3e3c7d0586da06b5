//! The settings of the logs and the history that managers keep. See `design/kept-logs.md`.

use std::time::Duration;

use crate::{NodeId, Task};

/// The container label that excludes a service's output if it is `false`.
pub const LABEL: &str = "swarmd.keep-logs";

/// For how long a new cluster keeps logs.
pub const AGE_DEFAULT: Duration = Duration::from_secs(14 * 24 * 3_600);

/// How much disk space each keeper uses at most, unless a size is set.
pub const BYTES_DEFAULT: u64 = 2 << 30;

/// What is kept, and where. The default keeps nothing, as in an upgraded cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeptLogs {
    /// For how long lines are kept. Zero keeps none.
    pub age: Duration,
    /// The size limit on each keeper; 0 for the default.
    pub bytes: u64,
    /// The managers to which nodes send their logs.
    pub keepers: Vec<NodeId>,
}

impl KeptLogs {
    /// Returns the settings of a new cluster.
    pub fn initial() -> Self {
        Self { age: AGE_DEFAULT, ..Self::default() }
    }

    /// Whether anything is kept.
    pub fn is_enabled(&self) -> bool {
        !self.age.is_zero()
    }

    /// Returns the size limit on each keeper.
    pub fn bytes_max(&self) -> u64 {
        if self.bytes == 0 { BYTES_DEFAULT } else { self.bytes }
    }
}

/// Whether the output of a task is to be kept. A misspelled value of the label keeps nothing,
/// because whoever sets the label may be protecting personal data.
pub fn includes(task: &Task) -> bool {
    let label = task.spec().container().and_then(|container| container.labels.get(LABEL));
    let has_no_log = task.log_driver.as_ref().is_some_and(|driver| driver.name == "none");
    task.service_id.is_some() && !has_no_log && label.is_none_or(|value| value == "true")
}
