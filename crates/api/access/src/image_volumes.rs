//! Decides which stack owns the volumes that only a service's image declares.
//!
//! No spec names them, so they belong to the stack of the service that keeps them. When that
//! service changes or is removed, the stack's record gets one entry for all of them.

use cluster_state::State;
use types::access::Stack;
use types::copies::image_volumes_entry;
use types::{Service, image_volume};

use super::{Result, forbid};

/// Whether a volume is an image volume that a stack owns.
pub(super) fn is_owned(state: &State, stack: &Stack, volume: &str) -> bool {
    image_volume::parse(volume).is_some_and(|name| owns_all(state, stack, name.service))
}

fn owns_all(state: &State, stack: &Stack, service: &str) -> bool {
    let is_recorded = stack.owned.volumes.contains(&image_volumes_entry(service));
    match state.services().by_name(service).next() {
        Some(live) if !stack.owned.services.contains(&live.id) => false,
        Some(live) => is_recorded || image_volume::are_kept(&live.spec),
        None => is_recorded,
    }
}

/// Refuses a deployer's service that would mount the image volumes of somebody else's earlier
/// service with its name.
pub(super) fn check_deployer(before: &State, stack: &Stack, new: &Service) -> Result<()> {
    let service = &new.spec.annotations.name;
    if !image_volume::are_kept(&new.spec) || owns_all(before, stack, service) {
        return Ok(());
    }
    let claimed = before.claims().iter().map(|claim| &claim.volume);
    let reported = before.inventories().iter().flat_map(|row| &row.local);
    let is_of_service = |name: &&String| {
        image_volume::parse(name).is_some_and(|name| name.service == service.as_str())
    };
    match claimed.chain(reported).find(is_of_service) {
        Some(volume) => forbid(format!(
            "service {service:?} would mount volume {volume:?}, which does not belong to any of \
             your stacks\nhint: ask an admin to deploy the service once, or to remove the volume"
        )),
        None => Ok(()),
    }
}
