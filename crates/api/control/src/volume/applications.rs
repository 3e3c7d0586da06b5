//! Chooses one node for the new volumes of an *application*: the services that `depends_on`
//! connects, in either direction and through any number of services.
//!
//! An application whose volumes are spread over two nodes fails with either of them. The choice is
//! only a preference. If no node suits the whole application, its groups are placed one by one.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use scheduler::groups::{Planner, has_room};
use types::{NodeId, ServiceId};
use volume_claims::peers::is_spread;
use volume_claims::{Group, Groups};

/// Returns a node for each service with new volumes in the applications of the `deployed` services.
pub(super) fn choose_nodes(
    state: &State,
    groups: &Groups,
    deployed: &[ServiceId],
    planner: &mut Planner<'_>,
) -> BTreeMap<ServiceId, NodeId> {
    let mut chosen = BTreeMap::new();
    if state.nodes().len() < 2 {
        return chosen;
    }

    let neighbors = neighbors(state);
    let mut seen = BTreeSet::new();
    for service in deployed.iter().filter(|service| neighbors.contains_key(service)) {
        let application = visit(&neighbors, *service, &mut seen);
        let parts = data_of(state, groups, &application);
        let new: Vec<_> = parts.iter().filter(|part| part.has_unclaimed(state)).collect();
        if parts.len() < 2 || new.is_empty() {
            continue;
        }

        if let Some(node) = common_node(state, &parts, planner) {
            let members = new.into_iter().flat_map(Group::members);
            chosen.extend(members.filter_map(|task| Some((task.service_id?, node))));
        }
    }
    chosen
}

/// Returns the services that each service depends on, and those that depend on it.
fn neighbors(state: &State) -> BTreeMap<ServiceId, Vec<ServiceId>> {
    let mut neighbors = BTreeMap::<_, Vec<_>>::new();
    for service in state.services().iter() {
        let names = service.spec.options.depends_on.iter().map(|dependency| &dependency.service);
        for dependency in names.filter_map(|name| state.services().by_name(name).next()) {
            neighbors.entry(service.id).or_default().push(dependency.id);
            neighbors.entry(dependency.id).or_default().push(service.id);
        }
    }
    neighbors
}

/// Returns the application of a service, unless that has been seen.
fn visit(
    neighbors: &BTreeMap<ServiceId, Vec<ServiceId>>,
    first: ServiceId,
    seen: &mut BTreeSet<ServiceId>,
) -> Vec<ServiceId> {
    let mut application = Vec::new();
    let mut unvisited = vec![first];
    while let Some(service) = unvisited.pop() {
        if seen.insert(service) {
            application.push(service);
            unvisited.extend(neighbors.get(&service).into_iter().flatten());
        }
    }
    application
}

/// Returns the groups of an application's data, without those that are spread on purpose.
fn data_of(state: &State, groups: &Groups, application: &[ServiceId]) -> Vec<Group> {
    let mut parts: Vec<Group> = Vec::new();
    for group in application.iter().map(|service| groups.of_service(*service)) {
        let is_new = parts.iter().all(|part| part.claims != group.claims);
        let is_spread = group.members().any(|task| is_spread(state, &task.service_spec));
        if is_new && !is_spread && !group.claims.is_empty() {
            parts.push(group);
        }
    }
    parts
}

/// Returns a node that can take all groups now. If some have data, it is the node of that data.
fn common_node(state: &State, parts: &[Group], planner: &mut Planner<'_>) -> Option<NodeId> {
    let whole = Group {
        claims: parts.iter().flat_map(|part| part.claims.iter().cloned()).collect(),
        tasks: parts.iter().flat_map(|part| part.tasks.iter().cloned()).collect(),
    };

    let mut trial = planner.clone();
    let node = state.nodes().get(trial.choose(&whole).ok()?)?;
    if !node.accepts_tasks() || state.is_avoided(node) || !has_room(state, &whole, node) {
        return None;
    }

    *planner = trial;
    Some(node.id)
}

#[cfg(test)]
mod tests {
    use test_state::{node_id, state_with};
    use types::claim::COPIES_LABEL;
    use types::container::{Mount, MountKind, VolumeOptions};
    use types::naming::STACK_LABEL;
    use types::{
        Annotations, Cluster, ClusterId, ClusterSpec, ContainerSpec, Node, NodeSpec, NodeState,
        Runtime, Service, ServiceSpec, Timestamp,
    };

    use super::*;
    use crate::volume::{CheckMode, first_nodes};

    fn service(name: &str, image: &str, depends_on: &[&str]) -> ServiceSpec {
        let labels = [(COPIES_LABEL.to_owned(), "one".to_owned())].into();
        let data = Mount {
            kind: MountKind::Volume,
            source: format!("{name}-data"),
            target: "/data".to_owned(),
            volume: Some(VolumeOptions { labels, ..VolumeOptions::default() }),
            ..Mount::default()
        };
        let mounts = if name == "web" { Vec::new() } else { vec![data] };
        let args = depends_on.iter().map(|name| (*name).to_owned()).collect();
        let container = ContainerSpec { image: image.into(), args, mounts, ..Default::default() };

        let labels = [(STACK_LABEL.to_owned(), "shop".to_owned())].into();
        let annotations = Annotations { labels, ..Annotations::named(name) };
        let mut spec = ServiceSpec { annotations, ..ServiceSpec::default() };
        spec.task.runtime = Runtime::Container(Box::new(container));
        spec.options.depends_on = depends_on.iter().map(|name| name.parse().unwrap()).collect();
        spec
    }

    fn on_node(number: u128, mut spec: ServiceSpec) -> ServiceSpec {
        let placement = spec.task.placement.get_or_insert_default();
        placement.constraints.push(format!("node.id=={}", node_id(number)));
        spec
    }

    /// Deploys services on two nodes, and returns the node that is chosen for each.
    fn deploy(specs: Vec<ServiceSpec>) -> Vec<Option<NodeId>> {
        let cluster = Cluster {
            feature_level: types::level::NEWEST,
            ..Cluster::new(ClusterId::MIN, ClusterSpec::default())
        };
        let mut objects = vec![cluster.into()];
        for number in 1..=2 {
            let mut node = Node::new(node_id(number), NodeSpec::default());
            node.status.state = NodeState::Ready;
            node.description = Some(types::node::NodeDescription::default().into());
            objects.push(node.into());
        }

        let ids: Vec<_> = (1..).take(specs.len()).filter_map(ServiceId::from_u128).collect();
        objects.extend(ids.iter().zip(specs).map(|(id, spec)| Service::new(*id, spec).into()));
        let state = state_with(Timestamp::from_secs(1), objects);
        let chosen = first_nodes(&state, &ids, &[], CheckMode::Online).unwrap();
        ids.iter().map(|id| chosen.get(id).copied()).collect()
    }

    #[test]
    fn the_data_of_an_application_goes_to_a_node_that_suits_all_of_it() {
        let web = || service("web", "php", &["db", "cache"]);
        let db = || service("db", "mariadb", &[]);
        let cache = || service("cache", "valkey", &[]);
        let [one, two] = [1, 2].map(|number| Some(node_id(number)));

        let unrelated = service("wiki", "wiki", &[]);
        assert_eq!(deploy(vec![web(), db(), cache(), unrelated]), [None, one, one, None]);
        assert_eq!(deploy(vec![web(), db(), on_node(2, cache())]), [None, two, two]);
        assert_eq!(deploy(vec![web(), on_node(1, db()), on_node(2, cache())]), [None; 3]);
    }

    #[test]
    fn a_standby_is_not_placed_with_its_primary() {
        let primary = service("shop_primary", "mariadb", &[]);
        let standby = service("shop_standby", "mariadb", &["shop_primary"]);
        assert_eq!(deploy(vec![primary, standby]), [None; 2]);
    }
}
