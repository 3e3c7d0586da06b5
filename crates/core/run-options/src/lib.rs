//! The options of `docker run` that SwarmKit's spec has no field for.
//!
//! Each option is a container label whose key is [`PREFIX`] followed by its flag. Clients preserve
//! labels in a read-modify-write, labels reach the node with the task, and changing one replaces
//! the tasks. [`RunOptions::read`] parses them, [`Offer`] is what a node allows, and the scheduler
//! compares [`RunRequirements`] with what the node reports.

mod device;
mod gpus;
mod node;
mod options;
mod platform;
mod security;

#[cfg(test)]
mod tests;

pub use device::{Device, is_cdi_name};
pub use gpus::{GPU_KIND, GpuChoice, Gpus, gpu_name};
pub use node::{EngineFacts, Offer, Permission, RunRequirements};
pub use options::{InvalidOption, PREFIX, Pull, RunOptions, given, label};
pub use platform::Platform;
pub use security::{UNMASKED_PATHS, security_option};
