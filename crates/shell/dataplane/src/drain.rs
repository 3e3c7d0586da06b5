//! Connection draining: delays a task's stop signal until its requests in flight have finished.

use std::collections::BTreeSet;
use std::time::Duration;

use overlay::{Backend, Directory, Mesh, NodeNetworks};
use tokio::sync::watch;
use tokio::time::timeout;
use types::TaskId;
use types::service::Protocol;

use crate::mesh;

/// How long to wait for the update that removes a stopping task from load balancing.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long requests in flight may take to finish. It also covers a node that could not confirm in
/// time that it has removed a task from load balancing.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// The load balancing state of a task on one network, or in the mesh.
struct Balancing {
    serves: bool,
    /// Whether another task can serve this task's clients.
    has_substitute: bool,
}

/// Waits until a stopping task with the main process `pid` may get its signal. The drain time is
/// skipped if no other task can take its clients, since it would only delay the successor.
pub(crate) async fn wait(
    mut desired: watch::Receiver<Option<NodeNetworks>>,
    task: TaskId,
    pid: i32,
) {
    let is_withdrawn =
        |desired: &Option<NodeNetworks>| balancing_states(desired, task).all(|state| !state.serves);
    drop(timeout(UPDATE_TIMEOUT, desired.wait_for(is_withdrawn)).await);

    let has_substitute =
        balancing_states(&desired.borrow(), task).any(|state| state.has_substitute);
    if !has_substitute {
        return;
    }

    // The other tasks may stop meanwhile, as when the service is removed just after an update.
    let is_alone = |desired: &Option<NodeNetworks>| {
        let mut states = balancing_states(desired, task).peekable();
        states.peek().is_some() && states.all(|state| !state.has_substitute)
    };
    drop(timeout(DRAIN_TIME, desired.wait_for(is_alone)).await);

    if is_in_mesh(&desired.borrow(), task) {
        mesh::forget_connections(pid).await;
    }
}

/// Whether a task has a port in the routing mesh.
pub(crate) fn is_in_mesh(desired: &Option<NodeNetworks>, task: TaskId) -> bool {
    let mesh = desired.as_ref().and_then(|desired| desired.mesh.as_ref());
    mesh.is_some_and(|mesh| mesh.backends.contains_key(&task))
}

fn balancing_states(
    desired: &Option<NodeNetworks>,
    task: TaskId,
) -> impl Iterator<Item = Balancing> {
    desired.iter().flat_map(move |attached| {
        let mesh = attached.mesh.as_ref().and_then(|mesh| balancing_in_mesh(mesh, task));
        let networks = attached.networks.values();
        networks.filter_map(move |directory| balancing_on_network(directory, task)).chain(mesh)
    })
}

fn balancing_on_network(directory: &Directory, task: TaskId) -> Option<Balancing> {
    let entries = || directory.entries().values();
    let stopping = entries().find(|entry| entry.task == task)?;

    Some(Balancing {
        serves: stopping.serves,
        has_substitute: entries()
            .any(|other| other.serves && other.task != task && other.service == stopping.service),
    })
}

fn balancing_in_mesh(mesh: &Mesh, task: TaskId) -> Option<Balancing> {
    let stopping = mesh.backends.get(&task)?;
    let ports: BTreeSet<_> = ports_of(stopping).collect();
    let mut others = mesh.backends.iter().filter(|(id, other)| other.serves && **id != task);

    Some(Balancing {
        serves: stopping.serves,
        has_substitute: others.any(|(_, other)| ports_of(other).any(|port| ports.contains(&port))),
    })
}

fn ports_of(backend: &Backend) -> impl Iterator<Item = (Protocol, u32)> {
    backend.ports().map(|port| (port.protocol, port.published_port))
}
