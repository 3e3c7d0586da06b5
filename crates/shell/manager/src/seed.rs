//! The initial objects of a new cluster, which its first leader creates.

use std::sync::Arc;

use cluster_state::{Action, Draft, State};
use raft_store::ReplicatedStore;
use raft_store::entropy::SystemEntropy;
use types::cluster::{CLUSTER_NAME, RootCa};
use types::node::Availability;
use types::{
    Annotations, Cluster, ClusterId, ClusterOptions, ClusterSpec, NodeId, SecretBytes, defaults,
};

use control::ControlError;
use control::ca::join_tokens::{begin_lifetimes, fresh_token};
use control::crud;
use control::recovery::first_manager;

/// The settings and keys from `init`, before they are in the cluster state.
#[derive(Clone)]
pub struct Seed {
    /// The new cluster.
    pub cluster_id: ClusterId,
    /// Its root certificate, PEM.
    pub root_cert: Vec<u8>,
    /// The root's key, PEM.
    pub root_key: SecretBytes,
    /// Certificate chain of this node, PEM.
    pub own_chain: Vec<u8>,
    /// Whether this node takes tasks.
    pub availability: Availability,
    /// The address pool for networks. Empty selects the default.
    pub address_pool: Vec<String>,
    /// The prefix length of subnets from the address pool; 0 for the default.
    pub subnet_size: u8,
    /// The unlock key, if autolock is enabled.
    pub unlock_key: Option<seal::Key>,
    /// UDP port of the traffic between tasks; 0 for the default.
    pub data_path_port: u16,
    /// Whether all traffic between tasks is encrypted.
    pub encrypts_traffic: bool,
    /// Whether the cluster encrypts as soon as its nodes can.
    pub wants_encryption: bool,
}

/// Creates the cluster object and this manager's node object where they are missing.
///
/// # Errors
/// If the write fails.
pub async fn bootstrap(
    store: &Arc<ReplicatedStore>,
    seed: Option<&Seed>,
    node_id: NodeId,
) -> Result<(), String> {
    let edit = |draft: &mut Draft| -> Result<(), ControlError> {
        let Some(seed) = seed else { return Ok(()) };
        if draft.state().cluster().is_none() {
            let mut cluster = initial_cluster(seed);
            begin_lifetimes(&mut cluster, draft.state().time());
            crud::create(draft, cluster, State::clusters)?;
        }

        let is_seeded_cluster =
            draft.state().cluster().is_some_and(|cluster| cluster.id == seed.cluster_id);
        if is_seeded_cluster && draft.state().nodes().is_empty() {
            let mut node = first_manager(node_id, &seed.own_chain, seed.availability);
            node.data_path.must_encrypt = seed.encrypts_traffic;
            crud::run(draft, Action::Create(node.into()))?;
        }
        Ok(())
    };

    store.write(edit).await.map_err(|error| error.to_string())
}

pub(crate) fn initial_cluster(seed: &Seed) -> Cluster {
    let spec = ClusterSpec {
        annotations: Annotations {
            labels: [(types::image::PRUNE_LABEL.to_owned(), "on".to_owned())].into(),
            ..Annotations::named(CLUSTER_NAME)
        },
        task_history_retention_limit: defaults::TASK_HISTORY_RETENTION_LIMIT,
        raft: defaults::RAFT,
        heartbeat_period: Some(defaults::HEARTBEAT_PERIOD),
        ca: types::cluster::CaConfig {
            node_cert_expiry: Some(defaults::NODE_CERT_EXPIRY),
            ..Default::default()
        },
        default_log_driver: Some(defaults::log_rotation().into()),
        auto_lock_managers: false,
        options: ClusterOptions::default(),
    };

    let join_tokens = types::cluster::JoinTokens {
        worker: fresh_token(&seed.root_cert, &mut SystemEntropy),
        manager: fresh_token(&seed.root_cert, &mut SystemEntropy),
    };

    let mut cluster = Cluster {
        root_ca: RootCa {
            ca_key: seed.root_key.clone(),
            ca_cert: seed.root_cert.clone(),
            ca_cert_hash: pki::token::root_digest(&seed.root_cert),
            join_tokens,
            root_rotation: None,
            last_forced_rotation: 0,
        },
        feature_level: types::level::NEWEST,
        volume_policy: types::claim::VolumePolicy::Pin,
        default_address_pool: seed.address_pool.clone(),
        kept_logs: types::kept_logs::KeptLogs::initial(),
        subnet_size: seed.subnet_size.into(),
        vxlan_udp_port: seed.data_path_port.into(),
        traffic_encryption: if seed.encrypts_traffic {
            types::data_path::TrafficEncryption::On
        } else {
            types::data_path::TrafficEncryption::Off
        },
        wants_encryption: Some(seed.wants_encryption),
        ..Cluster::new(seed.cluster_id, spec)
    };
    seal::set_unlock_key(&mut cluster, seed.unlock_key.as_ref());
    cluster
}
