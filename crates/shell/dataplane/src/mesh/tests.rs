//! Tests of the generated rules, for two nodes and one port.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use overlay::{Backend, Mesh, MeshNode, MeshUpdate, NetworkUpdate, NodeNetworks};
use types::service::{Endpoint, PortConfig, Protocol};
use types::{Meta, Network, NetworkId, NetworkSpec, NodeId, TaskId};

use super::DesiredMesh;
use super::targets::{LocalBackend, LocalBackends, Port, PortTargets, Target};
use super::tunnel::{far_end, open};
use crate::conntrack::Flow;
use crate::family::Family;
use crate::process::ProcessStage;
use crate::reserved::MARK;

fn node(n: u128) -> NodeId {
    NodeId::from_u128(n).unwrap()
}

fn task(n: u128) -> TaskId {
    TaskId::from_u128(n).unwrap()
}

fn mesh_node(n: u8) -> MeshNode {
    MeshNode {
        address: Ipv4Addr::new(169, 254, 64, n),
        host: Some([192, 0, 2, n].into()),
        ipv6_addresses: Vec::new(),
        answers_probes: true,
    }
}

/// Nodes 1 and 2; task 10 serves port 8080 on node 1, task 20 on node 2, task 30 is about to.
fn mesh() -> Mesh {
    let port = PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() };
    let endpoint = Arc::new(Endpoint { ports: vec![port], ..Endpoint::default() });
    let backend = |on, serves| {
        Some(Backend {
            node: node(on),
            endpoint: endpoint.clone(),
            serves,
            has_ipv6: false,
            matching: BTreeMap::new(),
        })
    };
    let network = Arc::new(Network {
        id: NetworkId::from_u128(1).unwrap(),
        meta: Meta::default(),
        spec: NetworkSpec { ingress: true, ..NetworkSpec::default() },
        driver_state: None,
        ipam: None,
        pending_delete: false,
    });
    let mut attached = NodeNetworks::new(node(1));
    attached.apply(NetworkUpdate::Joined { network, vxlan_port: 4789 });
    attached.apply(NetworkUpdate::Mesh(MeshUpdate {
        nodes: vec![(node(1), Some(mesh_node(1))), (node(2), Some(mesh_node(2)))],
        backends: vec![
            (task(10), backend(1, true)),
            (task(20), backend(2, true)),
            (task(30), backend(2, false)),
        ],
    }));
    Mesh::clone(attached.mesh.as_ref().unwrap())
}

/// The IPv4 rules of node 1, on which nothing runs.
fn rules(mesh: &Mesh) -> String {
    let desired = DesiredMesh {
        node: node(1),
        mesh,
        subnets: Vec::new(),
        underlay: overlay::Underlay::Plain,
        path_mtu: 1450,
        uplinks: BTreeSet::new(),
    };
    let table = PortTargets::find(mesh, node(1), &LocalBackends::new(), Family::V4);
    super::rules::render(&table, &desired, mesh, &LocalBackends::new())
}

#[test]
fn one_task_with_a_narrow_scope_narrows_its_port_for_all_tasks() {
    let port = Port { protocol: Protocol::Tcp, number: 8080 };
    let with_scope = |name: &str, family| {
        let mut mesh = mesh();
        mesh.backends.get_mut(&task(20)).unwrap().has_ipv6 = true;
        let idle = mesh.backends.get_mut(&task(30)).unwrap();
        Arc::make_mut(&mut idle.endpoint).ports[0].name = name.to_owned();
        let table = PortTargets::find(&mesh, node(1), &LocalBackends::new(), family);
        let bind = table.bound.get(&port).map_or("*".to_owned(), ToString::to_string);
        table.clients.contains_key(&port).then_some(bind)
    };
    for (name, ipv4, ipv6) in [
        ("web", Some("*"), Some("*")),
        ("swarm.localhost", Some("127.0.0.1"), None),
        ("swarm.only:[fd00::1]", None, Some("[fd00::1]")),
        ("swarm.only:eth1", Some("eth1"), Some("eth1")),
        ("swarm.only:*;node.role==manager", None, None),
        ("swarm.only:*;@0 127.0.0.1", Some("127.0.0.1"), None),
        (
            "swarm.only:*;@0 127.0.0.1 fd00::9 192.0.2.9",
            Some("127.0.0.1,192.0.2.9"),
            Some("fd00::9"),
        ),
        ("swarm.only:no such", None, None),
    ] {
        assert_eq!(with_scope(name, Family::V4).as_deref(), ipv4, "{name}");
        assert_eq!(with_scope(name, Family::V6).as_deref(), ipv6, "{name}");
    }
}

#[test]
fn clients_reach_all_serving_tasks_and_peers_only_local_ones() {
    let local = [
        (task(10), Ipv4Addr::new(172, 17, 0, 2)),
        (task(20), Ipv4Addr::new(172, 17, 0, 3)),
        (task(30), Ipv4Addr::new(172, 17, 0, 4)),
    ];
    let local = local
        .map(|(task, at)| (task, LocalBackend { address: at, stage: ProcessStage::Starting }))
        .into();
    let port = Port { protocol: Protocol::Tcp, number: 8080 };
    let here = Target { address: Ipv4Addr::new(172, 17, 0, 2), port: 80 };
    let there = Target { address: Ipv4Addr::new(169, 254, 192, 3), port: 8080 };
    let table = PortTargets::find(&mesh(), node(1), &local, Family::V4);
    assert_eq!(table.clients, [(port, vec![here, there])].into());
    assert_eq!(table.peers, [(port, vec![here])].into());
    let table = PortTargets::find(&mesh(), node(2), &local, Family::V4);
    assert_eq!(
        table.peers,
        [(port, vec![Target { address: Ipv4Addr::new(172, 17, 0, 3), port: 80 }])].into()
    );
    // Other nodes may learn before this one that a local task serves.
    let mut stale = mesh();
    stale.backends.remove(&task(20));
    let table = PortTargets::find(&stale, node(2), &local, Family::V4);
    assert_eq!(
        table.peers,
        [(port, vec![Target { address: Ipv4Addr::new(172, 17, 0, 4), port: 80 }])].into()
    );
    assert_eq!(table.clients, [(port, vec![there])].into());
}

#[test]
fn stale_peers_fall_back_to_listening_task() {
    let mut mesh = mesh();
    mesh.backends.get_mut(&task(20)).unwrap().serves = false;
    let at = |n| Ipv4Addr::new(172, 17, 0, n);
    for (old, expected) in [(ProcessStage::Listening, 3), (ProcessStage::Stopping, 4)] {
        let local = [
            (task(20), LocalBackend { address: at(3), stage: old }),
            (task(30), LocalBackend { address: at(4), stage: ProcessStage::Starting }),
        ];
        let table = PortTargets::find(&mesh, node(2), &local.into(), Family::V4);
        assert_eq!(
            table.peers[&Port { protocol: Protocol::Tcp, number: 8080 }],
            [Target { address: at(expected), port: 80 }]
        );
    }
}

#[test]
fn every_node_has_an_address_of_its_own_for_a_peer() {
    let nodes = (1..16_383).map(|n| Ipv4Addr::from_bits(mesh_node(0).address.to_bits() + n));
    let peer = mesh_node(7).address;
    let ends: BTreeSet<_> = nodes.clone().map(|own| far_end(own, peer)).collect();
    assert_eq!(ends.len(), nodes.count());
    assert!(ends.iter().all(|end| end.octets() >= [169, 254, 192, 0]));
}

#[test]
fn a_mesh_without_ports_lets_nothing_through_its_tunnels() {
    let mut idle = mesh();
    idle.backends.clear();
    let text = rules(&idle);
    assert!(text.contains("hook input") && text.contains("hook forward"));
    assert!(!text.contains("dnat to"), "{text}");
}

#[test]
fn replies_return_through_the_same_tunnel() {
    let text = rules(&mesh());
    let mark = 0x5377_0000 + 64 * 256 + 2;
    assert!(text.contains(&format!("map {{ 02:0a:a9:fe:40:02 : {mark} }}")), "{text}");
    let tunnel = open(mesh_node(1).address, mesh_node(2).address, mesh_node(2).host.unwrap());
    let back = format!("default via 169.254.64.2 dev vxmesh onlink table {mark}\n");
    assert!(tunnel.ip.contains(&back), "{}", tunnel.ip);
    assert!(
        tunnel.ip.contains(&format!("fwmark {mark} iif docker0 lookup {mark} protocol kernel\n"))
    );
}

#[test]
fn only_flows_with_outdated_targets_are_stale() {
    let table = PortTargets {
        clients: [(
            Port { protocol: Protocol::Udp, number: 53 },
            vec![Target { address: Ipv4Addr::new(172, 17, 0, 2), port: 5 }],
        )]
        .into(),
        ..PortTargets::none(Family::V4)
    };
    for (original, target, mark, is_stale) in [
        ("192.0.2.1:53", "172.17.0.2:5", MARK, false),
        ("192.0.2.1:53", "172.17.0.3:5", MARK, true),
        ("192.0.2.1:54", "172.17.0.2:5", MARK, true),
        ("192.0.2.1:53", "192.0.2.1:53", 0, true),
        ("192.0.2.9:53", "192.0.2.9:53", 0, false),
        ("192.0.2.1:54", "172.17.0.3:5", 0, false),
    ] {
        let (original, target) = (original.parse().unwrap(), target.parse().unwrap());
        let flow = Flow { original, target, mark };
        let own = [Ipv4Addr::new(192, 0, 2, 1).into()];
        assert_eq!(table.is_stale(&flow, &own), is_stale, "{flow:?}");
    }
}

#[test]
fn only_attempts_of_the_mesh_with_outdated_targets_are_stale() {
    let (port, at) =
        (Port { protocol: Protocol::Tcp, number: 8080 }, |n| Ipv4Addr::new(172, 17, 0, n));
    for family in [Family::V4, Family::V6] {
        let table = PortTargets {
            clients: [(port, vec![Target { address: at(2), port: 80 }])].into(),
            peers: [(port, vec![Target { address: at(3), port: 80 }])].into(),
            ..PortTargets::none(family)
        };
        for (published, target, mark, is_stale) in [
            (8080, 2, MARK, false),
            (8080, 3, MARK, true),
            (8081, 2, MARK, true),
            (8080, 3, MARK + 1, false),
            (8080, 2, MARK + 1, true),
            (8080, 4, 0, false),
        ] {
            let flow = Flow {
                original: SocketAddr::new(family.address(at(1)), published),
                target: SocketAddr::new(family.address(at(target)), 80),
                mark,
            };
            assert_eq!(table.is_stale_attempt(&flow), is_stale, "{flow:?}");
        }
    }
}

#[test]
fn only_the_loss_of_a_tcp_target_calls_for_a_search_for_attempts() {
    let table = |protocol: Protocol, clients: &[u8], peers: &[u8]| {
        let targets = |all: &[u8]| {
            let all =
                all.iter().map(|n| Target { address: Ipv4Addr::new(172, 17, 0, *n), port: 80 });
            BTreeMap::from([(Port { protocol, number: 8080 }, all.collect::<Vec<_>>())])
        };
        PortTargets {
            clients: targets(clients),
            peers: targets(peers),
            ..PortTargets::none(Family::V4)
        }
    };
    let earlier = table(Protocol::Tcp, &[2, 3], &[2]);
    assert!(!earlier.has_lost_tcp_target(&earlier));
    assert!(!table(Protocol::Tcp, &[4, 3, 2], &[2]).has_lost_tcp_target(&earlier));
    assert!(table(Protocol::Tcp, &[2, 4], &[2]).has_lost_tcp_target(&earlier));
    assert!(table(Protocol::Tcp, &[2, 3], &[4]).has_lost_tcp_target(&earlier));
    let none = PortTargets::none(Family::V4);
    assert!(none.has_lost_tcp_target(&earlier));
    assert!(!none.has_lost_tcp_target(&table(Protocol::Udp, &[2], &[2])));
}
