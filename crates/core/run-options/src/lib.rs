//! The options of `docker run` that SwarmKit's spec has no field for.
//!
//! Each option is a container label below [`PREFIX`], named after its flag. Every client keeps
//! labels when it writes back what it read, they reach the node with the task, and changing one
//! replaces the tasks. [`RunOptions::read`] gives their meaning, [`Offer`] is what a node reports
//! and permits, and [`Needs`] is what the scheduler compares with that report.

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
pub use node::{EngineFacts, Needs, Offer, Permission};
pub use options::{InvalidOption, PREFIX, Pull, RunOptions, given, label};
pub use platform::Platform;
pub use security::{UNMASKED_PATHS, security_option};
