//! Lists the cluster state as snapshot items, and rebuilds it from them.

use std::sync::Arc;

use types::{ServiceId, ServiceSpec};

use crate::action::Object;
use crate::state::{Revision, State};
use crate::tasks::TaskTable;

/// One item of a snapshot. Revisions precede the tasks that refer to them.
#[derive(Debug, Clone)]
pub enum SnapshotItem {
    /// An object, including its metadata.
    Object(Object),
    /// A spec version of a service that is still in use.
    Revision {
        /// Service.
        service: ServiceId,
        /// Spec version.
        version: u64,
        /// Spec.
        spec: Arc<ServiceSpec>,
    },
}

/// The items of a snapshot do not form a valid state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The snapshot contains an object twice.
    #[error("the image holds {0} twice")]
    Twice(String),
}

/// Rebuilds a state from snapshot items.
#[derive(Debug, Default)]
pub struct StateBuilder {
    state: State,
}

impl State {
    /// Returns all items, in an order that [`StateBuilder`] can load.
    pub fn snapshot_items(&self) -> impl Iterator<Item = SnapshotItem> {
        let tasks = self.tasks.iter().cloned().map(Object::Task);
        self.snapshot_items_without_tasks().chain(tasks.map(SnapshotItem::Object))
    }

    /// Returns all items except the tasks, for [`StateBuilder::finish_as`].
    pub fn snapshot_items_without_tasks(&self) -> impl Iterator<Item = SnapshotItem> {
        let revisions =
            self.revisions.iter().map(|((service, version), revision)| SnapshotItem::Revision {
                service: *service,
                version: *version,
                spec: revision.spec.clone(),
            });

        let objects = std::iter::empty()
            .chain(self.clusters.iter().cloned().map(Object::Cluster))
            .chain(self.nodes.iter().cloned().map(Object::Node))
            .chain(self.services.iter().cloned().map(Object::Service))
            .chain(self.networks.iter().cloned().map(Object::Network))
            .chain(self.secrets.iter().cloned().map(Object::Secret))
            .chain(self.configs.iter().cloned().map(Object::Config))
            .chain(self.volumes.iter().cloned().map(Object::Volume))
            .chain(self.extensions.iter().cloned().map(Object::Extension))
            .chain(self.resources.iter().cloned().map(Object::Resource))
            .chain(self.users.iter().cloned().map(Object::User))
            .chain(self.stacks.iter().cloned().map(Object::Stack))
            .chain(self.user_authorities.iter().cloned().map(Object::UserAuthority))
            .chain(self.variables.iter().cloned().map(Object::ProjectVariables))
            .chain(self.webhooks.iter().cloned().map(Object::Webhook))
            .chain(self.releases.iter().cloned().map(Object::Release))
            .chain(self.git_sources.iter().cloned().map(Object::GitSource))
            .chain(self.replication_groups.iter().cloned().map(Object::ReplicationGroup))
            .chain(self.claims.iter().cloned().map(Object::Claim))
            .chain(self.inventories.iter().cloned().map(Object::Inventory))
            .chain(self.ingresses.iter().cloned().map(Object::Ingress))
            .chain(self.proxies.iter().cloned().map(Object::Proxy))
            .chain(self.host_certificates.iter().cloned().map(Object::HostCertificate))
            .chain(self.stored_images.iter().cloned().map(Object::StoredImage))
            .chain(self.targets.iter().cloned().map(Object::Target))
            .chain(self.operations.iter().cloned().map(Object::Operation));

        revisions.chain(objects.map(SnapshotItem::Object))
    }
}

impl StateBuilder {
    /// Creates an empty builder.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an item.
    ///
    /// # Errors
    /// Fails if the object has already been added.
    pub fn add(&mut self, item: SnapshotItem) -> Result<(), LoadError> {
        match item {
            SnapshotItem::Revision { service, version, spec } => {
                self.state.revisions.insert((service, version), Revision { spec, tasks: 0 });
                Ok(())
            }
            SnapshotItem::Object(object) => self.add_object(object),
        }
    }

    fn add_object(&mut self, object: Object) -> Result<(), LoadError> {
        let state = &mut self.state;
        macro_rules! load {
            ($table:ident, $row:expr) => {{
                let row = $row;
                state.time = state.time.max(row.meta.updated_at);
                if state.$table.get(row.id).is_some() {
                    return Err(LoadError::Twice(row.id.to_string()));
                }
                state.digest.add(&*row);
                state.$table.load(row);
            }};
        }

        match object {
            Object::Cluster(row) => load!(clusters, row),
            Object::Node(row) => load!(nodes, row),
            Object::Service(row) => {
                state.keep_revision(&row);
                state.ports.insert(&row);
                load!(services, row);
            }
            Object::Task(row) => {
                let row = Arc::new(state.shared(Arc::unwrap_or_clone(row)));
                state.count_task(&row, true);
                load!(tasks, row);
            }
            Object::Network(row) => load!(networks, row),
            Object::Secret(row) => load!(secrets, row),
            Object::Config(row) => load!(configs, row),
            Object::Volume(row) => load!(volumes, row),
            Object::Extension(row) => load!(extensions, row),
            Object::Resource(row) => load!(resources, row),
            Object::User(row) => load!(users, row),
            Object::Stack(row) => load!(stacks, row),
            Object::UserAuthority(row) => load!(user_authorities, row),
            Object::ProjectVariables(row) => load!(variables, row),
            Object::Webhook(row) => load!(webhooks, row),
            Object::Release(row) => load!(releases, row),
            Object::GitSource(row) => load!(git_sources, row),
            Object::ReplicationGroup(row) => load!(replication_groups, row),
            Object::Claim(row) => {
                state.claim_index.insert(&row);
                load!(claims, row);
            }
            Object::Inventory(row) => load!(inventories, row),
            Object::Ingress(row) => load!(ingresses, row),
            Object::Proxy(row) => load!(proxies, row),
            Object::HostCertificate(row) => load!(host_certificates, row),
            Object::StoredImage(row) => load!(stored_images, row),
            Object::Target(row) => load!(targets, row),
            Object::Operation(row) => load!(operations, row),
        }
        Ok(())
    }

    /// Returns the state that consists of the added items, at `version`.
    pub fn finish(self, version: u64) -> State {
        State { version, ..self.state }
    }

    /// Returns an edited copy of `source` for read-only use. The added items must not include
    /// tasks. Instead, `tasks` is the result of [`TaskTable::map`] on the task table of `source`.
    /// The digest of the copy does not cover the tasks.
    pub fn finish_as(self, source: &State, tasks: TaskTable) -> State {
        debug_assert!(self.state.tasks.is_empty(), "tasks are given as a table");
        let counted = self.state.revisions.iter().map(|(key, revision)| {
            let tasks = source.revisions.get(key).map_or(0, |r| r.tasks);
            let spec = revision.spec.clone();
            (*key, Revision { spec, tasks })
        });
        State {
            version: source.version,
            time: source.time,
            revisions: counted.collect(),
            tasks,
            ..self.state
        }
    }
}
