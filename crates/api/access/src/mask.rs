//! A copy of the cluster state without sensitive values.
//!
//! Viewers, deployers and read-only sockets read only this copy, so no response can leak what it
//! omits.

mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Change, Commit, Diff, Object, SnapshotItem, State, StateBuilder, TaskTable};
use control_base::registry_login;
use ingress_routes::rule::hide_keys;
use ingress_rules::rule_keys;
use privileges::files;
use privileges::files::File;
use privileges::shared_logins;
use types::access::Stack;
use types::release::Release;
use types::{Config, Operation, Secret, SecretBytes, Service, ServiceId, ServiceSpec, Task};
use wire::swarm::v1 as pb;

use self::values::{hide, hide_options, reveal_labels, reveal_login_urls, without_values};
use super::{Principal, errors};

/// Stands for a value that the reader may not see.
pub(super) const HIDDEN: &str = "<hidden>";

/// Stands for an `htpasswd` file that the reader may use, but not see.
const HIDDEN_USERS: &[u8] = b"hidden:{SHA}AAAAAAAAAAAAAAAAAAAAAAAAAAA=";

/// The specs that have been masked. All tasks of one version share theirs.
type Specs = BTreeMap<SpecKey, MaskedSpec>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SpecKey {
    /// The address of the original in memory.
    address: usize,
    /// Whether the reader owns the spec.
    is_own: bool,
}

#[derive(Clone)]
struct MaskedSpec {
    /// It is kept alive so that no other spec gets its address.
    _original: Arc<ServiceSpec>,
    masked: Arc<ServiceSpec>,
}

/// A masked state, with what is needed to mask another version of the state at less cost.
#[derive(Default)]
pub struct Masked {
    state: Arc<State>,
    /// The tasks that it was made from.
    source: TaskTable,
    /// The principal's services, of which only the registry logins are hidden.
    own_services: BTreeSet<ServiceId>,
    specs: Specs,
}

impl Masked {
    /// The state as a principal may read it.
    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    /// Masks another version of the state. Only the tasks that differ are masked again, unless the
    /// set of the principal's services has changed.
    #[must_use]
    pub fn follow(&self, state: &State, principal: &Principal) -> Self {
        let mut mask = Mask::new(state, principal);
        mask.earlier_specs = Some(&self.specs);
        let builder = mask.objects_without_tasks(state);

        let empty = TaskTable::default();
        let earlier = if mask.own_services == self.own_services {
            (&self.source, self.state.tasks())
        } else {
            (&empty, &empty)
        };
        let tasks = state.tasks().map(earlier, |task| mask.task(task));

        Self {
            state: Arc::new(builder.finish_as(state, tasks)),
            source: state.tasks().clone(),
            own_services: mask.own_services,
            specs: mask.specs,
        }
    }
}

/// The state as a principal may read it. It costs a pass over all objects.
pub fn masked(state: &State, principal: &Principal) -> State {
    Arc::unwrap_or_clone(Masked::default().follow(state, principal).state)
}

/// The changes of nodes, networks, services, secrets and configs as a principal may read them.
/// `state` tells what the stacks own.
pub fn masked_commit(commit: &Commit, state: &State, principal: &Principal) -> Commit {
    fn mask_diff<T>(diff: &Diff<T>, mut mask: impl FnMut(&Arc<T>) -> Arc<T>) -> Diff<T> {
        Diff { old: diff.old.as_ref().map(&mut mask), new: diff.new.as_ref().map(&mut mask) }
    }

    let mut mask = Mask::new(state, principal);
    let changes = commit.changes.iter().filter_map(|change| {
        Some(match change {
            Change::Node(_) | Change::Network(_) => change.clone(),
            Change::Service(diff) => Change::Service(mask_diff(diff, |row| mask.service(row))),
            Change::Secret(diff) => Change::Secret(mask_diff(diff, |row| mask.secret(row))),
            Change::Config(diff) => Change::Config(mask_diff(diff, |row| mask.config(row))),
            _ => return None,
        })
    });
    Commit { changes: changes.collect(), ..*commit }
}

/// Hides the keys in the rules of other stacks. The route list is built from the unmasked state,
/// because it describes certificates.
pub fn mask_routes(state: &State, principal: &Principal, routes: &mut [pb::RouteStatus]) {
    if !principal.is_confined() {
        return;
    }

    let mask = Mask::new(state, principal);
    for status in routes.iter_mut().filter(|status| !mask.owns_service_named(&status.service)) {
        status.route = hide_keys(&status.route);
        status.problem = rule_keys::hide_in_problem(&status.problem);
    }
}

struct Mask<'a> {
    state: &'a State,
    own_stacks: Vec<&'a Arc<Stack>>,
    own_services: BTreeSet<ServiceId>,
    shows_all_labels: bool,
    specs: Specs,
    /// Those of an earlier mask: tasks that are masked at different times still share their spec.
    earlier_specs: Option<&'a Specs>,
}

impl<'a> Mask<'a> {
    fn new(state: &'a State, principal: &Principal) -> Self {
        let stacks = state.stacks().iter().filter(|stack| principal.has(stack));
        let own_stacks: Vec<_> = stacks.collect();
        Self {
            own_services: own_stacks.iter().flat_map(|s| &s.owned.services).copied().collect(),
            state,
            own_stacks,
            shows_all_labels: *principal == Principal::Discovery,
            specs: Specs::new(),
            earlier_specs: None,
        }
    }

    fn is_own(&self, service: Option<ServiceId>) -> bool {
        service.is_some_and(|id| self.own_services.contains(&id))
    }

    fn owns_service_named(&self, name: &str) -> bool {
        let mut services = self.state.services().by_name(name);
        services.any(|service| self.own_services.contains(&service.id))
    }

    fn is_own_file(&self, file: &impl File) -> bool {
        self.own_stacks.iter().any(|stack| files::belongs_to(self.state, stack, file))
    }

    fn objects_without_tasks(&mut self, state: &State) -> StateBuilder {
        let mut builder = StateBuilder::new();
        for item in state.snapshot_items_without_tasks() {
            let item = match item {
                SnapshotItem::Revision { service, version, spec } => Some(SnapshotItem::Revision {
                    service,
                    version,
                    spec: self.spec(Some(service), &spec),
                }),
                SnapshotItem::Object(object) => self.object(object).map(SnapshotItem::Object),
            };
            // A state holds no object twice.
            let _added = item.map(|item| builder.add(item));
        }
        builder
    }

    fn spec(&mut self, service: Option<ServiceId>, spec: &Arc<ServiceSpec>) -> Arc<ServiceSpec> {
        self.spec_as(self.is_own(service), spec)
    }

    fn spec_as(&mut self, is_own: bool, spec: &Arc<ServiceSpec>) -> Arc<ServiceSpec> {
        if is_own && registry_login::of(spec).is_none() {
            return spec.clone();
        }

        let key = SpecKey { address: Arc::as_ptr(spec).addr(), is_own };
        let entry = self.specs.entry(key).or_insert_with(|| {
            if let Some(known) = self.earlier_specs.and_then(|specs| specs.get(&key)) {
                return known.clone();
            }

            let mut masked =
                if is_own { registry_login::hidden(spec) } else { Arc::new(without_values(spec)) };
            if self.shows_all_labels {
                reveal_labels(Arc::make_mut(&mut masked), spec);
            }
            MaskedSpec { _original: spec.clone(), masked }
        });
        entry.masked.clone()
    }

    fn task(&mut self, row: &Arc<Task>) -> Arc<Task> {
        let is_own = self.is_own(row.service_id);
        let error = errors::of_task(row, is_own, |name| self.owns_service_named(name));
        let spec = self.spec(row.service_id, &row.service_spec);
        if is_own && *error == *row.status.err && Arc::ptr_eq(&spec, &row.service_spec) {
            return row.clone();
        }

        let mut task = Task::clone(row);
        task.service_spec = spec;
        task.status.err = error.into();
        if !is_own {
            task.log_driver = None;
        }
        if !is_own && task.networks.iter().any(|n| !n.driver_attachment_opts.is_empty()) {
            let attachments = Arc::make_mut(&mut task.networks).iter_mut();
            attachments.for_each(|attachment| hide_options(&mut attachment.driver_attachment_opts));
        }
        Arc::new(task)
    }

    fn operation(&self, row: &Operation) -> Operation {
        let mut operation = row.clone();
        let is_own = self.own_stacks.iter().any(|s| s.owned.volumes.contains(&row.volume));
        let message = &mut operation.outcome.message;
        if message.is_empty() {
            return operation;
        }

        match self.state.target(&row.target) {
            Some(target) if is_own => {
                *message = errors::without_location(message, &target.location)
            }
            None if is_own && row.target.is_empty() => {}
            // The leader has written it.
            None if row.as_removed_volume().is_some() => {}
            // It may quote a dump command, or the location of a target.
            _ => hide(message),
        }
        operation
    }

    fn service(&mut self, row: &Arc<Service>) -> Arc<Service> {
        let id = Some(row.id);
        let mut service = Service::clone(row);
        service.spec = self.spec(id, &row.spec);
        service.previous_spec = row.previous_spec.as_ref().map(|s| self.spec(id, s));
        service.guards.task_routes.clear();

        // A deployer's changes are checked on this state, and may use a granted middleware.
        if self.own_stacks.iter().any(|stack| shared_logins::is_granted(self.state, stack, row)) {
            reveal_login_urls(Arc::make_mut(&mut service.spec), &row.spec);
        }

        if let Some(status) = &mut service.update_status {
            let owns = |name: &str| self.owns_service_named(name);
            status.message = errors::message(&status.message, self.is_own(id), owns);
        }
        Arc::new(service)
    }

    /// Masks the specs of other stacks, and those from before a service belonged to its stack.
    fn release(&mut self, row: &Release) -> Release {
        let mut release = row.clone();
        let has_stack = self.own_stacks.iter().any(|stack| stack.has_release(row));
        // The repository may be a private one.
        if !has_stack {
            release.commit = types::git::CommitSummary::default();
        }

        for member in &mut release.members {
            let is_own = has_stack && member.is_owned;
            member.spec = member.spec.as_ref().map(|s| self.spec_as(is_own, s));
            member.before = member.before.as_ref().map(|s| self.spec_as(is_own, s));

            // The cause of a rejection was written for the user who started the release.
            let is_for_admins =
                !row.is_confined && member.error.contains(types::message::CHANGE_REJECTED);
            if is_own && !is_for_admins {
                member.error =
                    errors::message(&member.error, true, |name| self.owns_service_named(name));
            } else if !member.error.is_empty() {
                hide(&mut member.error);
            }
        }
        release
    }

    fn secret(&self, row: &Arc<Secret>) -> Arc<Secret> {
        if self.is_own_file(&**row) {
            return row.clone();
        }

        // A deployer's routes are checked on this state, and must use the login of their preview.
        let mut previews = self.own_stacks.iter().filter_map(|stack| stack.preview());
        let is_login = previews.any(|preview| preview.login == row.spec.annotations.name);

        let mut secret = Secret::clone(row);
        secret.spec.data =
            if is_login { SecretBytes::new(HIDDEN_USERS) } else { SecretBytes::default() };
        secret.spec.driver = None;
        Arc::new(secret)
    }

    fn config(&self, row: &Arc<Config>) -> Arc<Config> {
        if self.is_own_file(&**row) {
            return row.clone();
        }
        let mut config = Config::clone(row);
        config.spec.data = Arc::default();
        Arc::new(config)
    }

    /// Masks an object. Kinds that are not listed here are omitted.
    fn object(&mut self, object: Object) -> Option<Object> {
        Some(match object {
            Object::Service(row) => Object::Service(self.service(&row)),
            Object::Secret(row) => Object::Secret(self.secret(&row)),
            Object::Config(row) => Object::Config(self.config(&row)),
            Object::Operation(row) => self.operation(&row).into(),
            Object::Release(row) => self.release(&row).into(),
            Object::GitSource(row) => {
                let name = &row.annotations.name;
                let is_own = self.own_stacks.iter().any(|stack| stack.annotations.name == *name);
                crate::source_users::masked(&row, is_own).into()
            }
            Object::Cluster(row) => {
                let mut cluster = types::Cluster::clone(&row);
                cluster.root_ca = Default::default();
                cluster.token_ages = Default::default();
                cluster.spec.ca = Default::default();
                cluster.spec.default_log_driver = None;
                cluster.unlock_keys.clear();
                cluster.network_bootstrap_keys.clear();
                cluster.into()
            }
            Object::Target(row) => {
                let mut target = types::Target::clone(&row);
                target.location.clear();
                target.credentials = Default::default();
                target.password = Default::default();
                target.into()
            }
            Object::ReplicationGroup(row) => {
                let mut group = types::replication::ReplicationGroup::clone(&row);
                group.secret = SecretBytes::default();
                group.into()
            }
            Object::Ingress(row) => {
                let mut ingress = types::ingress::Ingress::clone(&row);
                ingress.account = SecretBytes::default();
                ingress.local_ca_key = SecretBytes::default();
                let providers = ingress.addresses.iter_mut().flat_map(|a| &mut a.provider);
                providers.for_each(|provider| provider.url.clear());
                ingress.into()
            }
            Object::Node(_)
            | Object::Network(_)
            | Object::Claim(_)
            | Object::Inventory(_)
            | Object::Proxy(_)
            | Object::StoredImage(_)
            | Object::Stack(_) => object,
            _ => return None,
        })
    }
}
