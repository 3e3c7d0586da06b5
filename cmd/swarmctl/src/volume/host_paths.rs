//! What commands say about host paths: where their data stays, and which binds are left behind.

use std::collections::BTreeSet;

use manager_client::{list, node_engine};
use types::container::MountKind;
use types::{ServiceSpec, host_path};
use wire::api::{self, list_services_request, list_tasks_request};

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

/// Returns a service's name, and the sources of its writable bind mounts that may hold data.
fn binds(service: &api::Service) -> (String, BTreeSet<String>) {
    let spec = service.spec.clone().map(ServiceSpec::try_from);
    let spec = spec.and_then(Result::ok).unwrap_or_default();
    let container = spec.task.container().filter(|_| !spec.mode.is_global());
    let mounts = container.into_iter().flat_map(|c| &c.mounts);
    let written = mounts.filter(|mount| mount.kind == MountKind::Bind && !mount.readonly);
    let paths = written.map(|mount| mount.source.clone());
    let paths = paths.filter(|path| !host_path::is_system(path)).collect();
    (spec.annotations.name, paths)
}

/// Names the binds of the services that use these volumes, which a move does not take along.
pub(super) async fn warn_of_move(client: &Client, volumes: &[String], node: &str) {
    let listed = super::warn::list(client, false).await.into_iter();
    let moved = listed.filter(|volume| volumes.contains(&volume.name));
    let names: BTreeSet<_> = moved.flat_map(|volume| volume.services).collect();
    if names.is_empty() {
        return;
    }
    let filters =
        list_services_request::Filters { names: names.into_iter().collect(), ..<_>::default() };
    for service in list::services(client, filters).await.unwrap_or_default() {
        warn(&service, node);
    }
}

/// Names the binds of the tasks on these nodes, which a drain does not take along.
pub(super) async fn warn_of_drain(client: &Client, node_ids: &[String]) {
    let running = list_tasks_request::Filters {
        node_ids: node_ids.to_vec(),
        desired_states: vec![api::TaskState::Running.into()],
        ..<_>::default()
    };
    let tasks = list::tasks(client, &running, true).await.unwrap_or_default();
    if tasks.is_empty() {
        return;
    }

    let filters = list_services_request::Filters {
        id_prefixes: list::by_ids(tasks.iter().map(|task| &task.service_id)),
        ..<_>::default()
    };
    let services = list::services(client, filters).await.unwrap_or_default();
    let nodes = list::nodes(client, node_ids.to_vec()).await;

    for node in nodes.unwrap_or_default() {
        let services_on_node: BTreeSet<_> = tasks
            .iter()
            .filter(|task| task.node_id == node.id)
            .map(|task| &task.service_id)
            .collect();
        let hostname = node.description.map_or(node.id, |d| d.hostname);
        for service in services.iter().filter(|service| services_on_node.contains(&service.id)) {
            warn(service, &hostname);
        }
    }
}

fn warn(service: &api::Service, node: &str) {
    let (name, paths) = binds(service);
    for path in paths {
        out::note(&format!(
            "warning: service {name} leaves the data of its bind mount {path:?} behind on node \
             {node}"
        ));
    }
}
