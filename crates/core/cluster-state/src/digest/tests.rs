//! Tests that the digests stay those that the releases compute.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use types::id::WebhookId;
use types::node::NodeDescription;
use types::task_state::ALL_STATES;
use types::webhook::{Channel, Filter, Webhook};
use types::{
    Annotations, Cluster, ClusterId, ClusterSpec, EngineLabel, Meta, Node, NodeId, NodeRole,
    NodeSpec, SecretBytes, TaskState,
};

use super::{Digest, Digests, early_number};
use crate::{Kind, Object, SnapshotItem, State, StateBuilder};

fn webhook() -> Webhook {
    Webhook {
        id: WebhookId::from_u128(7).unwrap(),
        meta: Meta::default(),
        annotations: Annotations::named("chat"),
        url: SecretBytes::new(b"http://localhost".as_slice()),
        delay: Duration::ZERO,
        reported: BTreeSet::new(),
        is_text_only: false,
        is_failing: false,
        channel: Channel::default(),
        password: SecretBytes::new(b"".as_slice()),
        filter: Filter::default(),
    }
}

fn node(number: u128, role: NodeRole, version: &str) -> Node {
    let mut description = NodeDescription::default();
    EngineLabel::Agent.set(&mut description.engine.labels, version);
    let node = Node::new(NodeId::from_u128(number).unwrap(), NodeSpec::default());
    Node { role, description: Some(Arc::new(description)), ..node }
}

/// Returns a cluster with a webhook, managers of these versions, and a worker of 0.5.0.
fn cluster(feature_level: u32, managers: &[&str]) -> State {
    let cluster = Cluster { feature_level, ..Cluster::new(ClusterId::MIN, ClusterSpec::default()) };
    let mut objects: Vec<Object> = vec![cluster.into(), webhook().into()];
    objects.push(node(1, NodeRole::Worker, "0.5.0").into());
    for (number, version) in (2..).zip(managers) {
        objects.push(node(number, NodeRole::Manager, version).into());
    }

    let mut builder = StateBuilder::new();
    for object in objects {
        builder.add(SnapshotItem::Object(object)).unwrap();
    }
    builder.finish(1)
}

#[test]
fn an_object_has_the_hashes_that_the_releases_gave_it() {
    let mut digests = Digests::default();
    digests.add(&webhook());
    assert_eq!(digests.early.get(), 0x425b_af68_7b44_7613);
    assert_eq!(digests.current.get(), 0x17f7_f743_d4b8_2b44);

    digests.remove(&webhook());
    assert_eq!(digests, Digests::default());
}

#[test]
fn kinds_and_task_states_keep_their_released_numbers() {
    let shared = [
        Kind::Cluster,
        Kind::Node,
        Kind::Service,
        Kind::Task,
        Kind::Network,
        Kind::Secret,
        Kind::Config,
        Kind::Volume,
        Kind::Extension,
        Kind::Resource,
        Kind::Claim,
        Kind::Inventory,
        Kind::Ingress,
        Kind::Proxy,
        Kind::HostCertificate,
        Kind::StoredImage,
        Kind::Target,
        Kind::Operation,
        Kind::User,
        Kind::Stack,
        Kind::UserAuthority,
    ];
    let last_of_0_5 = [Kind::Webhook, Kind::Release, Kind::ReplicationGroup];
    let last_of_0_6 = [
        Kind::ProjectVariables,
        Kind::Webhook,
        Kind::Release,
        Kind::GitSource,
        Kind::ReplicationGroup,
    ];

    for (number, kind) in (0..).zip(shared.into_iter().chain(last_of_0_5)) {
        assert_eq!(early_number(kind).unwrap_or(kind as u64), number, "{kind} in 0.5.0");
    }
    for (number, kind) in (0..).zip(shared.into_iter().chain(last_of_0_6)) {
        assert_eq!(kind as u64, number, "{kind} in 0.6.0");
    }
    let states = [0, 64, 192, 256, 320, 384, 448, 512, 576, 640, 704, 768, 800, 832];
    assert_eq!(ALL_STATES.map(TaskState::number), states);
}

#[test]
fn the_leader_writes_the_digest_of_the_oldest_manager() {
    for managers in [&["0.7.0", "0.5.0"][..], &["0.6.0", "0.3.0"], &["0.7.0"], &["0.60.0"], &[]] {
        let state = cluster(5, managers);
        assert_eq!(state.digest(), state.digests.early, "{managers:?}");
        assert_ne!(state.digest(), state.digests.current);
    }

    let held = cluster(5, &["0.7.0", "0.6.0"]);
    assert_eq!(held.digest(), held.digests.current);

    // The record of an upgraded manager may still have its former version.
    for level in [6, 7] {
        let raised = cluster(level, &["0.7.0", "0.5.0"]);
        assert_eq!(raised.digest(), raised.digests.current);
    }
}

#[test]
fn a_manager_accepts_the_digest_of_every_release_that_can_lead() {
    let low = cluster(5, &["0.7.0"]);
    assert!(low.has_digest(low.digests.early));
    assert!(low.has_digest(low.digests.current));
    assert!(!low.has_digest(Digest::default()));

    let raised = cluster(6, &["0.7.0"]);
    assert!(raised.has_digest(raised.digests.current));
    assert!(!raised.has_digest(raised.digests.early));
}
