//! Tests that the digests stay those that the releases compute.

use std::collections::BTreeSet;
use std::time::Duration;

use types::id::WebhookId;
use types::task_state::ALL_STATES;
use types::webhook::{Channel, Filter, Webhook};
use types::{Annotations, Meta, SecretBytes, TaskState};

use super::Digest;
use crate::Kind;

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

#[test]
fn an_object_has_the_hash_that_the_last_release_gave_it() {
    let mut digest = Digest::default();
    digest.add(&webhook());
    assert_eq!(digest.get(), 0x17f7_f743_d4b8_2b44);

    digest.remove(&webhook());
    assert_eq!(digest, Digest::default());
}

#[test]
fn kinds_and_task_states_keep_their_released_numbers() {
    let kinds = [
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
        Kind::ProjectVariables,
        Kind::Webhook,
        Kind::Release,
        Kind::GitSource,
        Kind::ReplicationGroup,
    ];

    for (number, kind) in (0..).zip(kinds) {
        assert_eq!(kind as u64, number, "{kind}");
    }
    let states = [0, 64, 192, 256, 320, 384, 448, 512, 576, 640, 704, 768, 800, 832];
    assert_eq!(ALL_STATES.map(TaskState::number), states);
}
