//! The cluster object as JSON, without its join tokens.

use serde_json::{Value, json};
use wire::api::{Cluster, ClusterSpec, ExternalCa};

use super::{Fields, annotations, begin, driver, nanos};

/// Renders a cluster.
pub fn cluster(cluster: &Cluster) -> Value {
    let root = cluster.root_ca.as_ref();
    let certificate = root.map(|root| String::from_utf8_lossy(&root.ca_cert).into_owned());
    let rotating = root.is_some_and(|root| root.root_rotation.is_some());
    begin(&cluster.id, cluster.meta.as_ref())
        .maybe("Spec", cluster.spec.as_ref().map(|s| spec(s).done()))
        .with("TLSInfo", json!({"TrustRoot": certificate.unwrap_or_default()}))
        .with("RootRotationInProgress", rotating)
        .with("DefaultAddrPool", cluster.default_address_pool.clone())
        .with("SubnetSize", cluster.subnet_size)
        .with("DataPathPort", cluster.vxlanudp_port)
        .done()
}

/// Renders a cluster spec.
pub fn spec(spec: &ClusterSpec) -> Fields {
    let orchestration = spec
        .orchestration
        .as_ref()
        .map(|o| json!({"TaskHistoryRetentionLimit": o.task_history_retention_limit}));
    let raft = spec.raft.as_ref().map(|raft| {
        json!({
            "SnapshotInterval": raft.snapshot_interval,
            "KeepOldSnapshots": raft.keep_old_snapshots,
            "LogEntriesForSlowFollowers": raft.log_entries_for_slow_followers,
            "ElectionTick": raft.election_tick,
            "HeartbeatTick": raft.heartbeat_tick,
        })
    });

    let heartbeat = spec.dispatcher.as_ref().map(|dispatcher| {
        let period = nanos(dispatcher.heartbeat_period.as_ref());
        Fields::default().maybe("HeartbeatPeriod", period).done()
    });
    let ca = spec.ca_config.as_ref().map(|ca| {
        let expiry = nanos(ca.node_cert_expiry.as_ref());
        let external: Vec<_> = ca.external_cas.iter().map(external_ca).collect();
        Fields::default()
            .maybe("NodeCertExpiry", expiry)
            .maybe("ExternalCAs", (!external.is_empty()).then(|| external.into()))
            .maybe("ForceRotate", (ca.force_rotate > 0).then(|| ca.force_rotate.into()))
            .done()
    });
    let log_driver = spec.task_defaults.as_ref().and_then(|d| d.log_driver.as_ref());
    let locked = spec.encryption_config.is_some_and(|e| e.auto_lock_managers);

    annotations(spec.annotations.as_ref())
        .maybe("Orchestration", orchestration)
        .maybe("Raft", raft)
        .maybe("Dispatcher", heartbeat)
        .maybe("CAConfig", ca)
        .maybe("TaskDefaults", log_driver.map(|d| json!({"LogDriver": driver(d)})))
        .with("EncryptionConfig", json!({"AutoLockManagers": locked}))
}

fn external_ca(authority: &ExternalCa) -> Value {
    json!({
        "Protocol": "cfssl",
        "URL": authority.url,
        "Options": authority.options,
        "CACert": String::from_utf8_lossy(&authority.ca_cert),
    })
}
