//! Tests of the ways to a proxy, and of the verdicts on nodes that are not reached.

use std::sync::Arc;

use test_state::{enabled_ingress, running_proxy};
use types::data_path::{Links, PublicKey, Tunnel};
use types::node::NodeDescription;
use types::{Cluster, ClusterId, ClusterSpec, EngineLabel, NodeSpec, Timestamp};

use super::*;

fn id(number: u8) -> NodeId {
    NodeId::from_u128(number.into()).unwrap()
}

/// A node at the address that managers see, which reports that it cannot reach `missed`.
fn public(number: u8, missed: &[u8]) -> Node {
    let mut description =
        NodeDescription { hostname: format!("n{number}"), ..NodeDescription::default() };
    let missed: Vec<_> = missed.iter().map(|other| id(*other).to_string()).collect();
    EngineLabel::UnreachedProxies.set(&mut description.engine.labels, missed.join(" "));
    description.engine.plugins.push(Capability::TunneledHop);

    let mut node = Node::new(id(number), NodeSpec::default());
    node.description = Some(Arc::new(description));
    node.status.state = NodeState::Ready;
    node.status.addr = format!("192.0.2.{number}");
    with_local_address(node, [192, 0, 2, number])
}

fn at_home(number: u8, missed: &[u8]) -> Node {
    with_local_address(public(number, missed), [10, 0, 0, number])
}

fn with_local_address(mut node: Node, address: [u8; 4]) -> Node {
    let links = Links { addresses: vec![address.into()], ..Links::default() };
    node.data_path.links = Some(Box::new(links));
    node
}

fn with_tunnel(mut node: Node) -> Node {
    node.data_path.tunnel = Some(Box::new(Tunnel {
        address: Ipv4Addr::new(100, 64, 0, 1),
        key: PublicKey([1; 32]),
        key_since: Timestamp::ZERO,
        generation: 0,
        is_userspace: false,
        is_ready: false,
    }));
    node
}

fn without_data_plane(mut node: Node) -> Node {
    let hostname = node.hostname().to_owned();
    node.description = Some(Arc::new(NodeDescription { hostname, ..NodeDescription::default() }));
    node
}

fn with_state(mut node: Node, state: NodeState) -> Node {
    node.status.state = state;
    node
}

fn cluster_of(nodes: &[Node]) -> State {
    cluster_with(enabled_ingress(), nodes)
}

fn cluster_with(ingress: Ingress, nodes: &[Node]) -> State {
    let cluster = Cluster {
        feature_level: types::level::NEWEST,
        ..Cluster::new(ClusterId::MIN, ClusterSpec::default())
    };
    let rows = nodes.iter().flat_map(|node| [node.clone().into(), running_proxy(node.id).into()]);
    let objects = [cluster.into(), ingress.into()].into_iter().chain(rows);
    test_state::state_with(Timestamp::ZERO, objects)
}

fn is_second_cut_off(nodes: &[Node]) -> bool {
    let state = cluster_of(nodes);
    unreached(&state).get(&id(2)).is_some_and(|found| is_cut_off(&state, found))
}

#[test]
fn a_proxy_is_listed_with_every_way_to_it() {
    let node = with_tunnel(at_home(2, &[]));
    let listed = peer(&enabled_ingress(), &node, &running_proxy(node.id)).unwrap();

    assert_eq!(listed.address.to_string(), "192.0.2.2:2378");
    assert_eq!(listed.other_addresses, ["10.0.0.2:2378".parse().unwrap()]);
    assert_eq!(listed.tunnel_address, Some(Ipv4Addr::new(100, 64, 0, 1)));
}

#[test]
fn only_an_entry_node_behind_nat_is_also_tried_at_its_https_port() {
    let listed = |ingress: &Ingress, node: &Node| {
        let address = peer(ingress, node, &running_proxy(node.id)).unwrap().public_address;
        address.map(|address| address.to_string())
    };
    let mut ingress = enabled_ingress();
    ingress.settings.https_port = 8443;

    assert_eq!(listed(&ingress, &at_home(2, &[])).unwrap(), "192.0.2.2:8443");
    assert_eq!(listed(&ingress, &public(2, &[])), None);
    assert_eq!(listed(&ingress, &without_data_plane(at_home(2, &[]))), None);

    ingress.settings.constraints.push("node.hostname!=n2".to_owned());
    assert_eq!(listed(&ingress, &at_home(2, &[])), None);
}

#[test]
fn a_worker_behind_nat_is_not_cut_off_if_it_has_had_visitors() {
    let mut visited = at_home(2, &[]);
    let engine = &mut Arc::make_mut(visited.description.as_mut().unwrap()).engine;
    EngineLabel::HasVisitors.set(&mut engine.labels, "1");

    assert!(is_second_cut_off(&[public(1, &[2]), at_home(2, &[])]));
    assert!(!is_second_cut_off(&[public(1, &[2]), visited]));
}

#[test]
fn a_loopback_address_is_listed_only_if_the_node_has_no_other() {
    let mut node = public(1, &[]);
    node.status.addr = "127.0.0.1".to_owned();
    let address = |node: &Node| {
        peer(&enabled_ingress(), node, &running_proxy(node.id)).unwrap().address.to_string()
    };
    assert_eq!(address(&node), "192.0.2.1:2378");

    node.data_path.links = None;
    assert_eq!(address(&node), "127.0.0.1:2378");
}

#[test]
fn a_node_is_cut_off_only_if_every_entry_node_with_visitors_reports_it() {
    let down = |node| with_state(node, NodeState::Down);
    assert!(is_second_cut_off(&[public(1, &[2]), at_home(2, &[])]));
    assert!(is_second_cut_off(&[public(1, &[2]), at_home(2, &[]), at_home(3, &[])]));
    assert!(is_second_cut_off(&[public(1, &[2]), at_home(2, &[]), down(public(3, &[]))]));

    // The node serves its own visitors, another entry node reaches it, or none has visitors.
    assert!(!is_second_cut_off(&[public(1, &[2]), public(2, &[])]));
    assert!(!is_second_cut_off(&[public(1, &[2]), at_home(2, &[]), public(3, &[])]));
    assert!(!is_second_cut_off(&[at_home(1, &[2]), at_home(2, &[])]));

    let mut forwarded = at_home(2, &[]);
    forwarded.spec.annotations.labels.insert(PUBLIC_ADDRESS_LABEL.into(), "192.0.2.2".into());
    assert!(!is_second_cut_off(&[public(1, &[2]), forwarded]));
}

#[test]
fn a_worker_behind_nat_serves_its_own_visitors_if_it_is_chosen_or_may_have_a_tunnel() {
    let (mut tunneled, mut chosen) = (enabled_ingress(), enabled_ingress());
    tunneled.settings.trusted_proxies.push("172.16.0.0/12".to_owned());
    chosen.settings.constraints.push("node.hostname!=n3".to_owned());

    for (ingress, is_hidden) in [(enabled_ingress(), true), (tunneled, false), (chosen, false)] {
        let state = cluster_with(ingress, &[public(1, &[2]), at_home(2, &[])]);
        let found = &unreached(&state)[&id(2)];

        assert_eq!(is_cut_off(&state, found), is_hidden);
        assert_eq!(found.remedy(&state).contains("swarm.public-address"), is_hidden);
    }
}

#[test]
fn reports_count_only_while_both_nodes_have_a_session() {
    for state in [NodeState::Down, NodeState::Disconnected, NodeState::Unknown] {
        let stale_report = [with_state(public(1, &[2]), state), public(2, &[])];
        assert!(unreached(&cluster_of(&stale_report)).is_empty());

        let absent_node = [public(1, &[2]), with_state(public(2, &[]), state)];
        assert!(unreached(&cluster_of(&absent_node)).is_empty());
    }
}

#[test]
fn the_remedy_fits_the_networks_of_both_nodes() {
    for (entry, node, remedy) in [
        (public(1, &[2]), public(2, &[]), "allow 2378/tcp"),
        (public(1, &[2]), at_home(2, &[]), "--encrypt-traffic"),
        (public(1, &[2]), with_tunnel(at_home(2, &[])), "open the WireGuard port"),
        (at_home(1, &[2]), with_tunnel(at_home(2, &[])), "different NAT routers"),
    ] {
        let state = cluster_of(&[entry, node]);
        let found = &unreached(&state)[&id(2)];

        let expected = "the ingress of n1 cannot reach node n2 at port 2378/tcp";
        assert_eq!(found.describe(&state), expected);
        assert!(found.remedy(&state).contains(remedy), "{}", found.remedy(&state));
    }
}
