//! Allocates published ports, virtual IPs, subnets and task addresses.
//!
//! [`Allocator`] moves a task from NEW to PENDING once its service is allocated and its
//! dependencies are met. Until then, the task's status gives the reason. All allocations are
//! derived from the cluster state, so a new leader needs no other record. Host-mode ports belong to
//! the scheduler. See `design/networks.md`.

mod addresses;
mod attachments;
mod claims;
mod mesh;
mod mtu;
mod ports;
mod stage;
mod start_order;
mod static_addresses;
mod subnets;

#[cfg(test)]
mod tests;

pub use addresses::{AddressError, Holder};
pub use mtu::encapsulation;
pub use ports::{DYNAMIC_PORTS, PortError};
pub use stage::{ACTIONS_PER_PLAN_MAX, Allocator};
pub use start_order::{UnmetDependency, UnmetReason, unmet_dependency};
pub use subnets::{POOL_DEFAULT, SUBNET_SIZE_DEFAULT, SubnetError, allocate_network};
