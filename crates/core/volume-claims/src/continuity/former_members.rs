//! Lets replicas keep their own volumes after they have ceased to be members of a set.
//!
//! Without the setting, the same mount would mean one shared copy, or copies that fail over empty.

use cluster_state::State;
use types::ServiceSpec;
use types::claim::{COPIES_LABEL, Copies, EXCLUSIVE_LABEL, PIN_LABEL};
use types::members::is_member;

use crate::copies::separate_copies;
use crate::mounts::{is_claimable, named_volumes};

/// Marks a service whose mounts were amended, so that the next deploy of the same file is too.
const LABEL: &str = "swarmctl.former-members";

/// Pins each replica to its copy, for as long as a volume has several.
pub(super) fn keep_own_copies(state: &State, current: &ServiceSpec, wanted: &mut ServiceSpec) {
    let had_own_copies = is_member(current) || current.annotations.labels.contains_key(LABEL);
    if !had_own_copies || is_member(wanted) {
        return;
    }

    for mount in wanted.task.container_mut().into_iter().flat_map(|spec| &mut spec.mounts) {
        let has_copies = is_claimable(mount)
            && named_volumes(current).any(|old| old.source == mount.source)
            && separate_copies(state, &mount.source).is_some();
        if has_copies {
            let labels = &mut mount.volume.get_or_insert_default().labels;
            labels.insert(COPIES_LABEL.to_owned(), Copies::PerNode.name().to_owned());
            labels.insert(PIN_LABEL.to_owned(), true.to_string());
            // Outside a set, an exclusive volume has only one copy.
            labels.remove(EXCLUSIVE_LABEL);
            wanted.annotations.labels.insert(LABEL.to_owned(), true.to_string());
        }
    }
}
