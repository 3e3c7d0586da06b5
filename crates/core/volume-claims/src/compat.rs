//! Fallbacks for the clients of older releases.

use types::container::Mount;
use types::naming::STACK_LABEL;
use types::{ServiceSpec, image_volume};

use crate::continuity::{Author, drops_image_label, mounts_of, project_path};

impl Author<'_> {
    /// Returns the author of an update whose gRPC client does not say what it can express.
    ///
    /// Such a client prints no warning about an amended update, so its omissions take effect.
    /// The exception is a deploy by `swarmctl` 0.3.0, which loses the labels that are new in 0.4.0.
    pub fn of_earlier_client(current: &ServiceSpec, wanted: &ServiceSpec) -> Self {
        let states_copies = |spec| mounts_of(spec).iter().any(|mount| mount.copies().is_some());
        let drops_copies =
            states_copies(current) && !states_copies(wanted) && !image_volume::are_kept(wanted);

        let is_in_stack = wanted.annotations.labels.contains_key(STACK_LABEL);
        if is_in_stack && (drops_copies || drops_image_label(current, wanted)) {
            Self::LimitedClient
        } else {
            Self::FullClient
        }
    }
}

/// Returns whether two mounts stand for one path in the project. Earlier clients choose its volume
/// by the other paths that the file binds.
pub(crate) fn is_same_project_path(mount: &Mount, successor: &Mount, author: Author<'_>) -> bool {
    // If an earlier release has switched the volume, a rollback is the way to return to the data.
    let is_rollback = matches!(author, Author::Rollback { .. });
    !is_rollback && project_path(mount).is_some_and(|path| Some(path) == project_path(successor))
}
