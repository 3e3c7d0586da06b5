//! Builds the responses of `/version`, `/info` and `/swarm`.

use cluster_state::State;
use docker_json::show;
use serde_json::{Value, json};
use types::node::NodeDescription;
use types::{Cluster, NodeId, NodeRole};

use crate::route::Version;
use crate::{Result, find};

const PROGRAM_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The facts that any node knows locally.
pub struct NodeInfo {
    /// Its id.
    pub id: NodeId,
    /// Its advertised address, as `HOST:PORT`.
    pub addr: String,
    /// Id and address of each manager.
    pub managers: Vec<(Option<NodeId>, String)>,
}

/// The engine's version, if there is an engine, with this program as one more component.
pub fn version(engine: Option<Value>, api: Version) -> Value {
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let mut shown = engine.filter(Value::is_object).unwrap_or_else(|| {
        json!({
            "Platform": {"Name": ""}, "Version": PROGRAM_VERSION, "Os": "linux", "Arch": arch,
        })
    });

    let oldest = shown["MinAPIVersion"].as_str().and_then(Version::parse);
    shown["ApiVersion"] = api.to_string().into();
    shown["MinAPIVersion"] =
        oldest.map_or(Version::MIN, |oldest| oldest.max(Version::MIN)).to_string().into();

    let mut components = shown["Components"].as_array().cloned().unwrap_or_default();
    components.push(json!({"Name": "swarmd", "Version": PROGRAM_VERSION}));
    shown["Components"] = components.into();
    shown
}

/// Returns the fallback `/info` for a node without a reachable engine.
pub fn machine(description: &NodeDescription) -> Value {
    json!({
        "Name": description.hostname,
        "OSType": "linux",
        "Architecture": description.platform.architecture,
        "NCPU": description.resources.nano_cpus / 1_000_000_000,
        "MemTotal": description.resources.memory_bytes,
        "ServerVersion": PROGRAM_VERSION,
    })
}

/// Returns the `Swarm` section of `/info` for a node that is not in a cluster.
pub fn info_without_cluster(node_state: &str, error: &str) -> Value {
    json!({
        "NodeID": "", "NodeAddr": "", "LocalNodeState": node_state, "ControlAvailable": false,
        "Error": error, "RemoteManagers": null,
    })
}

/// Returns the `Swarm` section of `/info`. `state` is `None` on a worker.
pub fn info(node_info: &NodeInfo, state: Option<&State>) -> Value {
    let host = node_info.addr.rsplit_once(':').map_or("", |(host, _)| host);
    let mut shown = info_without_cluster("active", "");
    shown["NodeID"] = node_info.id.to_string().into();
    shown["NodeAddr"] = host.trim_matches(['[', ']']).into();
    shown["RemoteManagers"] = show::each(&node_info.managers, |(id, addr)| {
        let id = id.map(|id| id.to_string()).unwrap_or_default();
        json!({"NodeID": id, "Addr": addr})
    });

    if let Some(state) = state
        && let Some(found) = state.cluster()
    {
        let managers = state.nodes().iter().filter(|node| node.role == NodeRole::Manager);
        shown["ControlAvailable"] = true.into();
        shown["Nodes"] = state.nodes().len().into();
        shown["Managers"] = managers.count().into();
        shown["Cluster"] = cluster(found);
    }
    shown
}

/// The cluster object with its join tokens.
///
/// # Errors
/// Fails if this manager has not received the cluster state yet.
pub fn swarm(state: &State) -> Result<Value> {
    let found = find::cluster(state)?;
    let tokens = &found.root_ca.join_tokens;
    let mut shown = cluster(found);
    shown["JoinTokens"] = json!({"Worker": tokens.worker, "Manager": tokens.manager});
    Ok(shown)
}

fn cluster(cluster: &Cluster) -> Value {
    let tls = control::ca::rotation::tls_info(cluster);
    let mut cluster = control::cluster::to_api(cluster);
    if cluster.default_address_pool.is_empty() {
        cluster.default_address_pool = vec![allocator::POOL_DEFAULT.to_owned()];
    }
    if cluster.subnet_size == 0 {
        cluster.subnet_size = allocator::SUBNET_SIZE_DEFAULT.into();
    }
    if cluster.vxlanudp_port == 0 {
        cluster.vxlanudp_port = overlay::VXLAN_PORT_DEFAULT.into();
    }

    let mut shown = show::cluster::cluster(&cluster);
    if shown["Spec"].get("TaskDefaults").is_none() {
        shown["Spec"]["TaskDefaults"] = json!({});
    }
    if let Some(tls) = &tls {
        shown["TLSInfo"] = show::node::tls_info(&tls.into());
    }
    shown
}
