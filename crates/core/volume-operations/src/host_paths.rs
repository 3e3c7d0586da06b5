//! Volumes that are host paths or memory, and the nodes that can work on them.

use cluster_state::State;
use types::{Capability, Labels, NodeId, Refusal, host_path};

use crate::request::Result;

/// The driver options with which a service declares a volume as a host path or as memory.
///
/// A node learns from these where to put the data. They come from specs, which only an admin can
/// give such options, and never from another node.
pub fn definition<'a>(view: &'a State, volume: &str) -> Option<&'a Labels> {
    view.services()
        .iter()
        .flat_map(|service| volume_claims::named_volumes(&service.spec))
        .filter(|mount| mount.source == volume)
        .filter_map(|mount| mount.local_options())
        .find(|options| match host_path::device(options) {
            Some(path) => !path.contains("{{"),
            None => host_path::is_in_memory(options),
        })
}

/// Refuses a node that would take a volume with a [`definition`] for an ordinary one.
///
/// # Errors
/// If the volume has a definition, and the node does not support host paths.
pub fn check_node(view: &State, volume: &str, node: NodeId) -> Result<()> {
    let is_supported = view.nodes().get(node).is_some_and(|node| node.has(Capability::HostPaths));
    if is_supported || definition(view, volume).is_none() {
        return Ok(());
    }

    let name = view.node_name(node);
    Err(Refusal::new(
        format!("node {name} cannot copy volume {volume:?}, which is a host path or a tmpfs"),
        "use a node that runs swarmd with a Docker Engine",
    ))
}
