//! Keeps a node's copies of replicated volumes with the kernel's DRBD 8.4.
//!
//! [`run`] follows the leader's orders, and reports the state of each copy. It decides nothing: the
//! rules are in `volume-replication-lifecycle`. Devices and mounts outlive the daemon, and the next
//! one adopts them.
//!
//! | Module | Purpose |
//! |---|---|
//! | `driver`, `session` | starts a follower for each replication group, and talks to the leader |
//! | `images` | fetches the images that a failover to this node would need |
//! | `follower` | the loop of one group, on a `host::Host` |
//! | `machine` | the real host, which consists of the modules below |
//! | `device` | all DRBD commands, the handlers and the permits |
//! | `backing` | the files of a copy, and their loop devices |
//! | `file_system`, `volumes` | ext4, and the engine's volumes |
//! | `damage` | notices and repairs errors in the file system |
//! | `containers` | finds and kills the containers that use a group |
//! | `layout`, `record` | the node's directories, and what it stores about a copy |
//! | `support`, `leave` | whether the node can replicate, and what remains when it leaves |
//!
//! A *group* is a DRBD device with a file system that holds replicated volumes. Its primary and
//! its standby each keep a *copy*. An *order* carries the group's spec, and a *term* numbers the
//! versions of that spec. See `design/replicated-volumes.md`.

mod backing;
mod containers;
mod damage;
mod device;
mod driver;
mod file_system;
mod files;
mod follower;
mod host;
mod images;
mod layout;
mod leave;
mod machine;
mod record;
mod session;
mod support;
#[cfg(test)]
mod testing;
mod volumes;

pub use device::is_supported_version;
pub use driver::{Config, run};
pub use layout::mount_points;
pub use leave::{StoredCopy, release_copies, stored_copies};
pub use support::obstacle;
