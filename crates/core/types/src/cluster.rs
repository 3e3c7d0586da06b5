//! The cluster object: settings, root of trust, join tokens.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::claim::VolumePolicy;
use crate::data_path::TrafficEncryption;
use crate::id::ClusterId;
use crate::meta::{Annotations, Driver, Labels, Meta};
use crate::options::ClusterOptions;
use crate::reboot::Reboots;
use crate::secret::SecretBytes;
use crate::time::Timestamp;
use crate::token_expiry::{RefusedJoin, TokenAges};

/// Name of the one cluster object.
pub const CLUSTER_NAME: &str = "default";

/// Settings of a cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterSpec {
    /// Name (always [`CLUSTER_NAME`]) and labels.
    pub annotations: Annotations,
    /// Old tasks kept per slot; negative keeps all.
    pub task_history_retention_limit: i64,
    /// Settings of the replicated log.
    pub raft: RaftConfig,
    /// The interval of node heartbeats; `None` for the default.
    pub heartbeat_period: Option<Duration>,
    /// Settings of the certificate authority.
    pub ca: CaConfig,
    /// The log driver of tasks that do not specify one.
    pub default_log_driver: Option<Arc<Driver>>,
    /// Managers need the unlock key after a restart.
    pub auto_lock_managers: bool,
    /// The settings that extend SwarmKit's spec.
    pub options: ClusterOptions,
}

/// Settings of the replicated log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RaftConfig {
    /// Log entries between snapshots.
    pub snapshot_interval: u64,
    /// Old snapshots kept.
    pub keep_old_snapshots: u64,
    /// Log entries kept behind a snapshot for slow followers.
    pub log_entries_for_slow_followers: u64,
    /// Ticks between heartbeats of the leader.
    pub heartbeat_tick: u32,
    /// Ticks without a heartbeat before an election.
    pub election_tick: u32,
}

/// Settings of the certificate authority.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CaConfig {
    /// The validity period of node certificates; `None` for the default of 90 days.
    pub node_cert_expiry: Option<Duration>,
    /// External authorities.
    pub external_cas: Vec<ExternalCa>,
    /// Root certificate to rotate to, PEM.
    pub signing_ca_cert: Vec<u8>,
    /// Its key, PEM.
    pub signing_ca_key: SecretBytes,
    /// Incrementing this counter starts a root rotation.
    pub force_rotate: u64,
}

/// An external authority that speaks the CFSSL protocol.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExternalCa {
    /// The URL of the signing endpoint.
    pub url: String,
    /// Protocol options.
    pub options: Labels,
    /// Root it signs for, PEM.
    pub ca_cert: Vec<u8>,
}

/// The cluster object; there is exactly one.
#[derive(Debug, Clone, PartialEq)]
pub struct Cluster {
    /// Id; the organisation of every certificate.
    pub id: ClusterId,
    /// Version and timestamps.
    pub meta: Meta,
    /// Settings.
    pub spec: ClusterSpec,
    /// Root of trust and join tokens.
    pub root_ca: RootCa,
    /// The ages of the join tokens, and the previous tokens.
    pub token_ages: TokenAges,
    /// Attempts to join with an expired token. Some may be outdated.
    pub refused_joins: Vec<RefusedJoin>,
    /// Keys of the data plane.
    pub network_bootstrap_keys: Vec<EncryptionKey>,
    /// The Lamport clock that orders those keys.
    pub encryption_key_lamport_clock: u64,
    /// The IDs of removed nodes, each with the time until which its certificate must be rejected.
    pub blacklisted_certificates: BTreeMap<String, Timestamp>,
    /// Keys that unlock managers.
    pub unlock_keys: Vec<EncryptionKey>,
    /// Whether the cluster requires FIPS-approved algorithms.
    pub fips: bool,
    /// For how long logs are kept, and on which managers.
    pub kept_logs: crate::kept_logs::KeptLogs,
    /// The muted problems. Some mutes may have ended.
    pub mutes: Vec<crate::webhook::Mute>,
    /// How far cluster time has been ahead of the wall clock, oldest period first.
    pub clock_leads: Vec<crate::clock::ClockLead>,
    /// The address pools from which subnets are allocated.
    pub default_address_pool: Vec<String>,
    /// The prefix length of those subnets.
    pub subnet_size: u32,
    /// UDP port of the overlay; 0 is the default, 4789.
    pub vxlan_udp_port: u32,
    /// Whether all traffic between tasks is encrypted.
    pub traffic_encryption: TrafficEncryption,
    /// Whether the cluster is to encrypt as soon as its nodes can. It is `None` in an upgraded
    /// cluster until an admin turns encryption off.
    pub wants_encryption: Option<bool>,
    /// Incrementing this counter makes every node rotate its WireGuard key.
    pub traffic_key_generation: u64,
    /// The feature level that every manager supports; rises only when all do.
    pub feature_level: u32,
    /// Whether tasks wait for the nodes of their volumes.
    pub volume_policy: VolumePolicy,
    /// How often the cluster state was restored or forced, and so may have lost changes.
    pub recoveries: u64,
    /// The reboot window and queue.
    pub reboots: Reboots,
    /// Whether managers keep a copy of the registry images of services.
    pub keep_images: bool,
    /// How long removed volumes are kept; `None` for the default, and zero for not at all.
    pub keep_removed: Option<Duration>,
    /// After how long a worker that is down and holds no data is removed; `None` for never.
    pub remove_down_nodes_after: Option<Duration>,
}

impl Cluster {
    /// Creates a cluster without a root CA or keys.
    pub fn new(id: ClusterId, spec: ClusterSpec) -> Self {
        Self {
            id,
            meta: Meta::default(),
            spec,
            root_ca: RootCa::default(),
            token_ages: TokenAges::default(),
            refused_joins: Vec::new(),
            network_bootstrap_keys: Vec::new(),
            encryption_key_lamport_clock: 0,
            blacklisted_certificates: BTreeMap::new(),
            unlock_keys: Vec::new(),
            fips: false,
            kept_logs: crate::kept_logs::KeptLogs::default(),
            mutes: Vec::new(),
            clock_leads: Vec::new(),
            default_address_pool: Vec::new(),
            subnet_size: 0,
            vxlan_udp_port: 0,
            traffic_encryption: TrafficEncryption::Off,
            wants_encryption: None,
            traffic_key_generation: 0,
            feature_level: 0,
            volume_policy: VolumePolicy::default(),
            recoveries: 0,
            reboots: Reboots::default(),
            keep_images: false,
            keep_removed: None,
            remove_down_nodes_after: None,
        }
    }
}

/// Root of trust.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RootCa {
    /// Signing key, PEM.
    pub ca_key: SecretBytes,
    /// Root certificate bundle, PEM; join tokens hash these exact bytes.
    pub ca_cert: Vec<u8>,
    /// SHA-256 of the bundle as join tokens carry it.
    pub ca_cert_hash: String,
    /// Join tokens.
    pub join_tokens: JoinTokens,
    /// The root rotation in progress.
    pub root_rotation: Option<RootRotation>,
    /// The value of [`CaConfig::force_rotate`] at the last forced rotation.
    pub last_forced_rotation: u64,
}

/// Secrets that let machines join.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct JoinTokens {
    /// Joins as a worker.
    pub worker: String,
    /// Joins as a manager.
    pub manager: String,
}

impl std::fmt::Debug for JoinTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JoinTokens { <redacted> }")
    }
}

/// A root rotation in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RootRotation {
    /// New root, PEM.
    pub ca_cert: Vec<u8>,
    /// Its key, PEM.
    pub ca_key: SecretBytes,
    /// New root signed by the old one, PEM.
    pub cross_signed_ca_cert: Vec<u8>,
}

/// A symmetric key handed to nodes or managers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EncryptionKey {
    /// The subsystem that uses the key.
    pub subsystem: String,
    /// SwarmKit's number of the algorithm (0 is AES-128-GCM).
    pub algorithm: i32,
    /// Key bytes.
    pub key: SecretBytes,
    /// Orders keys of one subsystem.
    pub lamport_time: u64,
}
