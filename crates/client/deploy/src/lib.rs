//! Deploys a [`compose::Stack`] to a cluster, for both `stack deploy` and `compose up`.
//!
//! The crate `deploy-plan` decides what a deploy does. A [`Planner`] answers its questions, and a
//! [`Deploy`] executes its plan. A [`Report`] shows the progress and the outcome. See
//! `design/deploys.md`.

mod adoption;
mod apply;
pub mod builds;
mod cluster;
mod earlier_backups;
mod files;
mod host_paths;
mod image_volumes;
mod images;
mod machine;
mod noun;
mod one_off;
mod planner;
pub mod pulls;
pub mod release;
mod remove;
mod report;
mod seeds;
mod take_over;
mod volumes;

pub use apply::Deploy;
pub use deploy_plan::spec_changes;
pub use image_volumes::require_named_volumes;
pub use images::{fleet, former_images};
pub use noun::say_project;
pub use one_off::one_offs;
pub use planner::{Planner, preview, refuse_harms};
pub use remove::{remove, remove_in_order, services, stop_order};
pub use report::{Report, Subject};
pub use seeds::{Baseline, Fingerprint, SourceVersions, has_edited_files};
pub use take_over::TakeOver;
pub use volumes::learn_volumes;
