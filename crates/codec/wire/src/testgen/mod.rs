//! Generates random domain objects for tests. The same seed always produces the same objects.

mod access;
mod copies;
mod git;
mod ingress;
mod operation;
mod reboot;
mod release;
mod replication;
mod workload;

use std::sync::Arc;
use std::time::Duration;

use types::capabilities::Capabilities;
use types::cluster::{
    CaConfig, EncryptionKey, ExternalCa, JoinTokens, RaftConfig, RootCa, RootRotation,
};
use types::csi::{AccessMode, AccessType, PublishState, Sharing, VolumeInfo, VolumePublishStatus};
use types::entropy::SeededEntropy;
use types::network::{
    IpFamily, IpamConfig, IpamOptions, NetworkAttachment, NetworkAttachmentConfig,
};
use types::node::{
    Certificate, CsiInfo, EngineDescription, IssuanceState, Membership, NodeDescription,
    NodeStatus, Platform, PluginDescription, TlsInfo,
};
use types::task_state::ALL_STATES;
use types::{
    Annotations, Availability, Cluster, ClusterId, ClusterOptions, ClusterSpec, Config, ConfigId,
    ConfigSpec, Driver, Entropy, Extension, ExtensionId, GenericResource, IndexEntry, Labels, Meta,
    Network, NetworkId, NetworkSpec, Node, NodeId, NodeRole, NodeSpec, NodeState, Resource,
    ResourceId, Resources, Secret, SecretBytes, SecretId, SecretSpec, TaskState, Timestamp, Volume,
    VolumeId, VolumeSpec,
};

/// A source of random values.
#[derive(Debug, Clone)]
pub struct Gen(pub(super) SeededEntropy);

impl Gen {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self(SeededEntropy::new(seed))
    }

    /// Returns the underlying entropy, for generating IDs.
    pub fn entropy(&mut self) -> &mut dyn Entropy {
        &mut self.0
    }

    /// A boolean.
    pub fn flip(&mut self) -> bool {
        self.0.below(2) == 1
    }

    /// A number that is equally likely to be small or large.
    pub fn number(&mut self) -> u64 {
        match self.0.below(4) {
            0 => 0,
            1 => self.0.below(100),
            2 => u64::MAX,
            _ => self.0.next_u64(),
        }
    }

    pub(super) fn signed(&mut self) -> i64 {
        self.number().cast_signed()
    }

    pub(super) fn number_u32(&mut self) -> u32 {
        (self.number() >> 32) as u32
    }

    pub(super) fn number_i32(&mut self) -> i32 {
        self.number_u32().cast_signed()
    }

    /// A string that may be empty or contain non-ASCII characters.
    pub fn text(&mut self) -> String {
        const PIECES: [&str; 8] = ["a", "web", "-", "0", " ", "ü", "日本", "\n"];
        let length = self.0.below(5);
        let piece = |_| PIECES[self.0.below(PIECES.len() as u64) as usize];
        (0..length).map(piece).collect()
    }

    pub(super) fn texts(&mut self) -> Vec<String> {
        self.list(Self::text)
    }

    pub(super) fn bytes(&mut self) -> Vec<u8> {
        self.list(|g| g.number_u32() as u8)
    }

    fn secret_bytes(&mut self) -> SecretBytes {
        SecretBytes::new(self.bytes())
    }

    /// A list of up to three items.
    pub fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.0.below(4)).map(|_| item(self)).collect()
    }

    /// An optional value.
    pub fn maybe<T>(&mut self, item: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.flip().then(|| item(self))
    }

    /// One of `values`.
    pub fn pick<T: Clone>(&mut self, values: &[T]) -> T {
        values[self.0.below(values.len() as u64) as usize].clone()
    }

    /// Labels.
    pub fn labels(&mut self) -> Labels {
        self.list(|g| (g.text(), g.text())).into_iter().collect()
    }

    pub(super) fn duration(&mut self) -> Duration {
        Duration::from_nanos(self.number() >> 1)
    }

    /// A timestamp, which is often unset.
    pub fn timestamp(&mut self) -> Timestamp {
        Timestamp(self.number())
    }

    /// A task state.
    pub fn task_state(&mut self) -> TaskState {
        self.pick(&ALL_STATES)
    }

    pub(super) fn meta(&mut self) -> Meta {
        Meta { version: self.number(), created_at: self.timestamp(), updated_at: self.timestamp() }
    }

    pub(super) fn annotations(&mut self) -> Annotations {
        Annotations {
            name: self.text(),
            labels: self.labels(),
            indices: self.list(|g| IndexEntry { key: g.text(), val: g.text() }),
        }
    }

    pub(super) fn driver(&mut self) -> Driver {
        Driver { name: self.text(), options: self.labels() }
    }

    fn generic(&mut self) -> GenericResource {
        if self.flip() {
            GenericResource::Discrete { kind: self.text(), value: self.signed() }
        } else {
            GenericResource::Named { kind: self.text(), value: self.text() }
        }
    }

    /// Generic resources.
    pub fn generics(&mut self) -> Vec<GenericResource> {
        self.list(Self::generic)
    }

    pub(super) fn resources(&mut self) -> Resources {
        Resources {
            nano_cpus: self.signed(),
            memory_bytes: self.signed(),
            generic: self.generics(),
        }
    }
}

/// Clusters, secrets, configs, extensions and resources.
impl Gen {
    /// A cluster.
    pub fn cluster(&mut self) -> Cluster {
        Cluster {
            id: ClusterId::random(&mut self.0),
            meta: self.meta(),
            spec: self.cluster_spec(),
            root_ca: self.root_ca(),
            token_ages: types::token_expiry::TokenAges::default(),
            refused_joins: Vec::new(),
            network_bootstrap_keys: self.list(Self::encryption_key),
            encryption_key_lamport_clock: self.number(),
            blacklisted_certificates: self
                .list(|g| (g.text(), g.timestamp()))
                .into_iter()
                .collect(),
            unlock_keys: self.list(Self::encryption_key),
            fips: self.flip(),
            default_address_pool: self.texts(),
            subnet_size: self.number_u32(),
            vxlan_udp_port: self.number_u32(),
            feature_level: self.pick(&[types::level::PREVIOUS, types::level::NEWEST]),
            volume_policy: types::claim::VolumePolicy::Warn,
            recoveries: 0,
            reboots: types::reboot::Reboots::default(),
            keep_images: false,
            keep_removed: None,
            remove_down_nodes_after: None,
            traffic_encryption: types::data_path::TrafficEncryption::Off,
            wants_encryption: None,
            kept_logs: types::kept_logs::KeptLogs::default(),
            mutes: Vec::new(),
            clock_leads: Vec::new(),
            traffic_key_generation: 0,
        }
    }

    fn cluster_spec(&mut self) -> ClusterSpec {
        ClusterSpec {
            annotations: self.annotations(),
            task_history_retention_limit: self.signed(),
            raft: RaftConfig {
                snapshot_interval: self.number(),
                keep_old_snapshots: self.number(),
                log_entries_for_slow_followers: self.number(),
                heartbeat_tick: self.number_u32(),
                election_tick: self.number_u32(),
            },
            heartbeat_period: self.maybe(Self::duration),
            ca: CaConfig {
                node_cert_expiry: self.maybe(Self::duration),
                external_cas: self.list(|g| ExternalCa {
                    url: g.text(),
                    options: g.labels(),
                    ca_cert: g.bytes(),
                }),
                signing_ca_cert: self.bytes(),
                signing_ca_key: self.secret_bytes(),
                force_rotate: self.number(),
            },
            default_log_driver: self.maybe(Self::driver).map(Arc::new),
            auto_lock_managers: self.flip(),
            options: ClusterOptions {
                strategy: self.strategy(),
                preemption: self.flip(),
                rebalancing: self.maybe(|g| types::options::Rebalancing {
                    service: g.maybe(|g| types::ServiceId::random(&mut g.0)),
                    moves_left: 7,
                    asked_at: g.timestamp(),
                }),
            },
        }
    }

    fn root_ca(&mut self) -> RootCa {
        RootCa {
            ca_key: self.secret_bytes(),
            ca_cert: self.bytes(),
            ca_cert_hash: self.text(),
            join_tokens: JoinTokens { worker: self.text(), manager: self.text() },
            root_rotation: self.maybe(|g| RootRotation {
                ca_cert: g.bytes(),
                ca_key: g.secret_bytes(),
                cross_signed_ca_cert: g.bytes(),
            }),
            last_forced_rotation: self.number(),
        }
    }

    fn encryption_key(&mut self) -> EncryptionKey {
        EncryptionKey {
            subsystem: self.text(),
            algorithm: self.number_i32(),
            key: self.secret_bytes(),
            lamport_time: self.number(),
        }
    }

    /// A secret.
    pub fn secret(&mut self) -> Secret {
        Secret {
            id: SecretId::random(&mut self.0),
            meta: self.meta(),
            spec: SecretSpec {
                annotations: self.annotations(),
                data: self.secret_bytes(),
                templating: self.maybe(Self::driver),
                driver: self.maybe(Self::driver),
            },
            internal: self.flip(),
        }
    }

    /// A config.
    pub fn config(&mut self) -> Config {
        Config {
            id: ConfigId::random(&mut self.0),
            meta: self.meta(),
            spec: ConfigSpec {
                annotations: self.annotations(),
                data: self.bytes().into(),
                templating: self.maybe(Self::driver),
            },
        }
    }

    /// An extension.
    pub fn extension(&mut self) -> Extension {
        Extension {
            id: ExtensionId::random(&mut self.0),
            meta: self.meta(),
            annotations: self.annotations(),
            description: self.text(),
        }
    }

    /// A volume claim.
    pub fn claim(&mut self) -> types::Claim {
        types::Claim {
            id: types::ClaimId::random(&mut self.0),
            meta: self.meta(),
            volume: self.text(),
            slot: self.number(),
            node: NodeId::random(&mut self.0),
            pinned: self.flip(),
            created: self.flip(),
            left_by: Some(self.text()).filter(|service| !service.is_empty()),
            former_writers: self.list(|g| types::claim::FormerWriter {
                stack: g.text(),
                service: g.text(),
                image: g.text(),
                source: g.text(),
                host_path: g.text(),
            }),
            left_on: self.list(|g| NodeId::random(&mut g.0)),
            generation: types::generation::Generation {
                number: self.number(),
                origin: self.text(),
                epoch: self.number(),
            },
            writers: self.list(|g| types::writer::Writer {
                service: g.text(),
                image: g.text(),
                started_at: g.timestamp(),
                task_created_at: g.timestamp(),
                has_run: g.flip(),
            }),
            history: self.data_history(),
            abandoned: self.list(|g| types::claim::AbandonedCopy {
                node: NodeId::random(&mut g.0),
                backup_time: g.timestamp(),
            }),
        }
    }

    /// The volumes of a node.
    pub fn inventory(&mut self) -> types::Inventory {
        types::Inventory {
            id: NodeId::random(&mut self.0),
            meta: self.meta(),
            local: self.texts().into_iter().collect(),
            shared: self.texts().into_iter().collect(),
            empty: self.texts().into_iter().collect(),
            unnamed: self.texts().into_iter().collect(),
            network_mounts: self.texts().into_iter().collect(),
            paths: self.texts().into_iter().zip([true, false].into_iter().cycle()).collect(),
            is_disk_full: self.pick(&[false, true]),
            generations: self.generations(),
            replication: self.replication_report(),
        }
    }

    fn generations(&mut self) -> types::generation::ReportedGenerations {
        let records = self.list(|g| {
            let record = types::generation::CopyRecord {
                generation: g.number(),
                holder: NodeId::random(&mut g.0),
                is_current: g.flip(),
                origin: g.text(),
                resumed_in: g.number(),
            };
            ((g.text(), g.number()), record)
        });
        types::generation::ReportedGenerations {
            epoch: self.number(),
            records: records.into_iter().collect(),
            in_use: self.texts().into_iter().collect(),
            last_writes: self.list(|g| (g.text(), g.timestamp())).into_iter().collect(),
        }
    }

    /// A stored image.
    pub fn stored_image(&mut self) -> types::StoredImage {
        use types::image::{
            Blob, Builder, ImageKind, Manifest, ProjectBuild, ReplacedBuild, Sha256,
        };
        let blob = |g: &mut Self| Blob {
            digest: Sha256(std::array::from_fn(|_| g.pick(&[0, 1, 0xab, 0xff]))),
            size_bytes: g.number(),
        };
        let build = |g: &mut Self| ProjectBuild {
            revision: g.text(),
            checkout: g.text(),
            inputs: g.text(),
            builder: g.pick(&Builder::ALL),
            replaced: g.list(|g| ReplacedBuild {
                reference: g.text(),
                revision: g.text(),
                checkout: g.text(),
                tagged_at: g.timestamp(),
            }),
            tagged_at: g.maybe(Self::timestamp),
            staged_at: g.maybe(Self::timestamp),
        };
        types::StoredImage {
            is_explicit: self.flip(),
            builds: self.list(|g| (g.text(), build(g))).into_iter().collect(),
            released_by: self.ordered(|g| g.text()),
            id: types::ImageId::random(&mut self.0),
            meta: self.meta(),
            kind: self.pick(&[ImageKind::Tagged, ImageKind::Untagged, ImageKind::Copy]),
            manifest: Manifest {
                name: self.text(),
                platform: types::node::Platform { architecture: self.text(), os: self.text() },
                config: blob(self),
                layers: self.list(blob),
                entries: self.list(|g| types::image::ListEntry {
                    platform: types::node::Platform { architecture: g.text(), os: g.text() },
                    config: blob(g),
                    layers: g.list(blob),
                }),
            },
        }
    }

    /// A resource.
    pub fn resource(&mut self) -> Resource {
        Resource {
            id: ResourceId::random(&mut self.0),
            meta: self.meta(),
            annotations: self.annotations(),
            kind: self.text(),
            payload_type_url: self.text(),
            payload: self.bytes().into(),
        }
    }
}

/// Nodes.
impl Gen {
    /// A node.
    pub fn node(&mut self) -> Node {
        Node {
            id: NodeId::random(&mut self.0),
            meta: self.meta(),
            spec: NodeSpec {
                annotations: self.annotations(),
                desired_role: self.role(),
                membership: self.pick(&[Membership::Pending, Membership::Accepted]),
                availability: self.availability(),
            },
            description: self.maybe(Self::description).map(Arc::new),
            status: NodeStatus {
                state: self.pick(&[
                    NodeState::Unknown,
                    NodeState::Down,
                    NodeState::Ready,
                    NodeState::Disconnected,
                ]),
                message: self.text(),
                addr: self.text(),
            },
            certificate: self.certificate(),
            role: self.role(),
            attachments: self.list(Self::attachment),
            vxlan_udp_port: self.number_u32(),
            spec_since: None,
            data_path: types::data_path::DataPath::default(),
            reboot: types::reboot::NodeReboot::default(),
            outages: types::impairment::Outages::default(),
        }
    }

    fn role(&mut self) -> NodeRole {
        self.pick(&[NodeRole::Worker, NodeRole::Manager])
    }

    fn availability(&mut self) -> Availability {
        self.pick(&[Availability::Active, Availability::Pause, Availability::Drain])
    }

    /// A node description.
    pub fn description(&mut self) -> NodeDescription {
        NodeDescription {
            hostname: self.text(),
            platform: self.platform(),
            resources: self.resources(),
            engine: EngineDescription {
                version: self.text(),
                labels: self.labels(),
                plugins: Capabilities::from_iter(
                    self.list(|g| PluginDescription { kind: g.text(), name: g.text() }),
                ),
            },
            tls_info: self.maybe(|g| TlsInfo {
                trust_root: g.bytes(),
                cert_issuer_subject: g.bytes(),
                cert_issuer_public_key: g.bytes(),
            }),
            fips: self.flip(),
            csi: self.list(|g| CsiInfo {
                plugin_name: g.text(),
                node_id: g.text(),
                max_volumes_per_node: g.signed(),
                accessible_topology: g.maybe(Self::labels),
            }),
        }
    }

    pub(super) fn platform(&mut self) -> Platform {
        Platform { architecture: self.text(), os: self.text() }
    }

    fn certificate(&mut self) -> Certificate {
        Certificate {
            role: self.role(),
            csr: self.bytes(),
            state: self.pick(&[
                IssuanceState::Unknown,
                IssuanceState::Renew,
                IssuanceState::Pending,
                IssuanceState::Issued,
                IssuanceState::Failed,
                IssuanceState::Rotate,
            ]),
            err: self.text(),
            certificate: self.bytes(),
            cn: self.text(),
            previous_key: Vec::new(),
        }
    }
}

/// Networks and volumes.
impl Gen {
    /// A network.
    pub fn network(&mut self) -> Network {
        Network {
            id: NetworkId::random(&mut self.0),
            meta: self.meta(),
            spec: NetworkSpec {
                annotations: self.annotations(),
                driver: self.maybe(Self::driver),
                ipv6_enabled: self.flip(),
                internal: self.flip(),
                ipam: self.maybe(Self::ipam),
                attachable: self.flip(),
                ingress: self.flip(),
                config_from: self.maybe(Self::text),
            },
            driver_state: self.maybe(Self::driver),
            ipam: self.maybe(Self::ipam),
            pending_delete: self.flip(),
        }
    }

    fn ipam(&mut self) -> IpamOptions {
        IpamOptions {
            driver: self.maybe(Self::driver),
            configs: self.list(|g| IpamConfig {
                family: g.pick(&[IpFamily::Unknown, IpFamily::V4, IpFamily::V6]),
                subnet: g.text(),
                range: g.text(),
                gateway: g.text(),
                reserved: g.labels(),
            }),
        }
    }

    pub(super) fn attachment(&mut self) -> NetworkAttachment {
        NetworkAttachment {
            network: Arc::new(self.network()),
            addresses: self.texts(),
            aliases: self.texts(),
            driver_attachment_opts: self.labels(),
        }
    }

    pub(super) fn attachment_config(&mut self) -> NetworkAttachmentConfig {
        NetworkAttachmentConfig {
            target: self.text(),
            aliases: self.texts(),
            addresses: self.texts(),
            driver_attachment_opts: self.labels(),
        }
    }

    /// A volume.
    pub fn volume(&mut self) -> Volume {
        Volume {
            id: VolumeId::random(&mut self.0),
            meta: self.meta(),
            spec: self.volume_spec(),
            publish_status: self.list(|g| VolumePublishStatus {
                node_id: NodeId::random(&mut g.0),
                state: g.pick(&[
                    PublishState::PendingPublish,
                    PublishState::Published,
                    PublishState::PendingNodeUnpublish,
                    PublishState::PendingUnpublish,
                ]),
                publish_context: g.labels(),
                message: g.text(),
            }),
            info: self.maybe(|g| VolumeInfo {
                capacity_bytes: g.signed(),
                volume_context: g.labels(),
                volume_id: g.text(),
                accessible_topology: g.list(Self::labels),
            }),
            pending_delete: self.flip(),
        }
    }

    fn volume_spec(&mut self) -> VolumeSpec {
        let sharing = [Sharing::None, Sharing::ReadOnly, Sharing::OneWriter, Sharing::All];
        let access = if self.flip() {
            AccessType::Block
        } else {
            AccessType::Mount { fs_type: self.text(), flags: self.texts() }
        };
        VolumeSpec {
            annotations: self.annotations(),
            group: self.text(),
            driver: self.driver(),
            access_mode: AccessMode {
                multi_node: self.flip(),
                sharing: self.pick(&sharing),
                access,
            },
            secrets: self.list(|g| (g.text(), SecretId::random(&mut g.0))),
            requisite_topologies: self.list(Self::labels),
            preferred_topologies: self.list(Self::labels),
            required_bytes: self.signed(),
            limit_bytes: self.signed(),
            availability: self.availability(),
        }
    }
}
