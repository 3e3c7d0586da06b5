//! Keeps a rollback from giving an admin's mount to a program that a deployer has chosen.
//!
//! Nobody authorizes the failure action of a service, so the rule must be a part of `keep_data`.

use cluster_state::State;
use types::access::Owned;
use types::container::Mount;
use types::{ServiceSpec, image};

use super::{mounts_of, node_path};
use crate::mounts::has_driver;

/// Returns whether a restored spec may get a mount that it did not have.
pub(super) fn may_gain(state: &State, restored: &ServiceSpec, mount: &Mount) -> bool {
    // Only an admin can have written a spec with a host path, and has trusted its content.
    if mounts_of(restored).iter().any(|other| node_path(other).is_some()) {
        return true;
    }

    let is_plain = !has_driver(mount)
        && !state.inventories().iter().any(|inventory| inventory.shared.contains(&mount.source));
    state
        .stacks()
        .iter()
        .filter(|stack| controls(state, &stack.owned, restored))
        .all(|stack| is_plain && stack.owned.volumes.contains(&mount.source))
}

/// Returns whether the deployers of a stack may have written a spec, its image or its files.
fn controls(state: &State, owned: &Owned, spec: &ServiceSpec) -> bool {
    let mut services = state.services().by_name(&spec.annotations.name);
    if services.any(|service| owned.services.contains(&service.id)) {
        return true;
    }

    spec.task.container().is_some_and(|container| {
        owned.images.contains(image::repository(&container.image))
            || container.secrets.iter().any(|secret| owned.secrets.contains(&secret.secret_id))
            || container.configs.iter().any(|config| owned.configs.contains(&config.config_id))
    })
}
