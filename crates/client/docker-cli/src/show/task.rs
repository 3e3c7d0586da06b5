//! Adds a task's spec version and a summary of its networks to Docker's JSON.

pub use docker_json::show::task::state;
use serde_json::{Value, json};
use wire::api::{NetworkAttachment, Task};

use super::{Fields, each};

/// Converts a task to JSON.
pub fn task(task: &Task) -> Value {
    let version = task.spec_version.map(|v| json!({"Index": v.index}));
    docker_json::show::task::task(task)
        .unless_empty("NetworksAttachments", each(&task.networks, network))
        .maybe("SpecVersion", version)
        .done()
}

fn network(attachment: &NetworkAttachment) -> Value {
    let network = attachment.network.as_ref();
    let name = network.and_then(|n| n.spec.as_ref()?.annotations.as_ref());
    Fields::default()
        .with("NetworkID", network.map_or("", |n| n.id.as_str()))
        .with("Name", name.map_or("", |a| a.name.as_str()))
        .with("Addresses", attachment.addresses.clone())
        .done()
}
