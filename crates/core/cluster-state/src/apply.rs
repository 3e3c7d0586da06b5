//! Applies transactions, which are the only means of changing the cluster state.

use std::sync::Arc;

use types::network::NetworkAttachment;
use types::service::{Endpoint, EndpointSpec};
use types::task::{TaskStatus, message};
use types::{
    Driver, Meta, NetworkId, Node, Resource, Service, ServiceId, ServiceSpec, Task, TaskId,
    TaskState, Timestamp,
};

use crate::action::{Action, Key, NewTask, Object, Transaction};
use crate::change::{Change, Commit, Diff};
use crate::error::ApplyError;
use crate::record::Record;
use crate::state::{Revision, State};
use crate::table::{Replaced, Table};

impl State {
    /// Applies all actions of a transaction, or none.
    ///
    /// # Errors
    /// Returns the error of the first invalid action, and leaves the state unchanged. Before a
    /// proposal, the leader rejects the transaction. For a committed entry, an error means that the
    /// managers have diverged, and this manager must stop.
    pub fn apply(&mut self, tx: &Transaction) -> Result<Commit, ApplyError> {
        let (next, commit) = self.clone().applied(tx)?;
        *self = next;
        Ok(commit)
    }

    /// Like [`apply`](Self::apply), but consumes the state, which is lost on an error. Unshared
    /// tree nodes are changed in place, so a series of transactions copies each of them at most
    /// once.
    ///
    /// # Errors
    /// As [`apply`](Self::apply).
    pub fn applied(mut self, tx: &Transaction) -> Result<(Self, Commit), ApplyError> {
        if tx.version != self.version + 1 {
            return Err(ApplyError::OutOfOrder { have: self.version, given: tx.version });
        }
        self.version = tx.version;
        self.time = self.time.max(tx.at);
        let changes = Vec::with_capacity(tx.actions.len());
        let mut step = Applier::after(&mut self, tx.at, changes);
        for action in &tx.actions {
            step.run(action)?;
        }
        let commit = Commit { version: tx.version, at: tx.at, changes: step.changes };
        Ok((self, commit))
    }
}

/// A transaction being applied. An error leaves the state half changed: apply to a clone.
pub(crate) struct Applier<'a> {
    state: &'a mut State,
    at: Timestamp,
    changes: Vec<Change>,
}

impl<'a> Applier<'a> {
    /// Continues a transaction that has produced `changes`. `state` must already have the
    /// transaction's version.
    pub(crate) fn after(state: &'a mut State, at: Timestamp, changes: Vec<Change>) -> Self {
        Self { state, at, changes }
    }

    pub(crate) fn into_changes(self) -> Vec<Change> {
        self.changes
    }

    pub(crate) fn run(&mut self, action: &Action) -> Result<(), ApplyError> {
        self.state.check_level(action)?;

        match action {
            Action::Create(object) => self.create(object),
            Action::Update(object) => self.update(object),
            Action::Remove(key) => self.remove(*key),
            Action::NewTask(new) => self.new_task(new),
            Action::Attach { task, addresses } => self.attach(*task, addresses),
            Action::Allocate { task } => self.allocate(*task),
            Action::Assign { task, node, generic, volumes } => {
                let stamp = self.at;
                self.advance(*task, TaskState::Pending, TaskState::Assigned, |stored| {
                    stored.node_id = Some(*node);
                    stored.assigned_generic_resources.clone_from(generic);
                    stored.volumes.clone_from(volumes);
                    stored.status = manager_status(
                        TaskState::Assigned,
                        "scheduler assigned task to node",
                        stamp,
                    );
                })
            }
            Action::Report { task, status } => self.report(*task, status),
            Action::Desire { task, state } => self.desire(*task, *state),
            Action::Evict { task, cause } => self.change(*task, |stored| {
                stored.eviction = Some(Box::new(*cause));
                Ok(())
            }),
            Action::Raise { level } => self.raise(*level),
        }
    }

    fn raise(&mut self, level: u32) -> Result<(), ApplyError> {
        let conversions = self.state.conversions(level);
        let cluster = self.state.cluster().ok_or_else(|| ApplyError::NotFound {
            kind: crate::Kind::Cluster,
            id: types::cluster::CLUSTER_NAME.to_owned(),
        })?;
        let mut cluster = types::Cluster::clone(cluster);
        cluster.feature_level = level;
        self.update(&cluster.into())?;
        debug_assert_eq!(self.state.feature_level(), level, "the conversion writes the new forms");
        conversions.iter().try_for_each(|action| self.run(action))
    }

    fn record_change(&mut self, change: Change) {
        change.update_digest(&mut self.state.digest);
        if let Change::Service(diff) = &change {
            let ports = &mut self.state.ports;
            diff.old.iter().for_each(|old| ports.remove(old));
            diff.new.iter().for_each(|new| ports.insert(new));
        }
        if let Change::Claim(diff) = &change {
            let index = &mut self.state.claim_index;
            diff.old.iter().for_each(|old| index.remove(old));
            diff.new.iter().for_each(|new| index.insert(new));
        }
        self.changes.push(change);
    }

    fn stamp(&self) -> Meta {
        Meta { version: self.state.version, created_at: self.at, updated_at: self.at }
    }

    fn create(&mut self, object: &Object) -> Result<(), ApplyError> {
        let stamp = self.stamp();
        let state = &mut *self.state;

        let change = match object {
            Object::Cluster(_) if !state.clusters.is_empty() => {
                return Err(ApplyError::SecondCluster);
            }
            Object::Cluster(row) => created(&mut state.clusters, row, stamp)?,
            Object::Node(row) => created(&mut state.nodes, row, stamp)?,
            Object::Service(row) => {
                state.keep_revision(row);
                created(&mut state.services, row, stamp)?
            }
            Object::Task(row) => {
                let task = state.shared(Task::clone(row));
                state.count_task(&task, true);
                Change::Task(Diff { old: None, new: Some(state.tasks.create(task, stamp)?) })
            }
            Object::Network(row) => created(&mut state.networks, row, stamp)?,
            Object::Secret(row) => created(&mut state.secrets, row, stamp)?,
            Object::Config(row) => created(&mut state.configs, row, stamp)?,
            Object::Volume(row) => created(&mut state.volumes, row, stamp)?,
            Object::Extension(row) => created(&mut state.extensions, row, stamp)?,
            Object::Resource(row) => {
                state.check_kind(row)?;
                created(&mut state.resources, row, stamp)?
            }
            Object::Claim(row) => {
                state.claim_index.check(row)?;
                created(&mut state.claims, row, stamp)?
            }
            Object::Inventory(row) => created(&mut state.inventories, row, stamp)?,
            Object::User(row) => created(&mut state.users, row, stamp)?,
            Object::Stack(row) => created(&mut state.stacks, row, stamp)?,
            Object::UserAuthority(row) => created(&mut state.user_authorities, row, stamp)?,
            Object::ProjectVariables(row) => created(&mut state.variables, row, stamp)?,
            Object::Webhook(row) => created(&mut state.webhooks, row, stamp)?,
            Object::Release(row) => created(&mut state.releases, row, stamp)?,
            Object::GitSource(row) => created(&mut state.git_sources, row, stamp)?,
            Object::ReplicationGroup(row) => created(&mut state.replication_groups, row, stamp)?,
            Object::Ingress(row) => created(&mut state.ingresses, row, stamp)?,
            Object::Proxy(row) => created(&mut state.proxies, row, stamp)?,
            Object::HostCertificate(row) => created(&mut state.host_certificates, row, stamp)?,
            Object::StoredImage(row) => created(&mut state.stored_images, row, stamp)?,
            Object::Target(row) => created(&mut state.targets, row, stamp)?,
            Object::Operation(row) => created(&mut state.operations, row, stamp)?,
        };

        self.record_change(change);
        Ok(())
    }

    fn update(&mut self, object: &Object) -> Result<(), ApplyError> {
        let stamp = self.stamp();
        let state = &mut *self.state;

        let change = match object {
            Object::Cluster(row) => updated(&mut state.clusters, row, stamp)?,
            Object::Node(row) => {
                let node = Node { spec_since: state.spec_since(row), ..Node::clone(row) };
                diff(state.nodes.update(node, stamp)?)
            }
            Object::Service(row) => {
                state.keep_revision(row);
                let change = updated(&mut state.services, row, stamp)?;
                state.drop_revisions(row.id);
                change
            }
            Object::Task(row) => {
                let task = state.shared(Task::clone(row));
                diff(state.tasks.update(task, stamp)?)
            }
            Object::Network(row) => updated(&mut state.networks, row, stamp)?,
            Object::Secret(row) => updated(&mut state.secrets, row, stamp)?,
            Object::Config(row) => updated(&mut state.configs, row, stamp)?,
            Object::Volume(row) => updated(&mut state.volumes, row, stamp)?,
            Object::Extension(row) => updated(&mut state.extensions, row, stamp)?,
            Object::Resource(row) => updated(&mut state.resources, row, stamp)?,
            Object::User(row) => updated(&mut state.users, row, stamp)?,
            Object::Stack(row) => updated(&mut state.stacks, row, stamp)?,
            Object::UserAuthority(row) => updated(&mut state.user_authorities, row, stamp)?,
            Object::ProjectVariables(row) => updated(&mut state.variables, row, stamp)?,
            Object::Webhook(row) => updated(&mut state.webhooks, row, stamp)?,
            Object::Release(row) => updated(&mut state.releases, row, stamp)?,
            Object::GitSource(row) => updated(&mut state.git_sources, row, stamp)?,
            Object::ReplicationGroup(row) => updated(&mut state.replication_groups, row, stamp)?,
            Object::Claim(row) => {
                state.claim_index.check(row)?;
                updated(&mut state.claims, row, stamp)?
            }
            Object::Inventory(row) => updated(&mut state.inventories, row, stamp)?,
            Object::Ingress(row) => updated(&mut state.ingresses, row, stamp)?,
            Object::Proxy(row) => updated(&mut state.proxies, row, stamp)?,
            Object::HostCertificate(row) => updated(&mut state.host_certificates, row, stamp)?,
            Object::StoredImage(row) => updated(&mut state.stored_images, row, stamp)?,
            Object::Target(row) => updated(&mut state.targets, row, stamp)?,
            Object::Operation(row) => updated(&mut state.operations, row, stamp)?,
        };

        self.record_change(change);
        Ok(())
    }

    fn remove(&mut self, key: Key) -> Result<(), ApplyError> {
        let state = &mut *self.state;
        let change = match key {
            Key::Cluster(id) => removed(&mut state.clusters, id)?,
            Key::Node(id) => removed(&mut state.nodes, id)?,
            Key::Service(id) => {
                let change = removed(&mut state.services, id)?;
                state.drop_revisions(id);
                change
            }
            Key::Task(id) => {
                let task = state.tasks.remove(id)?;
                state.count_task(&task, false);
                Change::Task(Diff { old: Some(task), new: None })
            }
            Key::Network(id) => removed(&mut state.networks, id)?,
            Key::Secret(id) => removed(&mut state.secrets, id)?,
            Key::Config(id) => removed(&mut state.configs, id)?,
            Key::Volume(id) => removed(&mut state.volumes, id)?,
            Key::Extension(id) => removed(&mut state.extensions, id)?,
            Key::Resource(id) => removed(&mut state.resources, id)?,
            Key::User(id) => removed(&mut state.users, id)?,
            Key::Stack(id) => removed(&mut state.stacks, id)?,
            Key::UserAuthority(id) => removed(&mut state.user_authorities, id)?,
            Key::ProjectVariables(id) => removed(&mut state.variables, id)?,
            Key::Webhook(id) => removed(&mut state.webhooks, id)?,
            Key::Release(id) => removed(&mut state.releases, id)?,
            Key::GitSource(id) => removed(&mut state.git_sources, id)?,
            Key::ReplicationGroup(id) => removed(&mut state.replication_groups, id)?,
            Key::Claim(id) => removed(&mut state.claims, id)?,
            Key::Inventory(id) => removed(&mut state.inventories, id)?,
            Key::Ingress(id) => removed(&mut state.ingresses, id)?,
            Key::Proxy(id) => removed(&mut state.proxies, id)?,
            Key::HostCertificate(id) => removed(&mut state.host_certificates, id)?,
            Key::StoredImage(id) => removed(&mut state.stored_images, id)?,
            Key::Target(id) => removed(&mut state.targets, id)?,
            Key::Operation(id) => removed(&mut state.operations, id)?,
        };

        self.record_change(change);
        Ok(())
    }

    fn new_task(&mut self, new: &NewTask) -> Result<(), ApplyError> {
        let NewTask { service, spec_version: version, .. } = *new;
        let revision = self.state.revision(service, version);
        let spec = revision.ok_or(ApplyError::NoRevision { service, version })?.spec.clone();
        let log_driver = self.default_log_driver(&spec);

        let task = Task {
            spec_version: Some(version),
            service_id: Some(service),
            slot: new.slot,
            node_id: new.node,
            status: manager_status(TaskState::New, "created", self.at),
            desired_state: new.desired_state,
            log_driver,
            job_iteration: new.job_iteration,
            ..Task::new(new.id, spec)
        };

        self.state.count_task(&task, true);
        let task = self.state.tasks.create(task, self.stamp())?;
        self.record_change(Change::Task(Diff { old: None, new: Some(task) }));
        Ok(())
    }

    /// Returns the cluster's log driver if the spec has none. A task keeps the driver that it was
    /// created with.
    fn default_log_driver(&self, spec: &ServiceSpec) -> Option<Arc<Driver>> {
        if spec.task.log_driver.is_some() {
            return None;
        }
        let cluster = self.state.cluster()?;
        cluster.spec.default_log_driver.clone()
    }

    fn attach(&mut self, id: TaskId, given: &[(NetworkId, String)]) -> Result<(), ApplyError> {
        let spec = self.state.tasks.expect(id)?.service_spec.clone();
        let attachment = |(network, address): &(NetworkId, String)| {
            let network_id =
                |target: &str| self.state.attached_network(target).map(|found| found.id);
            let wanted = spec
                .attachments()
                .iter()
                .find(|config| network_id(&config.target) == Some(*network))
                .cloned()
                .unwrap_or_default();
            Ok(NetworkAttachment {
                network: self.state.networks.expect(*network)?.clone(),
                // The address is empty if the engine allocates it.
                addresses: if address.is_empty() { Vec::new() } else { vec![address.clone()] },
                aliases: wanted.aliases,
                driver_attachment_opts: wanted.driver_attachment_opts,
            })
        };

        let networks: Arc<[_]> = given.iter().map(attachment).collect::<Result<_, _>>()?;
        self.advance(id, TaskState::New, TaskState::New, |task| task.networks = networks)
    }

    fn allocate(&mut self, id: TaskId) -> Result<(), ApplyError> {
        let task = self.state.tasks.expect(id)?;
        let service = task.service_id.and_then(|s| self.state.services.get(s));
        let given = service.and_then(|s| s.endpoint.as_ref());
        let endpoint = given.map(|given| endpoint_of(task, given));
        let stamp = self.at;
        self.advance(id, TaskState::New, TaskState::Pending, |t| {
            t.endpoint = endpoint;
            t.status = manager_status(TaskState::Pending, "pending task scheduling", stamp);
        })
    }

    fn report(&mut self, id: TaskId, status: &TaskStatus) -> Result<(), ApplyError> {
        self.change(id, |t| {
            let (from, to) = (t.status.state, status.state);
            if to < from {
                return Err(ApplyError::Backwards { id, from, to });
            }
            // The report may predate the task's eviction, whose reason must be kept.
            t.status = status.clone().with_reason_of(&t.status);
            Ok(())
        })
    }

    fn desire(&mut self, id: TaskId, to: TaskState) -> Result<(), ApplyError> {
        self.change(id, |t| {
            let from = t.desired_state;
            if to < from {
                return Err(ApplyError::Backwards { id, from, to });
            }
            t.desired_state = to;
            Ok(())
        })
    }

    fn advance(
        &mut self,
        id: TaskId,
        from: TaskState,
        to: TaskState,
        edit: impl FnOnce(&mut Task),
    ) -> Result<(), ApplyError> {
        self.change(id, |t| {
            let have = t.status.state;
            if have != from {
                return Err(ApplyError::Backwards { id, from: have, to });
            }
            edit(t);
            Ok(())
        })
    }

    /// Changes a task, or leaves it as it is if `edit` fails.
    fn change(
        &mut self,
        id: TaskId,
        edit: impl FnOnce(&mut Task) -> Result<(), ApplyError>,
    ) -> Result<(), ApplyError> {
        let stamp = self.stamp();
        let replaced = self.state.tasks.change(id, stamp, |old| {
            let mut task = old.clone();
            edit(&mut task)?;
            Ok(task)
        })?;
        self.record_change(diff(replaced));
        Ok(())
    }
}

impl State {
    fn check_kind(&self, row: &Resource) -> Result<(), ApplyError> {
        match self.extensions.by_name(&row.kind).next() {
            Some(_) => Ok(()),
            None => Err(ApplyError::NoKind { kind: row.kind.clone() }),
        }
    }

    /// Records the current and the previous spec of a service as revisions.
    pub(crate) fn keep_revision(&mut self, service: &Service) {
        let current = (service.spec_version, Some(&service.spec));
        let previous = service.previous_spec_version.map(|v| (v, service.previous_spec.as_ref()));
        for (version, spec) in [Some(current), previous].into_iter().flatten() {
            let Some(spec) = spec else { continue };
            let key = (service.id, version);
            if !self.revisions.contains_key(&key) {
                self.revisions.insert(key, Revision { spec: spec.clone(), tasks: 0 });
            }
        }
    }

    /// Removes the revisions that neither the service nor its tasks use.
    fn drop_revisions(&mut self, id: ServiceId) {
        let needed = |version: u64| {
            self.services.get(id).is_some_and(|s| {
                s.spec_version == version || s.previous_spec_version == Some(version)
            })
        };
        let idle: Vec<_> = self
            .revisions
            .range((id, 0)..=(id, u64::MAX))
            .filter(|((_, version), r)| r.tasks == 0 && !needed(*version))
            .map(|(key, _)| *key)
            .collect();
        for key in idle {
            self.revisions.remove(&key);
        }
    }

    /// Makes the task share its spec and networks with the stored ones where they are equal, to
    /// save memory.
    pub(crate) fn shared(&self, mut task: Task) -> Task {
        if let (Some(service), Some(version)) = (task.service_id, task.spec_version)
            && let Some(revision) = self.revision(service, version)
            && *revision.spec == *task.service_spec
        {
            task.service_spec = revision.spec.clone();
        }

        let stored_equal = |attachment: &NetworkAttachment| {
            let network = self.networks.get(attachment.network.id)?;
            let is_copy =
                !Arc::ptr_eq(network, &attachment.network) && **network == *attachment.network;
            is_copy.then(|| network.clone())
        };
        if task.networks.iter().any(|attachment| stored_equal(attachment).is_some()) {
            let share = |attachment: &NetworkAttachment| NetworkAttachment {
                network: stored_equal(attachment).unwrap_or_else(|| attachment.network.clone()),
                ..attachment.clone()
            };
            task.networks = task.networks.iter().map(share).collect();
        }
        task
    }

    /// Increments or decrements the task count of the task's revision.
    pub(crate) fn count_task(&mut self, task: &Task, added: bool) {
        let (Some(service), Some(version)) = (task.service_id, task.spec_version) else {
            return;
        };

        let key = (service, version);
        let mut revision = match self.revisions.get(&key) {
            Some(revision) => revision.clone(),
            None => Revision { spec: Arc::<ServiceSpec>::clone(&task.service_spec), tasks: 0 },
        };
        if added {
            revision.tasks += 1;
        } else {
            debug_assert!(revision.tasks > 0, "a task keeps its revision");
            revision.tasks = revision.tasks.saturating_sub(1);
        }

        let is_unused = revision.tasks == 0;
        self.revisions.insert(key, revision);
        if is_unused {
            self.drop_revisions(service);
        }
    }
}

/// Returns the service's endpoint, with the ports of the task's own spec if the service's ports
/// have changed since. Routing mesh ports are allocated only for services, so a port without a
/// published number does not get one here.
fn endpoint_of(task: &Task, given: &Arc<Endpoint>) -> Arc<Endpoint> {
    let empty = EndpointSpec::default();
    let declared = task.service_spec.endpoint.as_ref().unwrap_or(&empty);
    if given.spec == *declared {
        return given.clone();
    }
    Arc::new(Endpoint {
        spec: declared.clone(),
        ports: declared.ports.clone(),
        virtual_ips: given.virtual_ips.clone(),
    })
}

fn manager_status(state: TaskState, text: &'static str, at: Timestamp) -> TaskStatus {
    TaskStatus { timestamp: at, state, message: message(text), ..TaskStatus::default() }
}

fn created<T: Record>(table: &mut Table<T>, row: &Arc<T>, stamp: Meta) -> Result<Change, ApplyError>
where
    Diff<T>: Into<Change>,
{
    let new = table.create(T::clone(row), stamp)?;
    Ok(Diff { old: None, new: Some(new) }.into())
}

fn updated<T: Record>(table: &mut Table<T>, row: &Arc<T>, stamp: Meta) -> Result<Change, ApplyError>
where
    Diff<T>: Into<Change>,
{
    table.update(T::clone(row), stamp).map(diff)
}

fn removed<T: Record>(table: &mut Table<T>, id: T::Id) -> Result<Change, ApplyError>
where
    Diff<T>: Into<Change>,
{
    let old = table.remove(id)?;
    Ok(Diff { old: Some(old), new: None }.into())
}

fn diff<T: Record>(replaced: Replaced<T>) -> Change
where
    Diff<T>: Into<Change>,
{
    Diff { old: Some(replaced.old), new: Some(replaced.new) }.into()
}
