//! The cluster state at one version, and queries on it.

use std::sync::Arc;

use imbl::OrdMap;
use types::access::{Stack, User, UserAuthority};
use types::git::GitSource;
use types::release::Release;
use types::variables::ProjectVariables;
use types::webhook::Webhook;
use types::{
    Claim, Cluster, Config, ConfigId, Extension, Inventory, Network, NetworkId, Node, NodeId,
    Resource, Secret, SecretId, Service, ServiceId, ServiceSpec, StoredImage, Timestamp, Volume,
};

use crate::digest::Digest;
use crate::ports::PortIndex;
use crate::table::Table;
use crate::tasks::TaskTable;
use crate::volumes::ClaimIndex;

/// A spec version of a service that something still uses.
#[derive(Debug, Clone, PartialEq)]
pub struct Revision {
    /// The spec.
    pub spec: Arc<ServiceSpec>,
    /// The number of tasks that use it.
    pub tasks: usize,
}

/// The cluster state at one version. Cloning is O(1), and later changes do not affect a clone.
/// Equality also compares the indexes.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    pub(crate) version: u64,
    pub(crate) time: Timestamp,
    pub(crate) digest: Digest,
    pub(crate) clusters: Table<Cluster>,
    pub(crate) nodes: Table<Node>,
    pub(crate) services: Table<Service>,
    pub(crate) tasks: TaskTable,
    pub(crate) networks: Table<Network>,
    pub(crate) secrets: Table<Secret>,
    pub(crate) configs: Table<Config>,
    pub(crate) volumes: Table<Volume>,
    pub(crate) extensions: Table<Extension>,
    pub(crate) resources: Table<Resource>,
    pub(crate) users: Table<User>,
    pub(crate) stacks: Table<Stack>,
    pub(crate) user_authorities: Table<UserAuthority>,
    pub(crate) variables: Table<ProjectVariables>,
    pub(crate) webhooks: Table<Webhook>,
    pub(crate) releases: Table<Release>,
    pub(crate) git_sources: Table<GitSource>,
    pub(crate) claims: Table<Claim>,
    pub(crate) inventories: Table<Inventory>,
    pub(crate) ingresses: Table<types::ingress::Ingress>,
    pub(crate) proxies: Table<types::ingress::Proxy>,
    pub(crate) host_certificates: Table<types::ingress::HostCertificate>,
    pub(crate) stored_images: Table<StoredImage>,
    pub(crate) targets: Table<types::Target>,
    pub(crate) replication_groups: Table<types::replication::ReplicationGroup>,
    pub(crate) operations: Table<types::Operation>,
    pub(crate) revisions: OrdMap<(ServiceId, u64), Revision>,
    pub(crate) ports: PortIndex,
    pub(crate) claim_index: ClaimIndex,
}

impl State {
    /// Returns the version of the last applied transaction, or 0 before the first.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the time of the last transaction. It never decreases, even if the managers' clocks
    /// disagree, so creation times follow the order of creation.
    pub fn time(&self) -> Timestamp {
        self.time
    }

    /// Returns the timestamp for the next transaction: `now`, or just after the last one if that is
    /// later.
    pub fn next_timestamp(&self, now: Timestamp) -> Timestamp {
        now.max(Timestamp(self.time.0.saturating_add(1)))
    }

    /// Returns how far cluster time has been ahead of the wall clock, oldest period first.
    pub fn clock_leads(&self) -> &[types::clock::ClockLead] {
        self.cluster().map_or(&[], |cluster| &cluster.clock_leads)
    }

    /// Converts the time of a record to that of the wall clock, for schedules and for users.
    pub fn wall_time(&self, time: Timestamp) -> Timestamp {
        types::clock::wall_time(self.clock_leads(), time)
    }

    /// Converts a present or future time of the wall clock, to compare it with those of records.
    pub fn cluster_time(&self, wall: Timestamp) -> Timestamp {
        wall.plus(types::clock::current_lead(self.clock_leads()))
    }

    /// Returns the cluster object, once the first leader has created it.
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.clusters.iter().next()
    }

    /// The cluster table.
    pub fn clusters(&self) -> &Table<Cluster> {
        &self.clusters
    }

    /// Nodes.
    pub fn nodes(&self) -> &Table<Node> {
        &self.nodes
    }

    /// Returns a node's display name: its host name if known, otherwise its ID.
    pub fn node_name(&self, id: NodeId) -> String {
        let name = self.nodes.get(id).map(|node| node.hostname());
        let name = name.filter(|name| !name.is_empty());
        name.map_or_else(|| id.to_string(), str::to_owned)
    }

    /// Whether a node is down or has been removed.
    pub fn is_node_lost(&self, id: NodeId) -> bool {
        let node = self.nodes.get(id);
        node.is_none_or(|node| node.status.state == types::NodeState::Down)
    }

    /// Whether a task is still wanted on a node that is down. Its last reported state is stale.
    pub fn is_stranded(&self, task: &types::Task) -> bool {
        let node = task.node_id.filter(|_| task.is_active() && task.is_runnable());
        let node = node.and_then(|id| self.nodes.get(id));
        node.is_some_and(|node| node.status.state == types::NodeState::Down)
    }

    /// Whether a task of a global service stays on a node that is down. It is not missing from its
    /// service, which is meant to run only on the other nodes.
    pub fn is_absent_global(&self, task: &types::Task) -> bool {
        task.service_spec.mode == types::ServiceMode::Global && self.is_stranded(task)
    }

    /// Services.
    pub fn services(&self) -> &Table<Service> {
        &self.services
    }

    /// Tasks.
    pub fn tasks(&self) -> &TaskTable {
        &self.tasks
    }

    /// Networks.
    pub fn networks(&self) -> &Table<Network> {
        &self.networks
    }

    /// Secrets.
    pub fn secrets(&self) -> &Table<Secret> {
        &self.secrets
    }

    /// Configs.
    pub fn configs(&self) -> &Table<Config> {
        &self.configs
    }

    /// Cluster volumes.
    pub fn volumes(&self) -> &Table<Volume> {
        &self.volumes
    }

    /// Extensions.
    pub fn extensions(&self) -> &Table<Extension> {
        &self.extensions
    }

    /// Resources.
    pub fn resources(&self) -> &Table<Resource> {
        &self.resources
    }

    /// The images that the managers store.
    pub fn stored_images(&self) -> &Table<StoredImage> {
        &self.stored_images
    }

    /// The spec of a service at a spec version, as long as a task or a rollback may need it.
    pub fn revision(&self, service: ServiceId, version: u64) -> Option<&Revision> {
        self.revisions.get(&(service, version))
    }

    /// Services that use a secret.
    pub fn services_using_secret(&self, id: SecretId) -> impl Iterator<Item = &Arc<Service>> {
        self.services.iter().filter(move |s| {
            let container = s.spec.task.container();
            container.is_some_and(|c| c.secrets.iter().any(|r| r.secret_id == id))
        })
    }

    /// Services that use a config.
    pub fn services_using_config(&self, id: ConfigId) -> impl Iterator<Item = &Arc<Service>> {
        self.services.iter().filter(move |s| {
            let container = s.spec.task.container();
            container.is_some_and(|c| c.configs.iter().any(|r| r.config_id == id))
        })
    }

    /// Finds the network of an attachment by ID or name. Returns `None` for node-local networks.
    pub fn attached_network(&self, target: &str) -> Option<&Arc<Network>> {
        let by_id = target.parse().ok().and_then(|id| self.networks.get(id));
        by_id.or_else(|| self.networks.by_name(target).next())
    }

    /// Services that attach to a network.
    pub fn services_using_network(&self, id: NetworkId) -> impl Iterator<Item = &Arc<Service>> {
        let is_it = move |target: &str| self.attached_network(target).is_some_and(|n| n.id == id);
        self.services.iter().filter(move |s| s.spec.attachments().iter().any(|n| is_it(&n.target)))
    }
}
