//! Validates a series of changes, such as a stack deployment, before any is applied.
//!
//! The changes are drafted in order by the functions that apply them. That finds conflicts between
//! them, such as a duplicate port or a dependency cycle. The draft is then discarded.

mod offline;

use std::collections::BTreeSet;
use std::sync::Arc;

use access::Principal;
use admission::{Author, Effect, Review};
use cluster_state::{Draft, Record, State, Table};
use prost::Message;
use types::entropy::SeededEntropy;
use types::{ConfigSpec, NetworkSpec, NodeId, SecretSpec, ServiceId, ServiceSpec, Timestamp};
use wire::swarm::v1::proposed_change::Change;
use wire::{api, swarm::v1 as pb};

use crate::error::ControlError;
use crate::{config, crud, network, secret, service, volume};

type Result<T> = std::result::Result<T, ControlError>;

/// Limits of one series, because the draft holds all its changes in memory.
const CHANGES_MAX: usize = 20_000;
const BYTES_MAX: usize = 256 << 20;

/// Maximum number of errors, and of warnings, in a response.
const MESSAGES_MAX: usize = 50;

/// Tries changes one after the other.
pub struct Checker {
    /// The cluster state without any of the changes.
    initial: State,
    draft: Draft,
    /// The IDs that it generates are discarded with the draft.
    entropy: SeededEntropy,
    changes: usize,
    bytes: usize,
    mode: volume::CheckMode,
    /// Whether a network, secret or config was rejected. Later services are then skipped, because
    /// they might fail only for lack of that object.
    has_rejected_dependency: bool,
    /// The accepted services, and those that the project will deploy later.
    services: Vec<ServiceId>,
    later: Vec<(ServiceId, Arc<ServiceSpec>)>,
    /// The databases whose directory a later change may still free. A release waits for that too.
    postponed: Vec<api::ServiceSpec>,
    principal: Principal,
    disconnected_nodes: BTreeSet<NodeId>,
    review: Review,
    answer: pb::CheckChangesResponse,
}

impl Checker {
    /// Starts from the given cluster state.
    pub fn new(state: &State, now: Timestamp) -> Self {
        let draft = Draft::new(state, now);
        Self {
            review: Review::begin(&draft),
            initial: state.clone(),
            draft,
            entropy: SeededEntropy::new(now.0),
            changes: 0,
            bytes: 0,
            mode: volume::CheckMode::Online,
            has_rejected_dependency: false,
            services: Vec::new(),
            later: Vec::new(),
            postponed: Vec::new(),
            principal: Principal::Unrestricted,
            disconnected_nodes: BTreeSet::new(),
            answer: <_>::default(),
        }
    }

    /// Also authorizes each change for a principal.
    #[must_use]
    pub fn on_behalf_of(self, principal: Principal) -> Self {
        Self { principal, ..self }
    }

    /// Also warns if a protection cannot reach these nodes, which get no routing tables.
    #[must_use]
    pub fn with_disconnected_nodes(self, disconnected_nodes: BTreeSet<NodeId>) -> Self {
        Self { disconnected_nodes, ..self }
    }

    /// Tries the next change.
    ///
    /// # Errors
    /// If the series is too long, or the change is of no known kind.
    pub fn check(&mut self, proposed: pb::ProposedChange) -> Result<()> {
        self.changes += 1;
        self.bytes += proposed.encoded_len();
        if self.changes > CHANGES_MAX || self.bytes > BYTES_MAX {
            return Err(ControlError::TooLarge(format!(
                "at most {CHANGES_MAX} objects and {} MiB are checked together; split the stack",
                BYTES_MAX >> 20
            )));
        }

        let unknown = || ControlError::Argument("change: is required".into());
        match proposed.change.ok_or_else(unknown)? {
            Change::Service(spec) if self.has_rival(&spec) => self.postponed.push(spec),
            change => self.try_change(change),
        }
        Ok(())
    }

    /// Whether another service runs a server on the data directory of a spec now.
    fn has_rival(&self, spec: &api::ServiceSpec) -> bool {
        let state = self.draft.state();
        let mut spec = spec.clone();
        fill_in_ids(state, &mut spec).is_ok()
            && service::spec(Some(spec))
                .is_ok_and(|spec| !volume_claims::servers::rivals(state, &spec).is_empty())
    }

    fn try_change(&mut self, change: Change) {
        let subject = subject(&change);
        let is_service = matches!(change, Change::Service(_));

        let before = self.draft.state().clone();
        let first_change = self.draft.changes().len();
        let applied = match change {
            Change::Network(spec) => self.network(spec),
            Change::Secret(spec) => self.secret(spec),
            Change::Config(spec) => self.config(spec),
            Change::Service(_) if self.has_rejected_dependency => Ok(()),
            Change::Service(spec) => self.service(spec, &subject),
            Change::LaterService(spec) => {
                self.later_service(spec);
                Ok(())
            }
            Change::RemoveServiceId(id) => self.remove_service(&id),
            Change::RemoveNetworkId(id) => network::remove(&mut self.draft, &id, ""),
        };
        let authorized = applied.and_then(|()| {
            let changes = &self.draft.changes()[first_change..];
            if access::is_unchanged_service(&before, changes, &self.principal) {
                return Ok(());
            }
            access::authorize(&mut self.draft, &before, first_change, &self.principal)
        });

        if let Err(refusal) = authorized {
            self.has_rejected_dependency |= !is_service;
            push_message(&mut self.answer.refusals, &subject, &refusal.to_string());
        }
    }

    /// Returns the errors and warnings, and the nodes of services that share volumes.
    pub fn finish(mut self) -> pb::CheckChangesResponse {
        for spec in std::mem::take(&mut self.postponed) {
            self.try_change(Change::Service(spec));
        }
        if let Err(refusal) = volume_replication::check_limits(&self.initial, self.draft.state()) {
            self.answer.refusals.push(refusal.to_string());
        }
        if !self.answer.refusals.is_empty() {
            return self.answer;
        }
        self.check_routes();
        self.report_consequences();
        self.suggest_members();
        let state = self.draft.state();
        match volume::first_nodes(state, &self.services, &self.later, self.mode) {
            Ok(nodes) => {
                let named = nodes.into_iter().filter_map(|(service, node)| {
                    let service = state.services().get(service)?;
                    Some((service.spec.annotations.name.clone(), node.to_string()))
                });
                self.answer.first_nodes = named.collect();
            }
            Err(refusal) => self.answer.refusals.push(refusal.to_string()),
        }
        self.answer
    }

    fn suggest_members(&mut self) {
        let state = self.draft.state();
        for service in self.services.iter().filter_map(|id| state.services().get(*id)) {
            if let Some(hint) = volume::databases::members_hint(&self.initial, state, &service.spec)
            {
                push_message(
                    &mut self.answer.warnings,
                    &format!("service {}", service.name()),
                    &hint,
                );
            }
        }
    }

    fn report_consequences(&mut self) {
        let mut consequences = self.review.finish(&self.draft);

        // A deploy records the services that its stack already has as a release to return to.
        consequences.retain(|consequence| {
            consequence.effect != Effect::SnapshotImpossible { node: None }
                || named(self.initial.services(), &consequence.service).is_none()
        });

        self.answer.warnings.extend(admission::sentences(&consequences));
        self.answer.harms = self.review.harms(&self.draft, &consequences).sentences();
    }

    /// Reports what the routes and sets of the services still lack, now that all of them exist.
    fn check_routes(&mut self) {
        let state = self.draft.state();
        for (id, router) in
            admission::traefik::closed_by_files(&self.initial, state, &self.services)
        {
            let name = state.services().get(id).map_or("", |service| service.name());
            push_message(
                &mut self.answer.refusals,
                &format!("service {name}"),
                &router.to_string(),
            );
        }

        let mut refused = admission::traefik::refusals(state);
        let deploy = ingress_rules::auth_service::check::Deploy::new(&self.initial, state);
        for service in self.services.iter().flat_map(|id| state.services().get(*id)) {
            let subject = format!("service {}", service.spec.annotations.name);
            let refusals = refused.remove(&service.id).unwrap_or_default();
            for text in refusals.iter().map(ToString::to_string).chain(deploy.refusals(service)) {
                push_message(&mut self.answer.refusals, &subject, &text);
            }

            let missing = admission::routes::missing(state, Some(service.id), &service.spec);
            let undelivered =
                ingress_rules::delivery::warnings(state, &service.spec, &self.disconnected_nodes);
            let of_set = crate::member_sets::check::warnings(state, service);
            for text in missing.into_iter().chain(undelivered).chain(of_set) {
                push_message(&mut self.answer.warnings, &subject, &text);
            }
        }
    }

    /// Remembers a service that is not deployed now. An invalid one is reported when it is.
    fn later_service(&mut self, spec: api::ServiceSpec) {
        let services = self.draft.state().services();
        if let Ok(spec) = service::spec(Some(spec))
            && named(services, &spec.annotations.name).is_none()
        {
            let id = ServiceId::random(&mut self.entropy);
            self.later.push((id, Arc::new(spec)));
        }
    }

    /// A service that is already gone, as after a rollback that has just ended, needs no removal.
    fn remove_service(&mut self, id: &str) -> Result<()> {
        if id.parse().is_ok_and(|id: ServiceId| !self.draft.state().services().contains(id)) {
            return Ok(());
        }
        service::remove(&mut self.draft, id)
    }

    fn network(&mut self, spec: api::NetworkSpec) -> Result<()> {
        let spec: NetworkSpec = crud::spec(Some(spec))?;
        if named(self.draft.state().networks(), &spec.annotations.name).is_none() {
            network::create(&mut self.draft, spec, &mut self.entropy)?;
        }
        Ok(())
    }

    fn secret(&mut self, spec: api::SecretSpec) -> Result<()> {
        let spec: SecretSpec = crud::spec(Some(spec))?;
        match named(self.draft.state().secrets(), &spec.annotations.name) {
            Some((id, version)) => secret::update(&mut self.draft, &id, version, spec)?,
            None => secret::create(&mut self.draft, spec, &mut self.entropy)?,
        };
        Ok(())
    }

    fn config(&mut self, spec: api::ConfigSpec) -> Result<()> {
        let spec: ConfigSpec = crud::spec(Some(spec))?;
        match named(self.draft.state().configs(), &spec.annotations.name) {
            Some((id, version)) => config::update(&mut self.draft, &id, version, spec)?,
            None => config::create(&mut self.draft, spec, &mut self.entropy)?,
        };
        Ok(())
    }

    fn service(&mut self, mut spec: api::ServiceSpec, subject: &str) -> Result<()> {
        let state = self.draft.state();
        fill_in_ids(state, &mut spec)?;
        let spec = service::spec(Some(spec))?;
        let now = state.time();

        let stored = match named(state.services(), &spec.annotations.name) {
            Some((id, version)) => {
                self.review.note_wanted(&spec);
                let author = Author::FullClient;
                let update = service::ServiceUpdate { id, version, spec, rollback: false, author };
                service::update(&mut self.draft, update, now)?
            }
            None => {
                service::create_in_mode(&mut self.draft, spec, self.mode, now, &mut self.entropy)?
            }
        };

        self.services.push(stored.id);
        for warning in service::warnings(self.draft.state(), Some(stored.id), &stored.spec) {
            push_message(&mut self.answer.warnings, subject, &warning);
        }
        Ok(())
    }
}

fn push_message(messages: &mut Vec<String>, subject: &str, text: &str) {
    if messages.len() < MESSAGES_MAX {
        messages.push(format!("{subject}: {text}"));
    }
}

fn subject(change: &Change) -> String {
    let (kind, annotations) = match change {
        Change::Network(spec) => ("network", &spec.annotations),
        Change::Secret(spec) => ("secret", &spec.annotations),
        Change::Config(spec) => ("config", &spec.annotations),
        Change::Service(spec) | Change::LaterService(spec) => ("service", &spec.annotations),
        Change::RemoveServiceId(id) => return format!("service {id}"),
        Change::RemoveNetworkId(id) => return format!("network {id}"),
    };
    format!("{kind} {}", annotations.as_ref().map_or("", |a| &a.name))
}

/// Returns the ID and version of the object with exactly this name.
fn named<T: Record>(table: &Table<T>, name: &str) -> Option<(String, u64)> {
    let found = table.by_name(name).find(|row| row.name() == name)?;
    Some((found.id().to_string(), found.meta().version))
}

fn id_of<T: Record>(table: &Table<T>, name: &str) -> Result<String> {
    let (id, _) = named(table, name).ok_or_else(|| ControlError::not_found(T::KIND, name))?;
    Ok(id)
}

/// Adds the IDs to references that have only a name.
fn fill_in_ids(state: &State, spec: &mut api::ServiceSpec) -> Result<()> {
    use api::config_reference::Target;
    use api::privileges::credential_spec::Source;
    let runtime = spec.task.as_mut().and_then(|task| task.runtime.as_mut());
    let Some(api::task_spec::Runtime::Container(container)) = runtime else {
        return Ok(());
    };
    for secret in container.secrets.iter_mut().filter(|s| s.secret_id.is_empty()) {
        secret.secret_id = id_of(state.secrets(), &secret.secret_name)?;
    }
    for config in container.configs.iter_mut().filter(|c| c.config_id.is_empty()) {
        config.config_id = id_of(state.configs(), &config.config_name)?;
        let privileges = container.privileges.as_mut();
        let source = privileges.and_then(|p| p.credential_spec.as_mut()?.source.as_mut());
        if let (Some(Target::Runtime(_)), Some(Source::Config(id))) = (&config.target, source) {
            id.clone_from(&config.config_id);
        }
    }
    Ok(())
}
