//! Simulated machines with DRBD 8.4, which follow the orders for replication groups.
//!
//! A [`Fleet`] has the machines, the links between them, and a ledger of acknowledged writes. Its
//! user delivers orders, collects reports, starts and stops tasks, injects faults, and calls
//! [`Fleet::tick`]. Each machine runs the real `volume-replication-lifecycle`.
//!
//! The `drbd` module models what the kernel does, whether or not that suits our protocol. Never
//! change it to make a check pass. `design/reliability.md` lists what it leaves out.

mod dice;
mod drbd;
mod fleet;
mod ledger;
mod machine;

use std::time::Duration;

pub use self::dice::Dice;
pub use self::fleet::Fleet;
pub use self::ledger::Violation;
pub use self::machine::Snapshot;

/// The simulated time between two calls of [`Fleet::tick`].
pub const TICK: Duration = Duration::from_millis(200);

/// A defense that can be removed, to prove that the checks notice its absence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// An `Outdated` copy is reported as current, and promoted by force.
    PromoteOutdated,
    /// A `Consistent` standby is reported as current.
    PromoteConsistent,
    /// A deposed primary is unfrozen before its containers are killed.
    UnfreezeFirst,
    /// A standby that is not current connects without a resync permit.
    ConnectStale,
    /// A primary that has lost its disk and its peer does not freeze.
    ThawWithoutData,
    /// A copy is attached with the bitmap that its disk has.
    TrustBitmap,
    /// A node does not compare its sequence number with the cluster's.
    IgnoreSequence,
    /// A primary that has rebooted keeps its copy, although the standby's is current.
    KeepRebootedPrimary,
}
