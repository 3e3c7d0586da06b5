//! The agent's timeouts and limits. They match SwarmKit's unless a comment gives a reason.

use std::time::Duration;

/// The timeout of a heartbeat, a status report and the first session message.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of a connection attempt, whatever the connector does.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval between refreshes of the node description.
pub(crate) const DESCRIBE_PERIOD: Duration = Duration::from_secs(20);

/// The delay before a failed `describe` or `adopt` call is retried.
pub(crate) const EXECUTOR_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How often a node reports that its executor is unavailable, so that a new leader learns of it. A
/// changed reason is reported immediately.
pub(crate) const OUTAGE_REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// How long `describe` may keep failing before the session is closed. This is longer than a restart
/// of the engine, and as long as a task's `wait` tolerates.
pub(crate) const EXECUTOR_OUTAGE_MAX: Duration = Duration::from_secs(30);

/// The timeout of `describe`.
pub(crate) const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of `adopt`. It is longer, because it runs once and no task can start before it.
pub(crate) const ADOPT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a removed node tries to remove its networks.
pub(crate) const TEAR_DOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum size of a manager's message. A complete set of assignments is one message.
pub(crate) const MESSAGE_BYTES_MAX: usize = 2 << 30;

/// The length of the event loop's queue. When it is full, flow control slows the session down.
pub(crate) const EVENT_QUEUE_MAX: usize = 64;

/// The length of the queue from the worker to the session. It holds one report at a time, and one
/// resync request for each gap in the assignments.
pub(crate) const SESSION_QUEUE_MAX: usize = 8;

/// The length of the queue of executor results. When it is full, commands wait.
pub(crate) const OUTCOME_QUEUE_MAX: usize = 1_024;

/// The maximum number of concurrent log subscriptions. Further ones wait.
pub(crate) const SUBSCRIPTIONS_MAX: usize = 64;

/// The number of log records that are queued for each subscription before the readers wait.
pub(crate) const LOG_QUEUE_MAX: usize = 256;

/// Log records in one message. A record is at most 16 KiB, so a message stays below 1 MiB.
pub(crate) const LOG_BATCH_MAX: usize = 60;

/// The maximum number of concurrent `exec` commands and forwarded requests. Further ones are
/// refused. `docker stats` uses one for each container.
pub(crate) const COMMANDS_MAX: usize = 256;

/// The number of output chunks that are queued for each command.
pub(crate) const COMMAND_QUEUE_MAX: usize = 32;

/// The delay before the followed logs of a task are reopened after an error.
pub(crate) const LOG_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The delay before a broken auxiliary stream of a session is reopened.
pub(crate) const STREAM_RETRY_DELAY: Duration = Duration::from_secs(1);
