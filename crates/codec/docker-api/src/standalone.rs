//! Standalone containers: what the body of `POST /containers/create` asks of a node.
//!
//! It is said to the scheduler in the words of a service. What only engines know, such as where a
//! volume is, the caller finds out and adds by [`Demand::keep_to`].

mod expressions;
mod host;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use docker_json::names;
use docker_json::read::Json;
use scheduler::affinity::Affinity;
use serde_json::{Value, json};
use store::State;
use types::network::{NODE_NETWORKS, NetworkAttachmentConfig};
use types::node::PluginDescription;
use types::task::Placement;
use types::{Labels, Node, NodeId, NodeState, ServiceSpec, Task, TaskId, Timestamp, standalone};
use wire::api;
use wire::swarm::v1 as pb;

use crate::{ApiError, Query, Result};

/// The label of a container that chooses how nodes are ranked, as that of a service does.
const STRATEGY_LABEL: &str = "swarm.strategy";

/// Containers of compose that agree in these labels succeed one another.
const COMPOSE_IDENTITY: [&str; 4] = [
    "com.docker.compose.project",
    "com.docker.compose.service",
    "com.docker.compose.container-number",
    "com.docker.compose.oneoff",
];

/// A container that is to be placed.
#[derive(Debug, Clone)]
pub struct Demand {
    /// Its name; one is made up if the client gave none.
    pub name: String,
    /// Its image.
    pub image: String,
    /// Containers that must be on its node.
    pub beside: Vec<String>,
    /// Volumes that it mounts by name.
    pub volumes: Vec<String>,
    /// Its networks that some engine must have, since the cluster has not.
    pub engine_networks: Vec<String>,
    /// Affinities to images. What nodes report is up to a minute old, so engines are asked.
    pub image_affinities: Vec<Affinity>,
    /// Paths of the machine that it mounts.
    pub paths: Vec<String>,
    labels: Labels,
    spec: ServiceSpec,
    /// All that narrows the nodes down, in words.
    asked: Vec<String>,
    body: Value,
}

impl Demand {
    /// Reads a request. What does not concern the node is left to the engine to judge.
    ///
    /// # Errors
    /// If it cannot be read, or an expression is unsound.
    pub fn read(state: &State, query: &Query, body: Value, now: Timestamp) -> Result<Self> {
        let json = Json::new(&body);
        let image: String = json.get("Image")?;
        if image.is_empty() {
            return Err(ApiError::invalid("Image: an image is required"));
        }
        let name = match query.text("name") {
            "" => names::made_up(&image, now),
            given => given.strip_prefix('/').unwrap_or(given).to_owned(),
        };
        let mut demand = Self {
            name,
            beside: Vec::new(),
            volumes: Vec::new(),
            engine_networks: Vec::new(),
            image_affinities: Vec::new(),
            paths: Vec::new(),
            labels: json.get("Labels")?,
            spec: ServiceSpec::default(),
            asked: Vec::new(),
            body: Value::Null,
            image,
        };
        demand.spec.task.runtime = standalone::runtime(&demand.image);
        let env = expressions::read(&mut demand, state, json.get("Env")?)?;
        host::read(&mut demand, &json)?;
        demand.read_networks(state, &json)?;
        demand.body = body;
        set(&mut demand.body, "Env", json!(env));
        Ok(demand)
    }

    fn read_networks(&mut self, state: &State, json: &Json<'_>) -> Result<()> {
        let is_everywhere =
            |name: &str| matches!(name, "" | "default") || NODE_NETWORKS.contains(&name);
        let endpoints = json.field("NetworkingConfig")?.field("EndpointsConfig")?;
        let mode = json.field("HostConfig")?.get("NetworkMode")?;
        for target in endpoints
            .keys()
            .cloned()
            .chain([mode])
            .collect::<BTreeSet<_>>()
        {
            if is_everywhere(&target) || target.starts_with(host::OF_CONTAINER) {
                continue;
            }
            // The node refuses one that is not attachable.
            match control::attachment::find(state, &target) {
                Ok(None) => self.engine_networks.push(target),
                _ => self.spec.task.networks.push(NetworkAttachmentConfig {
                    target,
                    ..NetworkAttachmentConfig::default()
                }),
            }
        }
        Ok(())
    }

    fn constraints(&mut self) -> &mut Vec<String> {
        let placement: &mut Placement = self.spec.task.placement.get_or_insert_default();
        &mut placement.constraints
    }

    /// Leaves only these nodes, because of `what`.
    pub fn keep_to(&mut self, state: &State, nodes: &BTreeSet<NodeId>, what: &str) {
        self.constraints().extend(only(state, nodes, ""));
        self.asked.push(match nodes.len() {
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
        self.constraints().extend(only(state, nodes, "~"));
    }

    /// The call that has it placed.
    pub fn request(&self, state: &State) -> pb::PlaceContainerRequest {
        let mut spec = api::ServiceSpec::from(&self.spec);
        let strategy = self.labels.get_key_value(STRATEGY_LABEL);
        let options = &mut spec.annotations.get_or_insert_default().labels;
        options.extend(strategy.map(|(key, value)| (key.clone(), value.clone())));
        let replaces = self.predecessor(state).map(|task| task.id.to_string());
        pb::PlaceContainerRequest {
            name: self.name.clone(),
            labels: self.labels.clone().into_iter().collect(),
            spec: Some(spec),
            replaces: replaces.unwrap_or_default(),
        }
    }

    /// The container that it replaces: compose makes the new one before it removes the old.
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

    /// What the engine of its node is sent.
    pub fn body(&self, task: TaskId) -> Value {
        let (mut body, mut labels) = (self.body.clone(), self.labels.clone());
        labels.insert(standalone::LABEL.to_owned(), task.to_string());
        set(&mut body, "Labels", json!(labels));
        body
    }

    /// The scheduler's reason for finding no node, with all that was asked of one.
    pub fn refusal(&self, reason: &str) -> ApiError {
        ApiError::unavailable(match self.asked.is_empty() {
            true => reason.to_owned(),
            false => format!("{reason}; the container needs {}", self.asked.join(", ")),
        })
    }
}

/// Constraints that hold for these nodes, and for no other that could take a container.
fn only(state: &State, nodes: &BTreeSet<NodeId>, strength: &str) -> Vec<String> {
    if let (Some(node), 1) = (nodes.first(), nodes.len()) {
        return vec![format!("node.id=={strength}{node}")];
    }
    let others = engines(state).filter(|node| !nodes.contains(&node.id));
    let shun = |node: &Arc<Node>| format!("node.id!={strength}{}", node.id);
    others.map(shun).collect()
}

/// Sets a field that the client may have written in any case.
pub fn set(object: &mut Value, key: &str, value: Value) {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|other, _| !other.eq_ignore_ascii_case(key));
        fields.insert(key.to_owned(), value);
    }
}

/// The tasks of standalone containers that have a node.
pub fn tasks(state: &State) -> impl Iterator<Item = &Arc<Task>> {
    // Only tasks with a name of their own are in this index, so services cost nothing here.
    let named = state.tasks().by_name_prefix("");
    named.filter(|task| task.is_standalone() && task.is_active())
}

/// The nodes with standalone containers. Filters cannot narrow them: only a container's engine
/// knows the labels that come from its image.
pub(crate) fn nodes(state: &State) -> BTreeSet<NodeId> {
    tasks(state).filter_map(|task| task.node_id).collect()
}

/// The nodes whose engines managers can ask for anything, also those that are down.
pub fn engines(state: &State) -> impl Iterator<Item = &Arc<Node>> {
    let plugin = standalone::plugin();
    let lists = move |plugins: &[PluginDescription]| plugins.contains(&plugin);
    let nodes = state.nodes().iter();
    nodes.filter(move |node| (node.description.as_ref()).is_some_and(|d| lists(&d.engine.plugins)))
}

/// Whether a node is there, and not known to be down.
pub fn is_up(state: &State, node: NodeId) -> bool {
    let node = state.nodes().get(node);
    node.is_some_and(|node| node.status.state != NodeState::Down)
}

/// Makes a network without a driver one of the cluster that takes containers, as classic Swarm did:
/// compose names none, and its containers must reach each other from any node.
///
/// # Errors
/// If the body cannot be read.
pub fn span_cluster(network: &mut Value) -> Result<()> {
    if Json::new(network).get::<String>("Driver")?.is_empty() {
        set(network, "Driver", types::network::OVERLAY.into());
        set(network, "Attachable", true.into());
    }
    Ok(())
}
