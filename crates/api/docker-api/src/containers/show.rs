//! Renders tasks as containers, and adds cluster information to an engine's responses.

use cluster_state::{Record, State};
use docker_json::time::duration;
use overlay::engine_network_name;
use serde_json::{Value, json};
use types::naming::{container_labels, task_name};
use types::network::ipv4_without_prefix;
use types::{Labels, Node, NodeId, NodeState, Task, TaskState, Timestamp, standalone};

use super::{id, node};

/// The host name of the container's node. Only the cluster view shows this label.
pub(crate) const LABEL_NODE_NAME: &str = "com.docker.swarm.node.name";

/// Returns the container state in Docker's terms. It is `dead` if unknown: while the node is down,
/// and for a standalone container, whose state only its engine knows.
pub(super) fn container_state(state: &State, task: &Task) -> &'static str {
    match task.status.state {
        TaskState::Orphaned => "dead",
        ended if ended.is_terminal() => "exited",
        _ if !is_up(state, task) || task.is_standalone() => "dead",
        TaskState::Starting | TaskState::Running => "running",
        _ => "created",
    }
}

pub(super) fn is_up(state: &State, task: &Task) -> bool {
    node(state, task).is_some_and(|node| node.status.state != NodeState::Down)
}

pub(crate) fn exit_code(task: &Task) -> i32 {
    task.status.container.as_ref().map_or(0, |c| c.exit_code)
}

pub(crate) fn image(task: &Task) -> &str {
    let own = task.spec().container().map(|spec| spec.image.as_str());
    own.or_else(|| standalone::image(&task.spec().runtime)).unwrap_or_default()
}

/// Returns the container's labels, plus one with the name of its node.
pub(crate) fn labels(state: &State, task: &Task) -> Labels {
    let mut labels = if task.is_standalone() {
        task.labels().cloned().unwrap_or_default()
    } else {
        container_labels(task, task.node_id)
    };
    labels.extend(node(state, task).map(|n| (LABEL_NODE_NAME.into(), n.name().into())));
    labels
}

/// Returns the spec's command and arguments. The image's defaults are not in the cluster state.
fn command(task: &Task) -> impl Iterator<Item = &str> {
    let spec = task.spec().container().into_iter();
    spec.flat_map(|spec| spec.command.iter().chain(&spec.args)).map(String::as_str)
}

fn quoted(word: &str) -> String {
    let quote = if word.contains(' ') { "'" } else { "" };
    format!("{quote}{word}{quote}")
}

fn networks(task: &Task) -> Value {
    let endpoints = task.networks.iter().map(|attached| {
        let address = attached.addresses.first().and_then(|a| ipv4_without_prefix(a));
        let shown = json!({
            "NetworkID": attached.network.id.to_string(),
            "IPAddress": address.map(|a| a.to_string()).unwrap_or_default(),
        });
        (attached.network.name(), shown)
    });
    endpoints.collect()
}

/// A row of `docker ps`.
pub(super) fn row(state: &State, task: &Task, now: Timestamp) -> Value {
    let since = duration(now.since(task.status.timestamp));
    let phase = container_state(state, task);
    let status = match phase {
        "running" => format!("Up {since}"),
        "exited" => format!("Exited ({}) {since} ago", exit_code(task)),
        "dead" if is_up(state, task) => "Node does not answer".to_owned(),
        "dead" => "Node down".to_owned(),
        _ => "Created".to_owned(),
    };

    let ip = node(state, task).and_then(|node| node.status.ip());
    let published = if phase == "running" { &task.status.ports[..] } else { &[] };
    let ports = published.iter().map(|port| {
        json!({
            "IP": ip, "PrivatePort": port.target_port, "PublicPort": port.published_port,
            "Type": port.protocol.name(),
        })
    });

    json!({
        "Id": id(task),
        "Names": [format!("/{}", task_name(task))],
        "Image": image(task),
        "ImageID": "",
        "Command": command(task).map(quoted).collect::<Vec<_>>().join(" "),
        "Created": task.meta.created_at.secs(),
        "Ports": ports.collect::<Value>(),
        "Labels": labels(state, task),
        "State": phase,
        "Status": status,
        "HostConfig": {"NetworkMode": "default"},
        "NetworkSettings": {"Networks": networks(task)},
        "Mounts": [],
    })
}

/// Returns the fallback inspect response for an unreachable engine, with `why` as the node's error.
pub fn inspection(state: &State, task: &Task, why: &str) -> Value {
    let spec = task.spec().container().cloned().unwrap_or_default();
    let phase = container_state(state, task);
    let time_if = |holds: bool| {
        if holds { task.status.timestamp.to_string() } else { "0001-01-01T00:00:00Z".to_owned() }
    };

    let mut shown = json!({
        "Id": id(task),
        "Created": task.meta.created_at.to_string(),
        "Path": command(task).next().unwrap_or_default(),
        "Args": command(task).skip(1).collect::<Value>(),
        "State": {
            "Status": phase, "Running": phase == "running", "Paused": false, "Restarting": false,
            "Dead": phase == "dead", "Pid": task.status.container.as_ref().map(|c| c.pid),
            "ExitCode": exit_code(task), "Error": task.status.err,
            "StartedAt": time_if(phase == "running"), "FinishedAt": time_if(phase == "exited"),
        },
        "Name": format!("/{}", task_name(task)),
        "HostConfig": {},
        "Mounts": [],
        "Config": {
            "Image": image(task), "Env": spec.env, "User": spec.user, "WorkingDir": spec.dir,
            "Tty": spec.tty, "OpenStdin": spec.open_stdin, "Labels": labels(state, task),
        },
        "NetworkSettings": {"Networks": networks(task)},
    });

    add_to_inspection(state, task, &mut shown);
    shown["Node"]["Error"] = why.into();
    shown
}

/// Adds the node, as classic Swarm did, and gives networks the names that the cluster has for them.
pub fn add_to_inspection(state: &State, task: &Task, shown: &mut Value) {
    rename_networks(task, shown);
    if task.is_standalone()
        && let Some(node) = node(state, task)
        && let Some(Value::Object(ports)) = shown.pointer_mut("/NetworkSettings/Ports")
    {
        ports.values_mut().for_each(|bound| set_host_ip(node, bound, "HostIp"));
    }

    if let (Some(node), Some(shown)) = (node(state, task), shown.as_object_mut()) {
        let resources = node.description.as_ref().map(|description| &description.resources);
        let node = json!({
            "ID": node.id.to_string(),
            "Name": node.name(),
            "IP": node.status.ip(),
            "Addr": node.status.addr,
            "Cpus": resources.map(|resources| resources.nano_cpus / NANOS),
            "Memory": resources.map(|resources| resources.memory_bytes),
            "Labels": node.spec.annotations.labels,
        });
        shown.insert("Node".into(), node);
    }
}

/// Replaces `0.0.0.0` in port bindings with the node's address, so that clients can connect.
fn set_host_ip(node: &Node, ports: &mut Value, key: &str) {
    let ports = ports.as_array_mut().into_iter().flatten();
    for (port, ip) in
        ports.filter(|port| port[key] == "0.0.0.0").zip(node.status.ip().iter().cycle())
    {
        port[key] = ip.to_string().into();
    }
}

/// Names the node in an event of its engine.
pub fn add_to_event(node: &str, event: &mut Value) {
    if let Some(Value::Object(attributes)) = event.pointer_mut("/Actor/Attributes") {
        attributes.insert(LABEL_NODE_NAME.into(), node.into());
    }
}

/// Adds the node and the cluster's network names to a row from an engine.
pub(super) fn add_to_row(state: &State, local_node: &Node, row: &mut Value) {
    if row["Labels"][standalone::LABEL].is_string() {
        set_host_ip(local_node, &mut row["Ports"], "IP");
    }
    let task = row["Labels"][types::naming::LABEL_TASK_ID].as_str();
    if let Some(task) = task.and_then(|id| state.tasks().get(id.parse().ok()?)) {
        rename_networks(task, row);
    }
    if let Some(labels) = row.get_mut("Labels").and_then(Value::as_object_mut) {
        labels.insert(LABEL_NODE_NAME.into(), local_node.name().into());
    }
}

fn rename_networks(task: &Task, shown: &mut Value) {
    let Some(Value::Object(networks)) = shown.pointer_mut("/NetworkSettings/Networks") else {
        return;
    };
    let has_hostname = (task.spec().container()).is_some_and(|spec| !spec.hostname.is_empty())
        || types::members::is_member(&task.service_spec);
    for network in task.networks.iter().map(|attached| &attached.network) {
        let name = engine_network_name(network, &task.service_annotations().name, has_hostname);
        if let Some(Value::Object(mut endpoint)) = networks.remove(&name) {
            endpoint.insert("NetworkID".into(), network.id.to_string().into());
            networks.insert(network.name().into(), endpoint.into());
        }
    }
}

const NANOS: i64 = 1_000_000_000;

/// Adds the totals of all nodes to `/info`. Lists the nodes in `DriverStatus`, which the Docker CLI
/// prints verbatim.
pub fn add_to_info(state: &State, local_node: Option<NodeId>, info: &mut Value) {
    let mut add = |key: &str, more: i64| {
        info[key] = (info[key].as_i64().unwrap_or(0).saturating_add(more)).into();
    };
    let (standalone, others): (Vec<_>, Vec<_>) = state
        .tasks()
        .iter()
        .filter(|task| task.node_id != local_node && !id(task).is_empty())
        .partition(|task| task.is_standalone());
    add("Containers", standalone.len().try_into().unwrap_or(i64::MAX));

    let mut total = 0;
    let mut running = 0;
    for task in others {
        total += 1;
        running += i64::from(container_state(state, task) == "running");
    }
    add("Containers", total);
    add("ContainersRunning", running);
    add("ContainersStopped", total - running);

    let mut nodes: Vec<_> = state.nodes().iter().collect();
    nodes.sort_by_key(|node| node.name());
    let live_nodes = nodes.iter().filter(|node| node.status.state != NodeState::Down);
    let (cpus, memory) =
        sum(live_nodes.filter_map(|node| Some(&node.description.as_ref()?.resources)));
    info["NCPU"] = (cpus / NANOS).into();
    info["MemTotal"] = memory.into();

    let strategy = state.cluster().map(|cluster| cluster.spec.options.strategy);
    let mut lines = info["DriverStatus"].as_array().cloned().unwrap_or_default();
    lines.push(json!(["Strategy", strategy.unwrap_or_default().to_string()]));
    lines.extend(nodes.iter().map(|node| node_line(state, node)));
    info["DriverStatus"] = lines.into();
}

fn node_line(state: &State, node: &Node) -> Value {
    let tasks = || state.tasks().on_node(node.id).filter(|t| t.is_active() && !t.is_attachment());
    let (cpus, memory) = sum(tasks().filter_map(|task| task.spec().reservations()));
    let (has_cpus, has_memory) = sum(node.description.iter().map(|d| &d.resources));
    let line = format!(
        "{}, {}, {}, tasks {}, reserved {} of {} CPUs and {} of {} MiB",
        node.status.addr,
        node.status.state.name(),
        node.spec.availability.name(),
        tasks().count(),
        cpus as f64 / NANOS as f64,
        has_cpus / NANOS,
        memory >> 20,
        has_memory >> 20
    );
    json!([format!("Node {}", node.name()), line])
}

/// Sums CPUs and memory. The sum saturates, because nodes report these values themselves.
fn sum<'a>(all: impl Iterator<Item = &'a types::Resources>) -> (i64, i64) {
    all.fold((0, 0), |(cpus, memory), one| {
        (one.nano_cpus.saturating_add(cpus), one.memory_bytes.saturating_add(memory))
    })
}
