//! Default values. They match SwarmKit's `api/defaults` unless a comment explains the difference.

use std::time::Duration;

use crate::cluster::RaftConfig;
use crate::meta::Driver;
use crate::service::{FailureAction, UpdateConfig, UpdateOrder};
use crate::task::{RestartCondition, RestartPolicy};

/// The delay before a replacement task starts.
pub const RESTART_DELAY: Duration = Duration::from_secs(5);

/// How long a replacement waits for the old task to end, counted from the start of the delay.
pub const OLD_TASK_WAIT_MAX: Duration = Duration::from_secs(60);

/// How long after the grace period the agent kills a task. The executor normally does that itself;
/// this covers an executor that hangs.
pub const STOP_SLACK: Duration = Duration::from_secs(30);

/// How long beyond the stop grace period a replacement waits for the old task, at least:
/// [`STOP_SLACK`] plus the time to kill the task and report it.
pub const STOP_WAIT_SLACK: Duration = Duration::from_secs(40);

/// How long an update monitors a new task for failure.
pub const UPDATE_MONITOR: Duration = Duration::from_secs(5);

/// Time between the stop signal and the kill.
pub const STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Old tasks kept per slot.
pub const TASK_HISTORY_RETENTION_LIMIT: i64 = 5;

/// The log driver of a new cluster; SwarmKit has none. The limits are those of Docker's `local`
/// driver. An engine that does not log to JSON files by default keeps its own driver instead.
pub fn log_rotation() -> Driver {
    let options = [("max-size", "20m"), ("max-file", "5")];
    Driver {
        name: "json-file".to_owned(),
        options: options.map(|(key, value)| (key.into(), value.into())).into(),
    }
}

/// The heartbeat interval. SwarmKit uses 5 s. Detecting a dead worker takes three periods, and its
/// tasks should run elsewhere within 8 s, which allows at most 2 s.
pub const HEARTBEAT_PERIOD: Duration = Duration::from_secs(2);

/// The minimum heartbeat interval. Below it, ordinary delays would mark nodes as down.
pub const HEARTBEAT_PERIOD_MIN: Duration = Duration::from_millis(500);

/// Missed periods after which a node is down.
pub const HEARTBEAT_GRACE_MULTIPLIER: u32 = 3;

/// How long a node is down before its tasks are orphaned.
pub const ORPHAN_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The validity period of node certificates.
pub const NODE_CERT_EXPIRY: Duration = Duration::from_secs(90 * 24 * 3600);

/// The minimum validity period of node certificates.
pub const NODE_CERT_EXPIRY_MIN: Duration = Duration::from_secs(3600);

/// How far certificates are backdated, to tolerate clock skew.
pub const CERT_BACKDATE: Duration = Duration::from_secs(3600);

/// The port on which managers listen.
pub const LISTEN_PORT: u16 = 2377;

/// Settings of the replicated log: 100 ms ticks, where SwarmKit has 1 s.
pub const RAFT: RaftConfig = RaftConfig {
    snapshot_interval: 10_000,
    keep_old_snapshots: 0,
    log_entries_for_slow_followers: 500,
    heartbeat_tick: 1,
    election_tick: 8,
};

/// The default restart policy.
pub const RESTART_POLICY: RestartPolicy = RestartPolicy {
    condition: RestartCondition::Any,
    delay: Some(RESTART_DELAY),
    max_attempts: 0,
    window: None,
};

/// The default update policy.
pub const UPDATE_CONFIG: UpdateConfig = UpdateConfig {
    parallelism: 1,
    delay: Duration::ZERO,
    failure_action: FailureAction::Pause,
    monitor: Some(UPDATE_MONITOR),
    max_failure_ratio: 0.0,
    order: UpdateOrder::StopFirst,
};

impl Default for RestartPolicy {
    fn default() -> Self {
        RESTART_POLICY
    }
}

impl Default for UpdateConfig {
    fn default() -> Self {
        UPDATE_CONFIG
    }
}
