//! Derives a standalone container's placement requirements from `POST /containers/create`.
//!
//! The scheduler receives them as a service spec. The caller looks up facts that only engines know,
//! such as a volume's node, and adds them with [`PlacementRequest::restrict_to`].

mod expressions;
mod host;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::State;
use constraint::affinity::Affinity;
use docker_json::names;
use docker_json::read::Json;
use serde_json::{Value, json};
use types::network::{NODE_NETWORKS, NetworkAttachmentConfig};
use types::task::Placement;
use types::{
    Capability, Labels, Node, NodeId, NodeState, ServiceSpec, Task, TaskId, Timestamp, standalone,
};
use wire::api;
use wire::swarm::v1 as pb;

use crate::{ApiError, Query, Result};

/// The label that selects the placement strategy, as it does for a service.
const STRATEGY_LABEL: &str = "swarm.strategy";

/// A Compose container replaces the one that has the same values for these labels.
const COMPOSE_IDENTITY: [&str; 4] = [
    "com.docker.compose.project",
    "com.docker.compose.service",
    "com.docker.compose.container-number",
    "com.docker.compose.oneoff",
];

/// A container to create, and its placement requirements.
#[derive(Debug, Clone)]
pub struct PlacementRequest {
    /// Its name, which is generated if the client gave none.
    pub name: String,
    /// Its image.
    pub image: String,
    /// Containers that must be on its node.
    pub colocate_with: Vec<String>,
    /// Volumes that it mounts by name.
    pub volumes: Vec<String>,
    /// Its networks that are not cluster networks, and must therefore exist on its engine.
    pub engine_networks: Vec<String>,
    /// Its image affinities. They are checked against the engines, because the nodes' reports can
    /// be a minute old.
    pub image_affinities: Vec<Affinity>,
    /// The host paths that it mounts.
    pub paths: Vec<String>,
    /// The lines of [`standalone::WRITES_LABEL`].
    writes: Vec<String>,
    labels: Labels,
    spec: ServiceSpec,
    /// Descriptions of all requirements, for the error if no node fits.
    requirements: Vec<String>,
    body: Value,
}

impl PlacementRequest {
    /// Parses a request. The engine validates the fields that do not affect placement.
    ///
    /// # Errors
    /// Fails if the body or an expression is invalid.
    pub fn read(state: &State, query: &Query, body: Value, now: Timestamp) -> Result<Self> {
        let json = Json::new(&body);
        let image: String = json.get("Image")?;
        if image.is_empty() {
            return Err(ApiError::invalid("Image: an image is required"));
        }
        let name = match query.text("name") {
            "" => names::generate_name(&image, now),
            given => given.strip_prefix('/').unwrap_or(given).to_owned(),
        };

        let mut placement = Self {
            name,
            colocate_with: Vec::new(),
            volumes: Vec::new(),
            engine_networks: Vec::new(),
            image_affinities: Vec::new(),
            paths: Vec::new(),
            writes: Vec::new(),
            labels: json.get("Labels")?,
            spec: ServiceSpec::default(),
            requirements: Vec::new(),
            body: Value::Null,
            image,
        };
        placement.spec.task.runtime = standalone::runtime(&placement.image);

        let env = expressions::read(&mut placement, state, json.get("Env")?)?;
        host::read(&mut placement, &json)?;
        placement.read_networks(state, &json)?;
        placement.body = body;
        set(&mut placement.body, "Env", json!(env));
        Ok(placement)
    }

    fn read_networks(&mut self, state: &State, json: &Json<'_>) -> Result<()> {
        let is_everywhere =
            |name: &str| matches!(name, "" | "default") || NODE_NETWORKS.contains(&name);
        let endpoints = json.field("NetworkingConfig")?.field("EndpointsConfig")?;
        let mode = json.field("HostConfig")?.get("NetworkMode")?;

        for target in endpoints.keys().cloned().chain([mode]).collect::<BTreeSet<_>>() {
            if is_everywhere(&target) || target.starts_with(host::CONTAINER_MODE_PREFIX) {
                continue;
            }
            // A cluster network that is not attachable is kept here. The node rejects it later.
            match control::network::attachment::find(state, &target) {
                Ok(None) => self.engine_networks.push(target),
                _ => self
                    .spec
                    .task
                    .networks
                    .push(NetworkAttachmentConfig { target, ..NetworkAttachmentConfig::default() }),
            }
        }
        Ok(())
    }

    fn constraints(&mut self) -> &mut Vec<String> {
        let placement: &mut Placement = self.spec.task.placement.get_or_insert_default();
        &mut placement.constraints
    }

    /// Restricts placement to `nodes`. `what` names the reason in error messages.
    pub fn restrict_to(&mut self, state: &State, nodes: &BTreeSet<NodeId>, what: &str) {
        self.constraints().extend(node_constraints(state, nodes, ""));
        self.requirements.push(match nodes.len() {
            0 => format!("{what} (on no node)"),
            1..=3 => {
                let names: Vec<_> = nodes.iter().map(|id| state.node_name(*id)).collect();
                format!("{what} (on {})", names.join(", "))
            }
            count => format!("{what} (on {count} nodes)"),
        });
    }

    /// Ranks these nodes before the others.
    pub fn prefer(&mut self, state: &State, nodes: &BTreeSet<NodeId>) {
        self.constraints().extend(node_constraints(state, nodes, "~"));
    }

    /// Returns the request to send to the leader.
    pub fn request(&self, state: &State) -> pb::PlaceContainerRequest {
        let mut spec = api::ServiceSpec::from(&self.spec);
        let strategy = self.labels.get_key_value(STRATEGY_LABEL);
        let options = &mut spec.annotations.get_or_insert_default().labels;
        options.extend(strategy.map(|(key, value)| (key.clone(), value.clone())));
        if !self.writes.is_empty() {
            options.insert(standalone::WRITES_LABEL.to_owned(), self.writes.join("\n"));
        }
        let replaces = self.predecessor(state).map(|task| task.id.to_string());
        pb::PlaceContainerRequest {
            name: self.name.clone(),
            labels: self.labels.clone().into_iter().collect(),
            spec: Some(spec),
            replaces: replaces.unwrap_or_default(),
        }
    }

    /// Returns the container that this one replaces. Compose creates the new container before it
    /// removes the old one.
    pub fn predecessor<'a>(&self, state: &'a State) -> Option<&'a Arc<Task>> {
        let own = COMPOSE_IDENTITY.map(|key| self.labels.get(key));
        let is_replica = own.iter().all(Option::is_some) && own[3].is_some_and(|v| v == "False");
        let is_same = |task: &&Arc<Task>| {
            let labels = task.labels();
            labels.is_some_and(|labels| COMPOSE_IDENTITY.map(|key| labels.get(key)) == own)
        };
        let found = is_replica.then(|| tasks(state).filter(is_same));
        found?.max_by_key(|task| task.meta.created_at)
    }

    /// Returns the body to send to the chosen node's engine.
    pub fn body(&self, task: TaskId) -> Value {
        let (mut body, mut labels) = (self.body.clone(), self.labels.clone());
        labels.insert(standalone::LABEL.to_owned(), task.to_string());
        set(&mut body, "Labels", json!(labels));
        body
    }

    /// Returns the error for an unschedulable container: the scheduler's reason and the
    /// requirements.
    pub fn unschedulable(&self, reason: &str) -> ApiError {
        ApiError::unavailable(if self.requirements.is_empty() {
            reason.to_owned()
        } else {
            format!("{reason}; the container needs {}", self.requirements.join(", "))
        })
    }
}

/// Returns constraints that exclude every other node that accepts standalone containers.
fn node_constraints(state: &State, nodes: &BTreeSet<NodeId>, strength: &str) -> Vec<String> {
    if let (Some(node), 1) = (nodes.first(), nodes.len()) {
        return vec![format!("node.id=={strength}{node}")];
    }
    let others = engines(state).filter(|node| !nodes.contains(&node.id));
    let exclude = |node: &Arc<Node>| format!("node.id!={strength}{}", node.id);
    others.map(exclude).collect()
}

/// Sets a field, replacing any key that differs only in case.
pub fn set(object: &mut Value, key: &str, value: Value) {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|other, _| !other.eq_ignore_ascii_case(key));
        fields.insert(key.to_owned(), value);
    }
}

/// The tasks of standalone containers that have a node.
pub fn tasks(state: &State) -> impl Iterator<Item = &Arc<Task>> {
    // The name index holds only explicitly named tasks, so this does not scan those of services.
    let named = state.tasks().by_name_prefix("");
    named.filter(|task| task.is_standalone() && task.is_active())
}

/// Returns the nodes that have standalone containers. A request's filters cannot exclude any of
/// these nodes, because only a container's engine knows the labels that come from its image.
pub(crate) fn nodes(state: &State) -> BTreeSet<NodeId> {
    tasks(state).filter_map(|task| task.node_id).collect()
}

/// Returns the nodes that accept engine requests from managers, including those that are down.
pub fn engines(state: &State) -> impl Iterator<Item = &Arc<Node>> {
    state.nodes().iter().filter(|node| node.has(Capability::Standalone))
}

/// Returns whether a node exists and is not known to be down.
pub fn is_up(state: &State, node: NodeId) -> bool {
    let node = state.nodes().get(node);
    node.is_some_and(|node| node.status.state != NodeState::Down)
}

/// Defaults a network without a driver to an attachable overlay, as classic Swarm did. Compose
/// names no driver, and its containers must reach each other across nodes.
///
/// # Errors
/// If the body cannot be read.
pub fn default_to_overlay(network: &mut Value) -> Result<()> {
    if Json::new(network).get::<String>("Driver")?.is_empty() {
        set(network, "Driver", types::network::OVERLAY.into());
        set(network, "Attachable", true.into());
    }
    Ok(())
}
