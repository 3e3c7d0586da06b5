//! Deploys a [`compose::Stack`] to a cluster, for both `stack deploy` and `compose up`.
//!
//! [`Plan::prepare`] compares the stack with the cluster and validates the changes. [`Plan::diff`]
//! shows them, and [`Plan::apply`] applies them. A [`Report`] shows the progress and the outcome.

mod adoption;
mod apply;
pub mod builds;
mod check;
mod conflicts;
mod consent;
mod diff;
mod earlier_backups;
mod file_owners;
mod files;
mod former_images;
mod host_paths;
mod identity;
mod image_volumes;
mod joining;
mod logins;
mod noun;
mod one_off;
mod order;
mod places;
mod plan;
pub mod platforms;
mod port_defaults;
mod preserve;
pub mod pulls;
pub mod release;
mod remove;
mod replace;
mod replication;
mod report;
mod rollout;
mod seeds;
mod sequence;
mod take_over;
mod volumes;

pub use consent::OnHarm;
pub use diff::spec_changes;
pub use former_images::former_images;
pub use image_volumes::inspect::require_named_volumes;
pub use noun::say_project;
pub use one_off::{OneOffOptions, one_offs};
pub use plan::{Options, Plan};
pub use preserve::names_same_image;
pub use remove::{remove, remove_in_order, services, stop_order};
pub use report::{Report, Subject};
pub use seeds::{Baseline, Fingerprint, SourceVersions, has_edited_files};
pub use take_over::TakeOver;
pub use volumes::learn_volumes;
