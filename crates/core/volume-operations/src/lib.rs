//! Schedules backups, and drives volume backups, restores and moves through their phases.
//!
//! An [`Operation`](types::Operation) is work that one node does with restic, or two with rsync.
//! This crate holds the rules about operations, as pure functions of the cluster state:
//!
//! - [`BackupSettings`]: the backup labels of a mount.
//! - [`DefaultBackups`]: the backups that no file has asked for.
//! - [`empty_backups`]: backups that stop counting when their volumes get data.
//! - [`start`], [`start_move`] and [`cancel`]: requests from operators.
//! - [`report`]: progress reports from nodes, including the commit of a restore.
//! - [`BackupController`]: the pipeline stage that starts scheduled backups and checks, stops the
//!   tasks of a volume that is restored, fails what cannot finish, and deletes old records.
//! - [`captured_together`]: which backups share one pause.
//! - [`snapshots`]: the local snapshots that a release takes before an upgrade.
//! - [`removal`]: removed volumes, which are kept for a while and can come back.
//! - [`health`]: which backups have failed, are overdue or are damaged.
//! - [`known_history`] and [`setbacks`]: the order of backups, and data that has gone backwards.
//! - [`Copies`] and [`Recovery`]: what a node holds, and how that is recovered after its loss.
//!
//! A *target* is a location that stores backups. A *subject* is what gets backed up: one copy of a
//! volume, or the cluster state. A restore or move *holds* a volume so that no task is placed with
//! it, stops the volume's tasks, and then lets the node *swap* the new data in.

mod architectures;
mod checks;
mod controller;
mod copies;
mod data_history;
mod defaults;
mod due;
pub mod empty_backups;
mod floor;
mod generations;
mod health;
mod history;
pub mod host_paths;
mod left_out;
mod member_sets;
mod moment;
mod moves;
mod progress;
mod recovery;
pub mod removal;
mod replicated;
mod request;
mod restore_group;
mod restored_images;
mod schedule;
pub mod setbacks;
mod settings;
pub mod snapshots;
mod state_backups;
#[cfg(test)]
mod tests;

pub use architectures::architecture_warning;
pub use controller::BackupController;
pub use copies::{Copies, HeldCopy, LastBackup, rejoined_holder};
pub use data_history::{KnownHistory, known_history, recorded_number};
pub use defaults::DefaultBackups;
pub use floor::SettingsChange;
pub use health::{BACKWARDS, BackupProblem, BackupStatus, UNPROVEN, health};
pub use history::has_predecessor;
pub use member_sets::check_member_pin;
pub use moment::captured_together;
pub use moves::{MoveRequest, start_move};
pub use progress::{cancel, cancel_because, report};
pub use recovery::{GROUP_VOLUMES_MAX, GroupState, Obstacle, Recovery, RecoveryGroup, Source};
pub use request::{OperationRequest, RequestKind, RestoreRequest, start};
pub use restore_group::{is_silent, separated_by};
pub use schedule::{calendar, next_due, users_of};
pub use settings::BackupSettings;
pub use types::Refusal;
