//! The dispatcher's limits and timeouts. They match SwarmKit unless noted.

use std::time::Duration;

/// The heartbeat jitter is ±10%, which spreads out nodes that registered together.
pub const HEARTBEAT_JITTER_DIVISOR: u64 = 10;

/// The maximum number of registrations per node within [`REGISTRATION_WINDOW`].
///
/// SwarmKit allows 3, but a demoted leader can register four times in a second: when leadership
/// moves, when its manager stops, and for up to two certificates. A healthy node that is
/// rate-limited past its heartbeat deadline loses its tasks.
pub const REGISTRATIONS_MAX: u32 = 8;

/// The window of the registration rate limit.
pub const REGISTRATION_WINDOW: Duration = Duration::from_secs(8);

/// The minimum time between batches. SwarmKit uses 100 ms, but batches here are small deltas.
pub const BATCH_INTERVAL: Duration = Duration::from_millis(10);

/// The number of reports at which a batch is proposed immediately: about 0.5 MiB of log.
pub const BATCH_REPORTS_MAX: usize = 2_000;

/// The maximum number of batches in flight. More would only queue behind a slow disk, while waiting
/// reports can be merged.
pub const BATCHES_IN_FLIGHT_MAX: usize = 4;

/// The delay after the log refused a batch, because the disk is full or the leadership is ending.
pub const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// The minimum time between assignment messages to one node. SwarmKit waits for 100 ms of quiet;
/// here the first message after an idle period is sent immediately.
pub const ASSIGNMENTS_INTERVAL: Duration = Duration::from_millis(20);

/// Tasks changed by one incremental message. SwarmKit sends at 100; agents take any number, and
/// 1,000 tasks are about a mebibyte.
pub const ASSIGNMENTS_TASKS_MAX: usize = 1_000;

/// The longest time for which a leader with heartbeat deadlines waits for an input. The shell
/// already reports on the managers this often, so an idle leader is rarely woken for it.
pub const LISTEN_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The delay before a lost node is checked again for tasks to orphan.
pub const ORPHAN_RECHECK: Duration = Duration::from_secs(60);

/// Weight of every manager in the list sent to agents.
pub const MANAGER_WEIGHT: i64 = 10;

/// Bytes kept of a node's reason for not running tasks: one sentence.
pub const PROBLEM_BYTES_MAX: usize = 512;

/// The time that a stock agent needs to reconnect when its manager stops responding. Its heartbeat
/// times out after 5 s (`dispatcherRPCTimeout`). swarmd agents notice sooner.
pub const STOCK_AGENT_RECONNECT: Duration = Duration::from_secs(6);

/// The minimum time that a new leader waits for nodes, as in SwarmKit. After a power cut of the
/// leader, an agent needs its next heartbeat (2 s), the timeout (5 s), and perhaps a dial to
/// another dead manager (5 s). [`crate::Input::Silent`] shortens the wait.
pub const NEW_LEADER_GRACE: Duration = Duration::from_secs(15);

/// How long an agent that must be upgraded counts as alive after its last call. It pauses for up to
/// 8 s between calls, and may try several dead managers in turn, for 5 s each.
pub const OUTDATED_AGENT_GRACE: Duration = Duration::from_secs(60);

/// The number of heartbeats that prove a machine alive after a second machine tried to register as
/// its node. A single heartbeat is not enough: it may have been in transit when the machine died.
pub const HEARTBEATS_AS_PROOF: u64 = 2;

/// The maximum number of tracked machines that claim one node, such as clones of one image.
pub const CLAIMS_MAX: usize = 256;

/// How long the leader waits for workers after a restore or a forced new cluster. Workers are slow
/// to find it: most managers that they know are gone, and stock agents try only one random
/// manager about every 13 s.
pub const RECOVERY_GRACE: Duration = Duration::from_secs(120);
