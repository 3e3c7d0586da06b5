//! Local volumes: claims, initial content, backups, moves and replication. CSI volumes are in
//! [`crate::csi`].

pub mod backup;
pub mod backup_failure;
pub mod claim;
pub mod data_history;
pub mod generation;
pub mod host_path;
pub mod image_volume;
pub mod local_snapshot;
pub mod operation;
pub mod removal;
pub mod replication;
pub mod seed;
pub mod snapshot_choice;
pub mod writer;
