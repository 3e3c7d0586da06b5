//! Keeps tasks with the local volumes that hold their data.
//!
//! A *claim* ([`types::Claim`]) binds one copy of a named local volume to a node. This crate holds
//! the rules about claims, as pure functions of the cluster state:
//!
//! - [`uses`]: which claims a task needs, and whether it must wait for their nodes.
//! - [`binding`]: which nodes the task may run on. The scheduler adds [`claim_step`] to the step
//!   that assigns the task, so the task and its claims get their node atomically.
//! - [`Group`]: the claims and tasks that must share a node.
//! - [`ImageData`]: the protection of a volume that only an image declares.
//! - [`local_paths`]: the bind mounts that a task waits for, although its spec does not say so.
//! - [`path_nodes()`]: the nodes that have the host paths of a task.
//! - [`stock_engines`]: the data that a node without swarmd cannot keep.
//! - [`pinned_volume`], [`blocks_successor`], [`must_exist`]: what the orchestrator and the
//!   dispatcher need to know about a task that has a node.
//! - [`sole_writer`], [`servers`]: the data that two tasks never write to at the same time.
//! - [`ClaimKeeper`]: the pipeline stage that updates claims from what nodes report.
//! - [`next_generation`], [`obstacle`], [`GenerationKeeper`]: which copy is the current one.
//! - [`writers`]: which image has last written the data of a service.
//! - [`continuity`]: the mounts and the protection that a service keeps when its spec changes.
//! - [`default_backups`]: the data that a target backs up without being asked.
//! - [`applications`], [`co_writers`]: where the rules for databases do not apply.
//!
//! Nothing here copies or deletes data.

pub mod applications;
mod assignment;
mod binding;
pub mod co_writers;
pub mod continuity;
mod copies;
pub mod databases;
pub mod default_backups;
mod fence;
mod generations;
mod groups;
mod image;
mod image_data;
mod keeper;
mod member_copies;
mod mounts;
mod path_nodes;
mod paths;
pub mod peers;
pub mod production;
mod replicated;
pub mod servers;
pub mod sole_writer;
pub mod stock_engines;
mod unpinned;
pub mod upgrades;
pub mod writers;

#[cfg(test)]
mod tests;

pub use assignment::{claim_step, with_late_writes};
pub use binding::{Binding, RequiredNodes, VolumeConflict, binding, holders, planned_nodes};
pub use copies::{FIRST_COPY, is_limited_per_node, is_single_copy, separate_copies};
pub use fence::{
    blocks_successor, is_bound_by_data, must_exist, pinned_volume, required_image_volumes,
    stopping_writer,
};
pub use generations::{
    Data, GenerationKeeper, Obstacle, claims_with_rejoined_copies, has_rejoined_with_copy,
    is_current_copy, is_report_due, next_generation, obstacle, pinned_generation, record_updates,
    reopened_claims, start_obstacle, superseding_node,
};
pub use groups::{Group, Groups, single_namespace};
pub use image::{
    filled_image_volumes, has_image_volumes, has_lasting_files, is_awaited, is_unnamed,
    may_have_claims, may_have_image_volumes, needs_first_claim,
};
pub use image_data::{ImageData, project_backup};
pub use keeper::ClaimKeeper;
pub use mounts::{
    VolumeUse, follows_data, has_claims, has_single_copy, is_claimable, is_exclusive,
    named_volumes, needs_review, uses, uses_under,
};
pub use path_nodes::{path_nodes, selecting_paths, wanted_paths};
pub use paths::{LocalPath, is_plain_bind, local_paths, split_path};
pub use replicated::{awaits_precopy, is_recovered, recovered_mounts};
pub use unpinned::{earlier_writers, unpinned_paths};
