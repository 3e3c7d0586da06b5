//! What commands say about host paths: where their data stays.

use manager_client::node_engine;
use types::host_path;

use crate::client::{Client, call};
use crate::{out, resolve};

/// Returns the host path behind a volume on a node, if it has one and the user may inspect it.
pub(super) async fn path_on(client: &Client, node_id: &str, volume: &str) -> Option<String> {
    let request = node_engine::request(node_id, "GET", format!("volumes/{volume}"));
    let sent = node_engine::send(client, request, None);
    let mut found = call("inspect the volume", sent).await.ok()?.json();
    let options = serde_json::from_value(found.get_mut("Options")?.take()).ok()?;
    host_path::device(&options).map(|path| out::escape::line(path).to_string())
}

/// Prints the host path of each volume that has one. `volumes` is a comma-separated list of names.
pub(super) async fn note_paths(client: &Client, hostname: &str, volumes: &str) {
    let Ok(node) = resolve::node(client, hostname).await else {
        return;
    };
    for volume in volumes.split(", ") {
        if let Some(path) = path_on(client, &node.id, volume).await {
            out::note(&format!("volume {volume} is {path} on node {hostname}"));
        }
    }
}
