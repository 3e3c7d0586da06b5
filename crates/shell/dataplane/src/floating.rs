//! Floating addresses in the kernel: their configuration, and their announcement on a link.

mod interfaces;
mod packet;
mod socket;

pub use interfaces::{Interface, Interfaces, Location, Mark, Site};
pub use socket::{Heard, NeighborSocket, Received};
