//! Collects the version and settings of the node's container engine.

use std::path::Path;

use executor::{EngineProxy, Executor, HttpBody};
use http_body_util::BodyExt;
use serde_json::Value;
use tokio::time::timeout;
use wire::swarm::v1::EngineFacts;

use super::{MEASUREMENT_TIME_MAX, machine};

/// Queries the engine. Returns `None` if there is no engine, or it does not answer.
pub(super) async fn facts(executor: &dyn Executor) -> Option<EngineFacts> {
    let proxy = executor.engine()?.proxy()?;
    let ask = async {
        let (version, info) =
            tokio::join!(get_json(&*proxy, "/version"), get_json(&*proxy, "/info"));
        let info = info?;
        let mut facts = parse_facts(&version?, &info);
        if let Some(dir) = info["DockerRootDir"].as_str()
            && executor.is_local()
        {
            facts.disk = machine::file_system(Path::new(dir)).await;
        }
        Some(facts)
    };
    timeout(MEASUREMENT_TIME_MAX, ask).await.ok()?
}

async fn get_json(proxy: &dyn EngineProxy, path: &str) -> Option<Value> {
    let request = http::Request::get(path).body(HttpBody::default()).ok()?;
    let (head, body) = proxy.send(request).await.ok()?.into_parts();
    let body = body.collect().await.ok()?.to_bytes();
    if !head.status.is_success() {
        return None;
    }
    serde_json::from_slice(&body).ok()
}

fn parse_facts(version: &Value, info: &Value) -> EngineFacts {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut components = version["Components"].as_array().into_iter().flatten();
    let mut driver = info["DriverStatus"].as_array().into_iter().flatten();
    EngineFacts {
        version: text(&version["Version"]),
        is_podman: components.any(|component| component["Name"] == "Podman Engine"),
        has_containerd_store: driver.any(|pair| pair[1] == "io.containerd.snapshotter.v1"),
        firewall_backend: text(&info["FirewallBackend"]["Driver"]),
        disk: None,
    }
}
