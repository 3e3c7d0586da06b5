//! Ends the claim of a volume that a user has deleted by name through the Engine API.
//!
//! A claim keeps a service from starting without its data. A user who has removed the service and
//! deleted the volume wants a new service of that name to start empty. A prune is never reported
//! here, because it does not show that the user meant this volume.

use std::collections::BTreeSet;

use cluster_state::{Draft, State};
use types::{Claim, Entropy, NodeId, NodeRole};
use wire::swarm::v1 as pb;

use super::{Result, Users, forget_volume};
use crate::crud;
use crate::error::ControlError;

/// Records a deletion that the node `caller` reports.
pub fn report(
    draft: &mut Draft,
    caller: NodeId,
    request: &pb::ReportVolumeDeletionRequest,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let state = draft.state().clone();
    let name = request.name.as_str();
    let node = crud::find(state.nodes(), &request.node_id)?.id;
    let is_manager = state.nodes().get(caller).is_some_and(|node| node.role == NodeRole::Manager);
    if node != caller && !is_manager {
        return Err(ControlError::Forbidden("a worker reports only its own volumes".to_owned()));
    }

    let ended: Vec<_> = state
        .claims_of(name)
        .filter(|claim| is_current_copy(&state, claim, node))
        .filter(|claim| !has_current_copy_elsewhere(&state, claim, node))
        .collect();
    if ended.is_empty() || is_needed(&state, name) || is_host_path(&state, name, node) {
        return Ok(());
    }

    // Without a claim, a new service would start on an outdated copy. The claim then stays, and
    // stands for an empty volume on this node.
    let keeps_claims = has_unclaimed_copy_elsewhere(&state, name, node);
    let nodes: BTreeSet<_> = ended.iter().map(|claim| claim.node).chain([node]).collect();
    for action in forget_volume(&state, name, &nodes) {
        if !(keeps_claims && matches!(action, cluster_state::Action::Remove(_))) {
            crud::run(draft, action)?;
        }
    }
    if keeps_claims {
        for claim in ended {
            let empty = pb::PinVolumeRequest {
                name: name.to_owned(),
                node_id: node.to_string(),
                slot: claim.slot,
                allow_empty: true,
                ..pb::PinVolumeRequest::default()
            };
            super::pin(draft, &empty, entropy)?;
        }
    }
    Ok(())
}

/// Whether a service mounts a volume or is about to, or the cluster is working on it.
fn is_needed(state: &State, name: &str) -> bool {
    let releases = state.releases().iter().filter(|release| release.is_active());
    let mut specs = releases.flat_map(|release| release.specs());

    specs.any(|spec| volume_claims::named_volumes(spec).any(|mount| mount.source == name))
        || state.operation_holding(name).is_some()
        || state.replication_group_of(name).is_some()
        || !Users::of(state, name).services.is_empty()
}

/// The files of a host path remain when the engine deletes its volume.
fn is_host_path(state: &State, name: &str, node: NodeId) -> bool {
    types::host_path::is_derived_name(name)
        || state.inventories().get(node).is_some_and(|inventory| inventory.shared.contains(name))
}

/// Whether `node` had the data of a claim. A machine that was removed from the cluster returns as
/// another node, and is recognized by the generation of its copy.
fn is_current_copy(state: &State, claim: &Claim, node: NodeId) -> bool {
    if state.nodes().contains(claim.node) {
        return claim.node == node;
    }
    volume_claims::is_current_copy(state, claim, node) == Some(true)
}

/// Two copies are current while an operator must choose between them.
fn has_current_copy_elsewhere(state: &State, claim: &Claim, node: NodeId) -> bool {
    state.inventories().iter().any(|inventory| {
        inventory.id != node
            && inventory.contains(&claim.volume)
            && volume_claims::is_current_copy(state, claim, inventory.id) == Some(true)
    })
}

fn has_unclaimed_copy_elsewhere(state: &State, name: &str, node: NodeId) -> bool {
    state.inventories().iter().any(|inventory| {
        inventory.id != node
            && inventory.contains(name)
            && state.claims_of(name).all(|claim| claim.node != inventory.id)
    })
}

#[cfg(test)]
mod tests {
    use cluster_state::Object;
    use types::container::{Mount, MountKind};
    use types::entropy::SeededEntropy;
    use types::generation::CopyRecord;
    use types::{
        ClaimId, Cluster, ClusterId, ClusterSpec, Node, NodeSpec, Service, ServiceId, ServiceSpec,
        Timestamp,
    };
    use volume_claims::FIRST_COPY;

    use super::*;

    const HOME: NodeId = NodeId::MIN;
    const OTHER: NodeId = NodeId::MAX;

    /// Returns a cluster in which `db` is claimed on `HOME`, and exists on `holders`.
    fn cluster(nodes: &[NodeId], holders: &[NodeId]) -> Draft {
        let mut cluster = Cluster::new(ClusterId::MIN, ClusterSpec::default());
        cluster.feature_level = types::level::NEWEST;
        let mut claim = Claim { created: true, ..Claim::new(ClaimId::MIN, "db", FIRST_COPY, HOME) };
        claim.generation.number = 1;
        let mut objects: Vec<Object> = vec![cluster.into(), claim.into()];
        objects.extend(nodes.iter().map(|id| Node::new(*id, NodeSpec::default()).into()));

        let now = Timestamp::from_secs(1);
        let mut draft = Draft::new(&test_state::state_with(now, objects), now);
        for node in holders {
            let local = vec!["db".to_owned()];
            let inventory = pb::ReportVolumesRequest { local, ..Default::default() };
            crate::volume::report(&mut draft, *node, inventory).unwrap();
        }
        draft
    }

    fn edit_inventory(draft: &mut Draft, node: NodeId, edit: impl FnOnce(&mut types::Inventory)) {
        let mut inventory = types::Inventory::clone(draft.state().inventories().get(node).unwrap());
        edit(&mut inventory);
        crud::run(draft, cluster_state::Action::Update(inventory.into())).unwrap();
    }

    /// Reports a deletion, and returns the claim that remains.
    fn delete(mut draft: Draft, caller: NodeId, node: NodeId) -> Result<Option<Claim>> {
        let request =
            pb::ReportVolumeDeletionRequest { name: "db".to_owned(), node_id: node.to_string() };
        report(&mut draft, caller, &request, &mut SeededEntropy::new(1))?;
        Ok(draft.state().claim("db", FIRST_COPY).map(|claim| Claim::clone(claim)))
    }

    #[test]
    fn only_the_deletion_of_the_current_copy_ends_the_claim() {
        let both = [HOME, OTHER];
        assert_eq!(delete(cluster(&both, &[HOME]), HOME, HOME).unwrap(), None);
        assert!(delete(cluster(&both, &both), OTHER, OTHER).unwrap().unwrap().created);
        assert!(delete(cluster(&both, &[HOME]), OTHER, HOME).is_err());
    }

    #[test]
    fn an_outdated_copy_does_not_take_the_place_of_the_deleted_one() {
        let both = [HOME, OTHER];
        let claim = delete(cluster(&both, &both), HOME, HOME).unwrap().unwrap();
        assert_eq!((claim.node, claim.created), (HOME, false));
    }

    #[test]
    fn a_machine_that_has_joined_again_ends_the_claim_of_its_former_node() {
        let with_other_data = cluster(&[OTHER], &[OTHER]);
        assert!(delete(with_other_data, OTHER, OTHER).unwrap().is_some());

        let mut rejoined = cluster(&[OTHER], &[OTHER]);
        let origin = rejoined.state().claim("db", FIRST_COPY).unwrap().origin();
        let record =
            CopyRecord { generation: 1, holder: HOME, is_current: true, origin, resumed_in: 0 };
        edit_inventory(&mut rejoined, OTHER, |inventory| {
            inventory.generations.records.insert(("db".to_owned(), FIRST_COPY), record);
        });
        assert_eq!(delete(rejoined, OTHER, OTHER).unwrap(), None);
    }

    #[test]
    fn a_host_path_keeps_its_claim_because_its_files_remain() {
        let mut draft = cluster(&[HOME], &[HOME]);
        edit_inventory(&mut draft, HOME, |inventory| inventory.shared = inventory.local.clone());
        assert!(delete(draft, HOME, HOME).unwrap().is_some());
    }

    #[test]
    fn a_service_without_tasks_keeps_its_claim() {
        let mut draft = cluster(&[HOME], &[]);
        let mut spec = ServiceSpec::default();
        spec.task.container_mut().unwrap().mounts.push(Mount {
            kind: MountKind::Volume,
            source: "db".to_owned(),
            target: "/data".to_owned(),
            ..Mount::default()
        });
        crud::create(&mut draft, Service::new(ServiceId::MIN, spec), State::services).unwrap();

        assert!(delete(draft, HOME, HOME).unwrap().unwrap().created);
    }
}
