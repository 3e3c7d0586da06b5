//! The initial content of a volume. It is a tar archive that reaches the node as secrets of the
//! task, so it needs no stored form of its own.

use crate::container::Mount;
use crate::node::PluginDescription;

/// Volume label: the number of secrets that hold the archive.
pub const PARTS_LABEL: &str = "swarm.volume.seed";

/// The directory in the archive that becomes the root of the volume.
pub const ROOT: &str = "data";

/// Kind of the plugin that a node lists if it can seed volumes.
pub const PLUGIN_KIND: &str = "Feature";

/// Name of that plugin.
pub const PLUGIN_NAME: &str = "volume-seed";

/// Secrets with a target in this directory are not mounted into the container.
const TARGET_DIR: &str = "/.swarm-seed/";

/// The target of the secret that holds a part of a volume's archive. Parts count from 0.
pub fn target(volume: &str, part: usize) -> String {
    format!("{TARGET_DIR}{volume}/{part}")
}

/// Whether a secret with this target is a part of an archive.
pub fn is_target(path: &str) -> bool {
    path.starts_with(TARGET_DIR)
}

/// The number of parts of a mount's archive, if it has one.
pub fn parts(mount: &Mount) -> Option<usize> {
    mount.volume.as_ref()?.labels.get(PARTS_LABEL)?.parse().ok()
}

/// Returns the plugin that a node lists if it can seed volumes.
pub fn plugin() -> PluginDescription {
    PluginDescription {
        kind: PLUGIN_KIND.to_owned(),
        name: PLUGIN_NAME.to_owned(),
    }
}
