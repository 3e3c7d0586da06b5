//! Creates, updates, lists and removes services.

pub mod check;
mod checks;
pub mod consent;
pub mod conversion;
mod given_spec;
pub mod leases;
mod memory_limits;
pub mod plan;
pub mod progress;
pub mod rebalance;
pub mod removal;
pub mod required_snapshot;
pub mod rollback;
pub mod scaling;
mod storing;

use std::collections::BTreeMap;
use std::sync::Arc;

use admission::{Author, Review};
use cluster_state::{Draft, Key, State};
use control_base::registry_login;
use types::defaults;
use types::route::Route;
use types::service::UpdateState;
use types::settings::escaped;
use types::{Entropy, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskState, Timestamp};
use wire::api;

pub use self::given_spec::{restore_login, spec};
use self::storing::Entrance;
use crate::crud;
use crate::error::ControlError;
use crate::filter::{CommonFilters, any, runtime_name};
use crate::volume;

type Result<T> = std::result::Result<T, ControlError>;

/// A service as API clients see it.
pub fn to_api(service: &Service) -> api::Service {
    let mut shown = api::Service::from(service);
    let specs = shown.spec.iter_mut().chain(&mut shown.previous_spec);
    for annotations in specs.filter_map(|spec| spec.annotations.as_mut()) {
        wire::labels::unescape(&mut annotations.labels);
    }
    shown
}

/// Creates a service.
pub fn create(
    draft: &mut Draft,
    spec: ServiceSpec,
    now: Timestamp,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Service>> {
    create_in_mode(draft, spec, volume::CheckMode::Online, now, entropy)
}

fn create_in_mode(
    draft: &mut Draft,
    spec: ServiceSpec,
    mode: volume::CheckMode,
    now: Timestamp,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Service>> {
    let admitted = storing::admit(draft.state(), Entrance::Create(mode), spec)?;
    warn(draft.state(), None, admitted.spec());
    storing::create(draft, admitted, now, entropy)
}

/// A request to update or roll back a service.
#[derive(Debug)]
pub struct ServiceUpdate {
    /// The service, by id.
    pub id: String,
    /// Version of the object the caller read.
    pub version: u64,
    /// The new spec. A rollback ignores it.
    pub spec: ServiceSpec,
    /// Whether to roll back to the previous spec.
    pub rollback: bool,
    /// The kind of client that has sent the spec.
    pub author: Author<'static>,
}

impl ServiceUpdate {
    /// Returns an update of the service's current version to a new spec.
    pub fn to(service: &Service, spec: ServiceSpec) -> Self {
        Self {
            id: service.id.to_string(),
            version: service.meta.version,
            spec,
            rollback: false,
            author: Author::FullClient,
        }
    }

    /// Returns a rollback of the service's current version.
    pub fn roll_back(service: &Service) -> Self {
        Self { rollback: true, ..Self::to(service, ServiceSpec::clone(&service.spec)) }
    }

    /// Begins the review of this update, which is about to be applied to the draft.
    pub fn begin_review(&self, draft: &Draft) -> Review {
        let mut review = Review::begin(draft);
        if !self.rollback {
            review.note_wanted(&self.spec);
        } else if let Ok(service) = crud::find(draft.state().services(), &self.id)
            && let Some(previous) = &service.previous_spec
        {
            review.note_wanted(previous);
            review.note_rollback();
        }

        review
    }
}

/// Updates a service, or rolls it back to its previous spec.
pub fn update(draft: &mut Draft, update: ServiceUpdate, now: Timestamp) -> Result<Arc<Service>> {
    apply_update(draft, update, now, orchestrator::revise)
}

/// Like [`update`], for a caller who cannot read registry logins. The result has none.
pub fn update_as_deployer(
    draft: &mut Draft,
    update: ServiceUpdate,
    now: Timestamp,
) -> Result<Arc<Service>> {
    let mut service = Arc::unwrap_or_clone(apply_update(draft, update, now, revise_or_refresh)?);
    service.spec = registry_login::hidden(&service.spec);
    service.previous_spec = service.previous_spec.as_ref().map(registry_login::hidden);
    Ok(Arc::new(service))
}

/// Keeps the rollback target and the update status if at most the login changes, because deployers
/// send theirs with every deployment. Comparing the two logins would confirm a guessed password.
fn revise_or_refresh(service: &mut Service, spec: ServiceSpec, now: Timestamp) {
    let status = service.update_status.as_ref();
    if status.is_none_or(|status| status.state == UpdateState::Completed)
        && registry_login::is_refresh(&service.spec, &spec)
    {
        service.spec = Arc::new(spec);
        service.spec_version = service.next_spec_version();
    } else {
        orchestrator::revise(service, spec, now);
    }
}

fn apply_update(
    draft: &mut Draft,
    update: ServiceUpdate,
    now: Timestamp,
    revise: fn(&mut Service, ServiceSpec, Timestamp),
) -> Result<Arc<Service>> {
    let stored = crud::find(draft.state().services(), &update.id)?.clone();
    // The draft rejects the change if the caller has read another version.
    let mut old = Service::clone(&stored);
    old.meta.version = update.version;
    if update.rollback {
        return rollback::on_request(draft, &old, now);
    }

    let entrance = Entrance::Update(&stored, update.author);
    let admitted = storing::admit(draft.state(), entrance, update.spec)?;
    warn(draft.state(), Some(old.id), admitted.spec());

    // The transaction's time identifies the update. The clock may be behind the cluster state.
    let transaction_time = draft.state().time();
    storing::replace(draft, &old, admitted, now, |service, spec| {
        revise(service, spec, transaction_time);
    })
}

/// Changes only the routes of a service, and keeps its update status and its rollback target.
pub fn set_routes(draft: &mut Draft, old: &Service, routes: BTreeMap<String, Route>) -> Result<()> {
    let mut spec = ServiceSpec::clone(&old.spec);
    spec.options.routes = routes;
    let admitted = storing::admit(draft.state(), Entrance::Routes(old), spec)?;
    storing::replace_routes(draft, old, admitted)
}

/// Returns warnings for settings that are valid but probably unintended.
pub fn warnings(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Vec<String> {
    let general = validate::service_warnings(spec)
        .into_iter()
        .chain(validate::capacity_warnings(state, id, spec))
        .map(|problem| problem.to_string())
        .chain(admission::routes::warnings(state, id, spec))
        .chain(scaling::warning(spec))
        .chain(memory_limits::warning(state, spec))
        .chain(access::warnings(state, spec))
        .chain(privileges::shared_network::warning(state, spec));

    let problems = general.chain(escaped::originals(spec).map(|name| {
        format!(
            "{} was stored before the name was reserved, and has no effect; to use the setting, \
             remove the name in one update and add it in the next",
            name.key
        )
    }));
    let problems = problems.chain(crate::network::closed_ports::warnings(state, spec));
    problems.chain(volume::warnings(state, id, spec)).collect()
}

/// Logs the warnings, because SwarmKit's responses have no field for them.
fn warn(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) {
    for problem in warnings(state, id, spec) {
        let service = &spec.annotations.name;
        tracing::warn!(service, "{problem}");
    }
}

/// Removes a service. The orchestrator then removes its tasks.
pub fn remove(draft: &mut Draft, id: &str) -> Result<()> {
    let id = crud::find(draft.state().services(), id)?.id;
    let before = draft.state().clone();
    crud::remove(draft, Key::Service(id))?;
    storing::follow(draft, &before, id)
}

/// A service, with documented defaults filled in if asked for.
pub fn get(state: &State, request: &api::GetServiceRequest) -> Result<api::Service> {
    let service = crud::find(state.services(), &request.service_id)?;
    if !request.insert_defaults {
        return Ok(to_api(service));
    }
    let mut service = Service::clone(service);
    service.spec = Arc::new(with_defaults(&service.spec));
    Ok(to_api(&service))
}

fn with_defaults(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    let restart = spec.task.restart.get_or_insert_default();
    restart.delay.get_or_insert(defaults::RESTART_DELAY);
    spec.endpoint.get_or_insert_default();
    if let Some(container) = spec.task.container_mut() {
        container.stop_grace_period.get_or_insert(defaults::STOP_GRACE_PERIOD);
    }
    if !spec.mode.is_job() {
        for policy in [&mut spec.update, &mut spec.rollback] {
            let policy = policy.get_or_insert_default();
            policy.monitor.get_or_insert(defaults::UPDATE_MONITOR);
        }
    }
    spec
}

/// Services that pass the filters, as API clients see them.
pub fn list(state: &State, filters: &api::list_services_request::Filters) -> Vec<api::Service> {
    select(state, filters).iter().map(|s| to_api(s)).collect()
}

/// Services that pass the filters.
pub fn select(state: &State, filters: &api::list_services_request::Filters) -> Vec<Arc<Service>> {
    let mut labels = filters.labels.clone();
    wire::labels::escape(&mut labels);
    let common = CommonFilters {
        names: &filters.names,
        name_prefixes: &filters.name_prefixes,
        id_prefixes: &filters.id_prefixes,
        labels: Some(&labels),
    };
    let found = common.select(state.services()).into_iter();
    found.filter(|s| any(&filters.runtimes, |r| r == runtime_name(&s.spec))).cloned().collect()
}

/// How many tasks each service has and wants; unknown services have zeros.
pub fn statuses(
    state: &State,
    services: &[String],
) -> Vec<api::list_service_statuses_response::ServiceStatus> {
    // Counting visits every task, and callers may name a service many times.
    let mut counted = BTreeMap::new();
    let once = |id| counted.entry(id).or_insert_with(|| status(state, id)).clone();
    services.iter().map(String::as_str).map(once).collect()
}

fn status(state: &State, id: &str) -> api::list_service_statuses_response::ServiceStatus {
    let mut status = api::list_service_statuses_response::ServiceStatus {
        service_id: id.to_owned(),
        ..Default::default()
    };
    let found = id.parse().ok().and_then(|id: ServiceId| state.services().get(id));
    let Some(service) = found else { return status };
    let counts = TaskCounts::of(state, service);
    status.desired_tasks = counts.desired;
    status.running_tasks = counts.running;
    status.completed_tasks = counts.completed;
    status
}

/// The task counts of a service.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct TaskCounts {
    /// Tasks that should run.
    pub desired: u64,
    /// Observed running.
    pub running: u64,
    /// Completed in this iteration of a job.
    pub completed: u64,
}

impl TaskCounts {
    /// Counts the tasks of a service.
    pub fn of(state: &State, service: &Service) -> Self {
        let mut counts = Self::without_tasks(service);
        for task in state.tasks().of_service(service.id) {
            counts.add(state, service, task);
        }
        counts
    }

    /// The counts of a service before any task is added.
    pub fn without_tasks(service: &Service) -> Self {
        let desired = match service.spec.mode {
            _ if service.spec.options.stopped.is_some() => 0,
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
            ServiceMode::Global | ServiceMode::GlobalJob => 0,
        };
        Self { desired, ..Self::default() }
    }

    /// Counts one task of the service.
    pub fn add(&mut self, state: &State, service: &Service, task: &Task) {
        let mode = service.spec.mode;
        if mode.is_job() && task.job_iteration != service.job_status.map(|j| j.iteration) {
            return;
        }
        let is_wanted = task.desired_state < TaskState::Shutdown && !state.is_absent_global(task);
        let is_done = mode.is_job() && task.status.has_finished();
        let runs = task.status.is_healthy() && !state.is_stranded(task);
        self.desired += u64::from(mode.is_global() && is_wanted && !is_done);
        self.running += u64::from(runs && is_wanted);
        self.completed += u64::from(is_done);
    }
}

#[cfg(test)]
mod tests {
    use types::container::{ConfigReference, ConfigTarget, FileTarget};
    use types::entropy::SeededEntropy;
    use types::service::UpdateStatus;
    use types::{Annotations, ConfigSpec, ContainerSpec, Runtime};

    use super::*;
    use crate::config;

    const NOW: Timestamp = Timestamp(1_000_000_000);

    fn edited<T>(state: &mut State, edit: impl FnOnce(&mut Draft) -> Result<T>) -> Result<T> {
        let mut draft = Draft::new(state, NOW);
        let done = edit(&mut draft)?;
        *state = draft.finish().2;
        Ok(done)
    }

    fn web(configs: Vec<ConfigReference>) -> ServiceSpec {
        let mut spec =
            ServiceSpec { annotations: Annotations::named("web"), ..ServiceSpec::default() };
        spec.task.runtime = Runtime::Container(Box::new(ContainerSpec {
            image: "nginx:1".into(),
            configs,
            ..ContainerSpec::default()
        }));
        spec
    }

    #[test]
    fn an_update_that_is_scaled_meanwhile_still_goes_back_to_the_spec_before_it() {
        let (mut state, mut entropy) = (State::default(), SeededEntropy::new(1));
        let created =
            edited(&mut state, |d| create(d, web(Vec::new()), NOW, &mut entropy)).unwrap();
        let now = |state: &State| state.services().get(created.id).unwrap().clone();
        let mut broken = web(Vec::new());
        broken.task.force_update = 1;
        let update = ServiceUpdate::to(&now(&state), broken.clone());
        edited(&mut state, |d| super::update(d, update, NOW)).unwrap();
        for status in [
            UpdateState::Updating,
            UpdateState::Paused,
            UpdateState::RollbackStarted,
            UpdateState::RollbackPaused,
        ] {
            let mut service = Service::clone(&now(&state));
            service.update_status =
                Some(UpdateStatus { state: status, started_at: NOW, ..UpdateStatus::default() });
            edited(&mut state, |d| crud::update(d, service, State::services)).unwrap();
            let replicas = 5 + status as u64;
            broken.mode = ServiceMode::Replicated { replicas };
            let scale = ServiceUpdate::to(&now(&state), broken.clone());
            edited(&mut state, |d| super::update(d, scale, NOW)).unwrap();
            let scaled = now(&state);
            assert_eq!(scaled.update_status.as_ref().unwrap().state, status);
            let previous = scaled.previous_spec.as_ref().unwrap();
            assert_eq!(previous.task.force_update, 0);
            assert_eq!(previous.mode, broken.mode, "it stays scaled");
        }
        let again = ServiceUpdate::to(&now(&state), broken);
        edited(&mut state, |d| super::update(d, again, NOW)).unwrap();
        let resumed = now(&state);
        let course = resumed.update_status.as_ref().unwrap().state;
        assert_eq!(course, UpdateState::RollbackStarted, "it is tried again");
        assert_eq!(resumed.previous_spec.as_ref().unwrap().task.force_update, 0);
        let update = ServiceUpdate::to(&resumed, web(Vec::new()));
        edited(&mut state, |d| super::update(d, update, NOW)).unwrap();
        let next = now(&state);
        assert_eq!(next.update_status, None);
        assert_eq!(next.previous_spec.as_ref().unwrap().task.force_update, 1);
    }

    #[test]
    fn scaling_with_a_new_label_does_not_make_the_bad_version_the_one_to_go_back_to() {
        let (mut state, mut entropy) = (State::default(), SeededEntropy::new(1));
        let mut spec = web(Vec::new());
        let created = edited(&mut state, |d| create(d, spec.clone(), NOW, &mut entropy)).unwrap();
        let mut send = |spec: &ServiceSpec| {
            let update = ServiceUpdate::to(state.services().get(created.id).unwrap(), spec.clone());
            edited(&mut state, |d| super::update(d, update, NOW)).unwrap();
            state.services().get(created.id).unwrap().clone()
        };
        spec.task.force_update = 1;
        send(&spec);
        spec.mode = ServiceMode::Replicated { replicas: 5 };
        spec.annotations.labels.insert("team".into(), "a".into());
        let previous = send(&spec).previous_spec.clone().unwrap();
        assert_eq!(previous.task.force_update, 0);
        assert_eq!(previous.mode, spec.mode);
        assert_eq!(previous.annotations, spec.annotations);
    }

    #[test]
    fn a_service_does_not_go_back_to_a_spec_whose_config_is_gone() {
        let (mut state, mut entropy) = (State::default(), SeededEntropy::new(1));
        let site = ConfigSpec {
            annotations: Annotations::named("site"),
            data: b"x".to_vec().into(),
            ..ConfigSpec::default()
        };
        let site = edited(&mut state, |d| config::create(d, site, &mut entropy)).unwrap();
        let old = web(vec![ConfigReference {
            config_id: site.id,
            config_name: "site".into(),
            target: ConfigTarget::File(FileTarget::named("site")),
        }]);
        let created = edited(&mut state, |d| create(d, old, NOW, &mut entropy)).unwrap();
        let to = |state: &State| state.services().get(created.id).unwrap().clone();
        let bare = ServiceUpdate::to(&to(&state), web(Vec::new()));
        edited(&mut state, |d| super::update(d, bare, NOW)).unwrap();
        let back = ServiceUpdate::roll_back(&to(&state));
        assert!(update(&mut Draft::new(&state, NOW), back, NOW).is_ok());

        let gone = site.id.to_string();
        edited(&mut state, |d| config::remove(d, &gone)).unwrap();
        let before = to(&state);
        let refused = edited(&mut state, |d| update(d, ServiceUpdate::roll_back(&before), NOW));
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains("config not found: site"), "{refused}");
        assert!(refused.contains("update the service instead"), "{refused}");
        assert_eq!(to(&state), before, "nothing is half-done");
    }
}
