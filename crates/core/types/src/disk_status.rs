//! The almost full disks that a node reports in its engine labels.
//!
//! Each value names directories and what they lack, such as `/var/lib/docker is short of inodes`.
//! It has no figures, so that the node's record changes only when a shortage begins or ends.

use crate::Node;

/// The disks that hold images, containers and volumes.
pub const ENGINE_LABEL: &str = "swarm.full-disk.engine";

/// The disk of the state directory.
pub const STATE_LABEL: &str = "swarm.full-disk.state";

/// The other disks that tasks write to, through bind mounts or volumes.
pub const MOUNTS_LABEL: &str = "swarm.full-disk.mounts";

fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    Some(node.description.as_ref()?.engine.labels.get(key)?)
}

/// Returns the shortages of the disks that every new task needs.
pub fn system_shortages(node: &Node) -> impl Iterator<Item = &str> {
    [ENGINE_LABEL, STATE_LABEL].into_iter().filter_map(|key| label(node, key))
}

/// See [`MOUNTS_LABEL`].
pub fn mount_shortages(node: &Node) -> Option<&str> {
    label(node, MOUNTS_LABEL)
}
