//! Decides what a deploy does. See `design/deploys.md`.
//!
//! [`plan`] turns a [`Request`] into a [`Plan`]: the complete specs, the objects to create and to
//! remove, the harms, and whether the deploy is a release. It does no I/O. It asks for the
//! [`Facts`] that it needs, and returns its messages as [`Notes`].
//!
//! The planner cannot tell a dry run from a deploy. The crate `deploy` answers its questions, and
//! then prints or executes the plan. `planner.rs` has the sequence of steps.

mod actions;
mod added_keys;
mod backups;
mod conflicts;
mod diff;
mod error;
mod existing;
mod facts;
mod file_owners;
mod files;
mod host_paths;
mod identity;
mod image_volumes;
mod images;
mod joining;
mod leader;
mod logins;
mod method;
mod no_cluster;
mod notes;
mod one_off;
mod order;
mod places;
mod plan;
mod planner;
mod platforms;
mod port_defaults;
mod preserve;
mod renames;
mod replication;
mod request;
mod rollout;
mod sequence;
mod sources;
pub mod spec;
mod specs;
mod take_over;
mod volumes;

pub use backups::{NewVolume, late_backup_warnings};
pub use diff::spec_changes;
pub use error::{Error, Result};
pub use facts::{
    Archive, Cluster, Facts, Machine, Search, SourceChange, StoredFile, TargetVolumes,
};
pub use files::{File, has_edited_files};
pub use host_paths::{HostPathCopy, Probes};
pub use image_volumes::UnnamedVolume;
pub use image_volumes::inspect::{AnonymousMount, Detail, require_named_volumes};
pub use image_volumes::spec::volume_at;
pub use images::{Lookup, former_images};
pub use joining::failed_adoption;
pub use leader::group_harms;
pub use no_cluster::NoCluster;
pub use notes::Notes;
pub use one_off::OneOffOptions;
pub use order::Wave;
pub use plan::{Action, Created, Harms, Method, Plan, Step};
pub use planner::{check, plan};
pub use platforms::{Fleet, Target};
pub use preserve::names_same_image;
pub use replication::requested as requested_replication;
pub use request::{OnHarm, Options, Request};
pub use sequence::joined;
pub use sources::{SOURCE_LABEL, Sources, target_of, unreadable};
pub use take_over::{OldContainer, RunningImage, TakeOver};
pub use volumes::Volumes;

#[cfg(test)]
mod tests;
