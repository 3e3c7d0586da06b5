//! Tests of what a node avoids while it cannot reach a peer.

use types::service::PortConfig;

use super::*;
use crate::{Backend, Mesh, SilentPeers};

fn there_is_silent() -> SilentPeers {
    SilentPeers { plain: [node(THERE)].into(), ..SilentPeers::default() }
}

#[test]
fn names_and_virtual_ips_avoid_a_silent_peer_unless_nothing_else_is_left() {
    let mut harness = Harness::new();
    harness.run(1, "web", HERE, &[0], Some("10.0.0.100"));
    harness.run(2, "web", THERE, &[0], Some("10.0.0.100"));
    harness.run(3, "db", THERE, &[0], Some("10.0.0.101"));
    let front = harness.networks[0].id;
    let known = harness.known(HERE);

    let steered = known.avoiding(&there_is_silent());
    let resolve = |name| steered.resolve(front, ip("10.0.0.10"), name);
    assert_eq!(resolve("tasks.web"), addresses(&["10.0.0.10"]));
    assert_eq!(resolve("web.2"), addresses(&["10.0.0.11"]));
    assert_eq!(resolve("db"), addresses(&["10.0.0.101"]));
    let backends: Vec<_> = steered.networks[&front].virtual_ips().into_values().collect();
    assert_eq!(backends, [[ip("10.0.0.10")], [ip("10.0.0.12")]]);

    // This network does not use WireGuard.
    let other_path = SilentPeers { encrypted: [node(THERE)].into(), ..SilentPeers::default() };
    assert!(Arc::ptr_eq(&known.avoiding(&other_path).networks[&front], &known.networks[&front]));
}

#[test]
fn a_published_port_avoids_a_silent_peer_unless_nothing_else_is_left() {
    let mut mesh = Mesh::new(network(3, "ingress"), 4_789);
    for (task, on, published_port) in [(1, HERE, 80), (2, THERE, 80), (3, THERE, 81)] {
        let ports = vec![PortConfig { published_port, ..PortConfig::default() }];
        let backend = Backend {
            node: node(on),
            endpoint: Arc::new(Endpoint { ports, ..Endpoint::default() }),
            serves: true,
            has_ipv6: false,
            matching: [].into(),
        };
        mesh.backends.insert(TaskId::from_u128(task).unwrap(), backend);
    }
    let mut known = NodeNetworks::new(node(HERE));
    known.mesh = Some(Arc::new(mesh));

    let steered = known.avoiding(&there_is_silent()).mesh.unwrap();
    let serving: Vec<_> = steered.backends.values().map(|backend| backend.serves).collect();
    assert_eq!(serving, [true, false, true]);
}
