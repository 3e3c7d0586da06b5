//! Chooses the machine's node ID for a restore.
//!
//! A former node of the cluster keeps its ID. With a new ID, its containers would keep running
//! unmanaged while the cluster starts their tasks again on the same volumes.

use cluster_state::State;
use executor::TaskContainer;
use types::{NodeId, NodeState};

use crate::config::NodeConfig;
use crate::error::NodeError;

/// Returns the machine's former node ID, from its state directory (`stored_id`) or its containers.
///
/// # Errors
/// If the engine does not answer, or runs tasks of the backup's services that would stay unmanaged.
pub(super) async fn of_machine(
    state: &State,
    stored_id: Option<NodeId>,
    config: &NodeConfig,
) -> Result<Option<NodeId>, NodeError> {
    let unknown = |error: executor::ExecError| NodeError::ContainersUnknown(error.to_string());
    let containers = config.executor.task_containers().await.map_err(unknown)?;
    let hostname = match &config.hostname {
        Some(given) => given.clone(),
        None => config.executor.describe().await.map_err(unknown)?.hostname,
    };
    choose(state, stored_id, &containers, &hostname).map_err(NodeError::UnmanagedContainers)
}

/// Returns the node ID to reuse, or the names of the containers that prevent the restore.
fn choose(
    state: &State,
    stored_id: Option<NodeId>,
    containers: &[TaskContainer],
    hostname: &str,
) -> Result<Option<NodeId>, Vec<String>> {
    let node_of = |container: &TaskContainer| state.nodes().get(container.node);
    let is_of_cluster = |container: &TaskContainer| {
        node_of(container).is_some()
            || container.service.is_some_and(|id| state.services().contains(id))
    };

    // A stopped container identifies this machine only if the host name matches too, because it may
    // have been cloned from another node with a disk image.
    let identifies_machine = |container: &&TaskContainer| {
        if container.is_running {
            is_of_cluster(container)
        } else {
            node_of(container).is_some_and(|node| node.hostname() == hostname)
        }
    };

    // Prefer a running container, and then one whose node was up when the backup was taken.
    let may_return = |id: &NodeId| !control::node::is_removed(state, *id);
    let rank = |container: &&TaskContainer| {
        let was_up = node_of(container).map(|node| node.status.state != NodeState::Down);
        (container.is_running, was_up, container.node)
    };
    let found = containers
        .iter()
        .filter(identifies_machine)
        .filter(|container| may_return(&container.node))
        .max_by_key(rank);
    let chosen = stored_id.filter(may_return).or(found.map(|container| container.node));

    // Compare names too, because a recreated service has a new ID but uses the same volumes.
    let has_same_name =
        |container: &TaskContainer| state.services().by_name(&container.service_name).count() > 0;
    let mut names: Vec<_> = containers
        .iter()
        .filter(|container| container.is_running && Some(container.node) != chosen)
        .filter(|container| is_of_cluster(container) || has_same_name(container))
        .map(|container| container.name.clone())
        .collect();
    names.sort();
    if names.is_empty() { Ok(chosen) } else { Err(names) }
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Draft};
    use types::node::NodeDescription;
    use types::{
        Annotations, Cluster, ClusterId, Node, Service, ServiceId, ServiceSpec, Timestamp,
    };

    use super::*;

    const UP: u128 = 1;
    const DOWN: u128 = 2;
    const REMOVED: u128 = 3;
    const LATER: u128 = 4;

    fn id(n: u128) -> NodeId {
        NodeId::from_u128(n).unwrap()
    }

    /// A backup with two nodes named "host" and the service "db".
    fn state() -> State {
        let empty = State::default();
        let mut draft = Draft::new(&empty, Timestamp::ZERO);
        let mut create = |object| control::crud::run(&mut draft, Action::Create(object)).unwrap();
        let mut cluster = Cluster::new(ClusterId::MIN, Default::default());
        let removed = &mut cluster.blacklisted_certificates;
        removed.insert(id(REMOVED).to_string(), Timestamp::MAX);
        create(cluster.into());
        for (n, state) in [(UP, NodeState::Ready), (DOWN, NodeState::Down)] {
            let mut node = Node::new(id(n), Default::default());
            let description = NodeDescription { hostname: "host".into(), ..Default::default() };
            (node.status.state, node.description) = (state, Some(description.into()));
            create(node.into());
        }
        let spec = ServiceSpec { annotations: Annotations::named("db"), ..Default::default() };
        create(Service::new(ServiceId::MIN, spec).into());
        draft.finish().2
    }

    fn db(node: u128, is_running: bool) -> TaskContainer {
        TaskContainer {
            name: format!("db.{node}"),
            node: id(node),
            service: Some(ServiceId::MIN),
            service_name: "db".into(),
            is_running,
        }
    }

    fn of_unknown_service(name: &str) -> TaskContainer {
        TaskContainer {
            service: Some(ServiceId::MAX),
            service_name: name.into(),
            ..db(LATER, true)
        }
    }

    #[test]
    fn reuses_the_node_id_of_existing_containers() {
        let chosen = |stored_id: Option<u128>, containers: &[_], hostname| {
            choose(&state(), stored_id.map(id), containers, hostname).unwrap()
        };
        assert_eq!(chosen(None, &[], "host"), None);
        assert_eq!(chosen(Some(LATER), &[], "host"), Some(id(LATER)));
        assert_eq!(chosen(Some(REMOVED), &[], "host"), None);
        assert_eq!(chosen(None, &[db(UP, true)], "renamed"), Some(id(UP)));
        assert_eq!(chosen(None, &[db(LATER, true)], "host"), Some(id(LATER)));
        let rebooted = [db(UP, false), db(DOWN, false)];
        assert_eq!(chosen(None, &rebooted, "host"), Some(id(UP)));
        assert_eq!(chosen(None, &rebooted, "clone"), None);
        assert_eq!(chosen(None, &[of_unknown_service("web")], "host"), None);
    }

    #[test]
    fn lists_running_containers_that_would_be_unmanaged() {
        let named = |stored_id: Option<u128>, containers: &[_]| {
            choose(&state(), stored_id.map(id), containers, "host").unwrap_err()
        };
        assert_eq!(named(None, &[db(UP, true), db(DOWN, true)]), ["db.2"]);
        assert_eq!(named(Some(DOWN), &[db(UP, true)]), ["db.1"]);
        assert_eq!(named(None, &[db(REMOVED, true)]), ["db.3"]);
        assert_eq!(named(None, &[of_unknown_service("db")]), ["db.4"]);
    }
}
