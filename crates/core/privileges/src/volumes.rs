//! Decides which volumes a stack can come to own.

use std::sync::Arc;

use cluster_state::State;
use control_base::stacks::owner;
use types::operation::OperationKind;
use types::{Operation, Service, ServiceSpec};

use super::spec;

/// The volumes of a spec that a stack can own.
pub fn plain_volumes(spec: &ServiceSpec) -> impl Iterator<Item = &String> {
    let mounts = volume_claims::named_volumes(spec);
    let plain = mounts.filter(|mount| !mount.volume.as_ref().is_some_and(spec::has_driver));
    let names = plain.map(|mount| &mount.source);
    names.filter(|name| types::claim::is_volume_name(name))
}

/// Whether nothing in the cluster knows a volume of this name.
pub fn is_new_volume(state: &State, name: &str) -> bool {
    owner(state, |owned| owned.volumes.contains(name)).is_none()
        && !is_in_use(state, name)
        && !types::removal::is_spare(name)
}

/// Whether a claim, a node, an operation or a service has a volume of this name.
pub fn is_in_use(state: &State, name: &str) -> bool {
    let mounts_volume = |service: &Arc<Service>| {
        volume_claims::named_volumes(&service.spec).any(|mount| mount.source == name)
    };
    state.claims_of(name).next().is_some()
        || state.inventories().iter().any(|inventory| inventory.contains(name))
        || state.operations().iter().any(|one| one.volume == name && shows_data(one))
        || state.services().iter().any(mounts_volume)
}

/// Whether an operation shows that its volume has data. A deploy lists the backups of a volume that
/// does not exist yet, and a removed volume belongs to its record instead of its name.
fn shows_data(operation: &Operation) -> bool {
    match operation.work {
        OperationKind::List | OperationKind::Verify(_) => false,
        OperationKind::Removal(_) | OperationKind::Undelete(_) => operation.is_active(),
        _ => true,
    }
}
