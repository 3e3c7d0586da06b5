//! Creates, finds and removes networks.

pub mod attachment;
pub(crate) mod closed_ports;
pub mod data_path;
pub(crate) mod port_notes;

use std::sync::Arc;

use cluster_state::{Draft, Key, Record, State};
use types::naming::task_name;
use types::service::PublishMode;
use types::{Entropy, Network, NetworkSpec, NodeState, Service, Task};
use wire::swarm::v1::SurveyedNetwork;

use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// Creates a network, and allocates its subnet and VXLAN ID.
pub fn create(
    draft: &mut Draft,
    spec: NetworkSpec,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Network>> {
    validate::counts(&spec, None)?;
    validate::network(&spec)?;
    if spec.is_encrypted() {
        data_path::check_available(draft.state(), "an encrypted network")?;
    }
    if spec.ingress
        && let Some(existing) = draft.state().networks().iter().find(|other| other.spec.ingress)
    {
        let text = format!("the ingress network {} is already present", existing.name());
        return Err(ControlError::Precondition(text));
    }

    let network = allocator::allocate_network(draft.state(), spec, entropy);
    let network = network.map_err(|error| ControlError::Precondition(error.to_string()))?;
    crud::create(draft, network, State::networks)
}

/// A network by id, or else by name.
pub fn find<'a>(state: &'a State, id: &str, name: &str) -> Result<&'a Arc<Network>> {
    if !id.is_empty() {
        return crud::find(state.networks(), id);
    }
    if name.is_empty() {
        return Err(ControlError::Argument("network id or name is required".into()));
    }
    let found = state.networks().by_name(name).next();
    found.ok_or_else(|| ControlError::not_found(cluster_state::Kind::Network, name))
}

/// Removes a network that nothing uses.
pub fn remove(draft: &mut Draft, id: &str, name: &str) -> Result<()> {
    let network = find(draft.state(), id, name)?.clone();

    let uses_routing_mesh = |service: &&Arc<Service>| {
        let ports = service.spec.endpoint.iter().flat_map(|e| &e.ports);
        let mut modes = ports.map(|port| port.publish_mode);
        network.spec.ingress && modes.any(|mode| mode == PublishMode::Ingress)
    };
    let publishing = draft.state().services().iter().filter(uses_routing_mesh);
    let attached = draft.state().services_using_network(network.id);
    let users = crud::names(attached.chain(publishing));
    if !users.is_empty() {
        let text = format!(
            "network {} is in use by service {}; remove it there first",
            network.name(),
            users.join(", ")
        );
        return Err(ControlError::Precondition(text));
    }

    // Ignore the tasks of nodes that are down. Such a node stops its tasks only when it returns, so
    // they could block the removal forever.
    let is_up = |node| {
        let node = draft.state().nodes().get(node);
        node.is_some_and(|node| node.status.state != NodeState::Down)
    };
    let uses_network = |task: &&Arc<Task>| {
        let mut networks = task.networks.iter();
        task.is_active()
            && task.node_id.is_some_and(is_up)
            && networks.any(|attached| attached.network.id == network.id)
    };
    let tasks = draft.state().tasks().iter().filter(uses_network);
    // Report an attached container in preference to a task, because it will not end by itself.
    if let Some(task) = tasks.max_by_key(|task| task.is_attachment()) {
        if task.is_attachment() {
            return Err(attachment::in_use(draft.state(), &network, task));
        }
        let text = format!(
            "network {} is in use by task {}, which is ending; try again in a moment",
            network.name(),
            task_name(task)
        );
        return Err(ControlError::StillInUse(text));
    }

    crud::remove(draft, Key::Network(network.id))
}

/// Describes the overlay networks with the largest packets, for `swarmctl doctor`.
pub fn survey(state: &State) -> Vec<SurveyedNetwork> {
    const NETWORKS_MAX: usize = 100;
    let surveyed = |network: &Arc<Network>| SurveyedNetwork {
        name: network.name().to_owned(),
        mtu: network.mtu().into(),
        overhead_bytes: allocator::encapsulation(state, &network.spec).overhead_bytes().into(),
        is_dual_stack: network.dual_stack().is_some(),
    };
    let networks = state.networks().iter();
    let overlays = networks.filter(|network| network.vni().is_some() && !network.spec.ingress);
    let mut all: Vec<_> = overlays.map(surveyed).collect();
    all.sort_by_key(|network| std::cmp::Reverse(network.mtu + network.overhead_bytes));
    all.truncate(NETWORKS_MAX);
    all
}
