//! Gives services their published ports and virtual addresses, and tasks their addresses on
//! networks, and lets tasks pass on to the scheduler: when their service has what it asks for, and
//! the services it depends on have come up.
//!
//! What is in use is read from the objects that hold it: nothing is remembered that a new leader
//! does not find in the tables. What cannot be allocated is said in the status of the tasks that
//! wait for it. Nothing here knows of nodes: host-mode ports are the scheduler's business.

mod addresses;
mod attachments;
mod claims;
mod mesh;
mod ports;
mod stage;
mod startup;
mod subnets;

#[cfg(test)]
mod tests;

pub use addresses::{AddressError, Holder};
pub use ports::{DYNAMIC_PORTS, PortError};
pub use stage::{ACTIONS_PER_PLAN_MAX, Allocator};
pub use startup::{Missing, Unmet, unmet};
pub use subnets::{POOL_DEFAULT, SUBNET_SIZE_DEFAULT, SubnetError, settle};
