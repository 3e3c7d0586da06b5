//! Builds and changes cluster states for unit tests.
//!
//! A test of one stage or rule arranges a [`World`], and asks the rule about it. A test that needs
//! the leader's whole pipeline uses `test-cluster`. All functions panic on invalid input, which
//! fails the test.

pub mod mounts;
mod objects;
pub mod specs;
mod world;

use cluster_state::{Action, Commit, Draft, Object, State, Step, Transaction};
use types::ingress::{Ingress, IngressSettings, Proxy};
use types::{NodeId, Timestamp};

pub use self::world::World;

/// Returns the ID of the node with this number, which must not be 0.
#[track_caller]
pub fn node_id(number: u128) -> NodeId {
    NodeId::from_u128(number).expect("node numbers begin at 1")
}

/// Returns a cluster state in which one transaction created these objects.
#[track_caller]
pub fn state_with(at: Timestamp, objects: impl IntoIterator<Item = Object>) -> State {
    let actions = objects.into_iter().map(Action::Create).collect();
    let transaction = Transaction { version: 1, at, actions, digest: None };

    let mut state = State::default();
    state.apply(&transaction).expect("the objects fit together");
    state
}

/// Returns an ingress that is enabled on all nodes.
pub fn enabled_ingress() -> Ingress {
    Ingress {
        id: types::IngressId::MIN,
        meta: types::Meta::default(),
        is_enabled: true,
        addresses: Vec::new(),
        settings: IngressSettings::default(),
        account: types::SecretBytes::default(),
        thumbprint: String::new(),
        local_ca: String::new(),
        local_ca_key: types::SecretBytes::default(),
        console: None,
        dns_zones: Vec::new(),
        maintenance: std::collections::BTreeMap::new(),
        former_bindings: Vec::new(),
    }
}

/// Returns the backup target `offsite`, with a backup each night and no checks.
pub fn backup_target() -> types::Target {
    types::Target {
        id: types::TargetId::MIN,
        meta: types::Meta::default(),
        annotations: types::Annotations::named("offsite"),
        location: "/backups".to_owned(),
        credentials: <_>::default(),
        password: <_>::default(),
        cron: "0 3 * * *".to_owned(),
        check_cron: types::backup::CHECKS_OFF.to_owned(),
        floor: None,
        time_zone: String::new(),
        retention: types::backup::Retention::default(),
        has_cluster_state: false,
        is_confirmed: true,
        is_read_only: false,
        default_since: Timestamp::ZERO,
    }
}

/// Returns a running proxy that listens on all addresses of a node.
pub fn running_proxy(node: NodeId) -> Proxy {
    Proxy {
        id: node,
        meta: types::Meta::default(),
        address: ([0; 4], 2378).into(),
        fingerprint: "print".to_owned(),
        problems: Vec::new(),
        addresses: Vec::new(),
    }
}

/// Applies steps in one transaction, as the leader does, and returns what has changed.
#[track_caller]
pub fn commit(state: &mut State, at: Timestamp, steps: impl IntoIterator<Item = Step>) -> Commit {
    let mut draft = Draft::new(state, at);
    for step in steps {
        draft.add(step).expect("the step applies");
    }

    let (_, commit, next) = draft.finish();
    *state = next;
    commit
}
