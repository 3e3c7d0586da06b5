//! Removes what the record of a copy owns. No name from a file or a request is used for that.
//!
//! Each call does what is possible now, in this order: services and restores, then the objects that
//! their tasks used, and then the claims of the volumes that nodes have deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::{Draft, Key, Record, State};
use control::volume::discarded::is_discarded;
use control_base::crud;
use control_base::stacks::services_of;
use types::access::Stack;
use types::{NodeId, Timestamp, image_volume};
use wire::swarm::v1 as pb;

use crate::Result;

/// How long a node gets to report a volume that it has just created.
const REPORT_TIME: Duration = Duration::from_secs(3);

/// How long a claim counts as its volume, which nodes list only every few seconds.
const NEW_CLAIM_TIME: Duration = Duration::from_secs(10);

/// What is left of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Remains {
    /// Tasks are stopping, or nodes are deleting volumes.
    Work,
    /// Only volumes on nodes that are down.
    Unreachable,
    Nothing,
}

/// Takes the next step of a removal that began at `since`.
pub(crate) fn step(draft: &mut Draft, stack: &Stack, since: Timestamp) -> Result<Remains> {
    let state = draft.state().clone();
    if stop_work(draft, &state, stack)? {
        return Ok(Remains::Work);
    }

    remove_objects(draft, stack);
    if state.time().since(since) < REPORT_TIME {
        return Ok(Remains::Work);
    }

    release_deleted_volumes(draft, stack)?;
    let holders = holders(draft.state(), stack);
    Ok(if holders.is_empty() {
        Remains::Nothing
    } else if holders.iter().all(|node| state.is_node_lost(*node)) {
        Remains::Unreachable
    } else {
        Remains::Work
    })
}

/// Removes the releases and the services, and cancels the operations. Returns whether anything
/// still runs on a node that is up.
fn stop_work(draft: &mut Draft, state: &State, stack: &Stack) -> Result<bool> {
    for release in state.releases_of(stack.name()) {
        crud::remove(draft, Key::Release(release.id))?;
    }
    for service in services_of(state, stack) {
        control::service::remove(draft, &service.id.to_string())?;
    }

    let mut is_running = false;
    for operation in state.operations().iter() {
        if operation.is_active() && stack.records_volume(&operation.volume) {
            is_running = true;
            // A node that is exchanging the data finishes that first.
            if let Ok(cancel) = volume_operations::cancel(state, operation) {
                crud::run(draft, cancel)?;
            }
        }
    }

    let mut tasks = stack.owned.services.iter().flat_map(|id| state.tasks().of_service(*id));
    Ok(is_running
        || services_of(state, stack).next().is_some()
        || tasks
            .any(|task| task.is_active() && task.node_id.is_some_and(|n| !state.is_node_lost(n))))
}

/// An object that an admin has given to another service is refused here, and stays.
fn remove_objects(draft: &mut Draft, stack: &Stack) {
    let state = draft.state().clone();
    for id in stack.owned.networks.iter().filter(|id| state.networks().contains(**id)) {
        let _in_use = control::network::remove(draft, &id.to_string(), "");
    }
    for id in stack.owned.secrets.iter().filter(|id| state.secrets().contains(**id)) {
        let _in_use = control::secret::remove(draft, &id.to_string());
    }
    for id in stack.owned.configs.iter().filter(|id| state.configs().contains(**id)) {
        let _in_use = control::config::remove(draft, &id.to_string());
    }

    for image in state.stored_images().iter() {
        let is_own =
            stack.owned.images.contains(&privileges::images::repository_of(&image.manifest))
                && image.builds.keys().all(|project| project == stack.name());
        if is_own {
            let request = pb::RemoveImageRequest { name: image.reference(), force: false };
            let _in_use = control::image::remove(draft, &request);
        }
    }
}

/// Removes the claims of the discarded volumes that their nodes no longer report.
pub(crate) fn release_deleted_volumes(draft: &mut Draft, stack: &Stack) -> Result<()> {
    let state = draft.state().clone();
    for claim in state.claims().iter().filter(|claim| is_discarded(&state, stack, &claim.volume)) {
        let is_reported = is_on_node(&state, claim.node, &claim.volume);
        let is_unknown = state.is_node_lost(claim.node) && state.nodes().contains(claim.node);
        let is_new = state.time().since(claim.meta.created_at) < NEW_CLAIM_TIME;
        if !is_reported && !is_unknown && !is_new {
            crud::remove(draft, Key::Claim(claim.id))?;
        }
    }
    Ok(())
}

/// Removes the record of a copy that has nothing left, with the operations on its volumes. Those
/// would keep their names taken, and a snapshot would keep production's data on a node.
pub(crate) fn forget(draft: &mut Draft, stack: &Stack) -> Result<()> {
    let state = draft.state().clone();
    let is_own = |volume: &String| is_discarded(&state, stack, volume);
    for operation in state.operations().iter().filter(|operation| !operation.is_active()) {
        let is_about_copy = match operation.as_snapshot() {
            Some(snapshot) => !snapshot.volumes.is_empty() && snapshot.volumes.keys().all(is_own),
            None => is_own(&operation.volume),
        };
        if is_about_copy {
            crud::remove(draft, Key::Operation(operation.id))?;
        }
    }
    crud::remove(draft, Key::Stack(stack.id))
}

/// Removes the finished restores into deleted volumes whose names begin with `prefix`. They would
/// keep those names taken.
pub(crate) fn forget_restores(draft: &mut Draft, prefix: &str) -> Result<()> {
    let state = draft.state().clone();
    for operation in state.operations().iter() {
        let volume = &operation.volume;
        let owner = image_volume::parse(volume).map_or(volume.as_str(), |name| name.service);
        if !owner.starts_with(prefix) || operation.is_active() || !operation.work.replaces_data() {
            continue;
        }

        let exists = state.claims_of(volume).next().is_some()
            || state.inventories().iter().any(|inventory| inventory.contains(volume));
        if !exists {
            crud::remove(draft, Key::Operation(operation.id))?;
        }
    }
    Ok(())
}

/// Returns the nodes that have, or may have, a volume that the copy has discarded.
pub(crate) fn holders(state: &State, stack: &Stack) -> BTreeSet<NodeId> {
    let claims = state.claims().iter().filter(|claim| is_discarded(state, stack, &claim.volume));
    let inventories = state.inventories().iter().filter(|inventory| {
        let mut plain = inventory.local.difference(&inventory.shared);
        plain.any(|volume| is_discarded(state, stack, volume))
    });

    let nodes = claims.map(|claim| claim.node).chain(inventories.map(|inventory| inventory.id));
    nodes.filter(|node| state.nodes().contains(*node)).collect()
}

fn is_on_node(state: &State, node: NodeId, volume: &str) -> bool {
    state.nodes().contains(node)
        && state.inventories().get(node).is_some_and(|inventory| {
            inventory.local.contains(volume) && !inventory.shared.contains(volume)
        })
}
