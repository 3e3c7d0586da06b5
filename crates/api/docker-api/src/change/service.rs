//! Builds create and update requests for services, preserving credentials and unchanged fields.

use cluster_state::State;
use docker_json::read::{FromJson, Json};
use docker_json::{names, object, show};
use serde_json::Value;
use types::Service;
use types::network::NODE_NETWORKS;
use types::service::UpdateConfig;
use wire::api::container_spec::PullOptions;
use wire::api::update_service_request::Rollback;
use wire::api::{self, ServiceSpec, task_spec::Runtime};

use super::Input;
use crate::{ApiError, Result, find};

pub(super) fn create(input: &Input<'_>) -> Result<api::CreateServiceRequest> {
    let mut spec = normalized(input.state, input.spec()?);
    default_order(&mut spec, input.body);
    keep_empty_resources(&mut spec, input.body);
    let image = container(&mut spec).map_or("", |container| &container.image);
    let generated = names::generate_name(image, input.now);
    default_name(&mut spec, generated);
    set_credentials(&mut spec, input.registry_auth);
    Ok(api::CreateServiceRequest { spec: Some(spec) })
}

pub(super) fn update(input: &Input<'_>, name: &str) -> Result<api::UpdateServiceRequest> {
    let service = find::object(input.state.services(), name)?;
    let version = input.query.version()?;
    let (rollback, spec) = match input.query.text("rollback") {
        "" | "none" => (Rollback::None, updated_spec(input, service)?),
        "previous" => (Rollback::Previous, service.spec.as_ref().into()),
        other => {
            return Err(ApiError::invalid(format!(
                "invalid rollback {other:?}: expected previous"
            )));
        }
    };

    Ok(api::UpdateServiceRequest {
        service_id: service.id.to_string(),
        service_version: Some(version),
        spec: Some(spec),
        rollback: rollback.into(),
    })
}

/// Returns the warnings for an accepted service, which the Docker CLI prints.
pub fn warnings(state: &State, service: api::Service) -> Vec<String> {
    let (Ok(id), Ok(spec)) = (service.id.parse(), control::service::spec(service.spec)) else {
        return Vec::new();
    };
    let mut problems = validate::service_warnings(&spec);
    problems.extend(validate::capacity_warnings(state, Some(id), &spec));
    let before = state.services().get(id);
    let dropped = before.and_then(|before| dropped_options(&before.spec, &spec));
    let problems = problems.iter().map(ToString::to_string);
    problems.chain(dropped).chain(super::logins::warnings(state, id, &spec)).collect()
}

/// Warns if an update drops run options, as clients that rebuild the whole spec do.
fn dropped_options(before: &types::ServiceSpec, after: &types::ServiceSpec) -> Option<String> {
    let (before, after) = (before.task.container()?, after.task.container()?);
    let keys = run_options::given(&before.labels).map(|(flag, _)| run_options::label(flag));
    let dropped: Vec<_> = keys.filter(|key| !after.labels.contains_key(key)).collect();
    (!dropped.is_empty()).then(|| {
        format!(
            "this update removes run options; to keep them, keep the container labels {}",
            dropped.join(", ")
        )
    })
}

fn updated_spec(input: &Input<'_>, service: &Service) -> Result<ServiceSpec> {
    let mut spec = normalized(input.state, input.spec()?);
    default_name(&mut spec, service.spec.annotations.name.clone());
    let mut stored = ServiceSpec::from(service.spec.as_ref());
    super::image_tag::show_as_sent(&mut stored);
    let resources = |spec: &ServiceSpec| spec.task.as_ref().map(|task| task.resources.clone());
    let had = resources(&stored);
    keep_unchanged(input.state, &mut spec, stored);
    keep_static_addresses(input.state, &mut spec, service);
    default_order(&mut spec, input.body);
    if resources(&spec) != had {
        keep_empty_resources(&mut spec, input.body);
    }
    let credentials = match input.registry_auth {
        "" => stored_credentials(service, input.query.text("registryAuthFrom"))?,
        given => given,
    };
    set_credentials(&mut spec, credentials);
    Ok(spec)
}

/// Keeps the static addresses on the networks that remain. Docker's clients do not send them.
fn keep_static_addresses(state: &State, spec: &mut ServiceSpec, service: &Service) {
    let id_of = |target: &str| state.attached_network(target).map(|network| network.id);
    for old in service.spec.attachments().iter().filter(|old| !old.addresses.is_empty()) {
        let mut attachments = spec.task.iter_mut().flat_map(|task| &mut task.networks);
        if let Some(new) = attachments.find(|new| id_of(&new.target) == id_of(&old.target)) {
            new.addresses.clone_from(&old.addresses);
        }
    }
}

/// Makes a service with routes update start-first, as `swarmctl` does, unless an order is given.
fn default_order(spec: &mut ServiceSpec, body: &Value) {
    let is_given = |key: &str| body[key]["Order"].as_str().is_some_and(|o| !o.is_empty());
    if is_given("UpdateConfig") || !docker_json::order::starts_first_by_default(spec) {
        return;
    }
    let rollback = (!is_given("RollbackConfig")).then_some(&mut spec.rollback);
    for policy in [&mut spec.update].into_iter().chain(rollback) {
        let policy = policy.get_or_insert_with(|| (&UpdateConfig::default()).into());
        policy.set_order(api::update_config::UpdateOrder::StartFirst);
    }
}

/// Keeps the stored form of every part that the client sent back unchanged. JSON is lossy: for
/// example, it cannot distinguish an empty message from an absent one, and any difference would
/// replace all tasks.
fn keep_unchanged(state: &State, new: &mut ServiceSpec, stored: ServiceSpec) {
    fn keep<T: PartialEq>(new: &mut T, shown: T, stored: T) {
        if *new == shown {
            *new = stored;
        }
    }

    let shown = object::printed(&show::service::spec(&stored).done());
    let Ok(shown) = ServiceSpec::from_json(&Json::new(&shown)) else {
        return;
    };
    let shown = normalized(state, shown);

    let indices = stored.annotations.unwrap_or_default().indices;
    new.annotations.get_or_insert_default().indices = indices;
    let networks = |spec: &ServiceSpec| spec.task.as_ref().map(|task| task.networks.clone());
    if networks(new) == networks(&shown) {
        new.networks = stored.networks;
    }
    if stored.endpoint.is_none() {
        new.endpoint.take_if(|endpoint| *endpoint == api::EndpointSpec::default());
    }

    if let (Some(new), Some(shown), Some(stored)) = (&mut new.task, shown.task, stored.task) {
        keep(&mut new.runtime, shown.runtime, stored.runtime);
        keep(&mut new.resources, shown.resources, stored.resources);
        keep(&mut new.placement, shown.placement, stored.placement);
        keep(&mut new.log_driver, shown.log_driver, stored.log_driver);
        keep(&mut new.networks, shown.networks, stored.networks);
        new.resource_references = stored.resource_references;
    }
}

/// Stores an empty `Limits` or `Reservations` if the client sent one, so that both read back as
/// they were sent. Terraform treats any difference as drift.
fn keep_empty_resources(spec: &mut ServiceSpec, body: &Value) {
    let sent = &body["TaskTemplate"]["Resources"];
    let resources = spec.task.as_mut().and_then(|task| task.resources.as_mut());
    if let Some(all) = resources.filter(|r| r.limits.is_some() || r.reservations.is_some()) {
        for (key, part) in [("Limits", &mut all.limits), ("Reservations", &mut all.reservations)] {
            if sent[key].is_object() {
                part.get_or_insert_default();
            }
        }
    }
}

/// Normalizes the differences between clients:
///
/// - `stack deploy` sends network names, and `service update` sends IDs. `control` rejects unknown
///   names.
/// - Old clients put networks outside the task template, where Docker 29 no longer reads them.
/// - Web forms send empty environment variables.
fn normalized(state: &State, mut spec: ServiceSpec) -> ServiceSpec {
    if let Some(container) = container(&mut spec) {
        container.env.retain(|entry| !entry.is_empty());
    }
    let legacy = std::mem::take(&mut spec.networks);
    if let Some(task) = spec.task.as_mut().filter(|task| task.networks.is_empty()) {
        task.networks = legacy;
    }
    for attached in spec.task.iter_mut().flat_map(|task| &mut task.networks) {
        if !NODE_NETWORKS.contains(&attached.target.as_str())
            && let Ok(network) = find::object(state.networks(), &attached.target)
        {
            attached.target = network.id.to_string();
        }
    }
    spec
}

fn stored_credentials<'a>(service: &'a Service, from: &str) -> Result<&'a str> {
    let refused = |why| ApiError::invalid(format!("invalid registryAuthFrom {from:?}: {why}"));
    let spec = match (from, &service.previous_spec) {
        ("" | "spec", _) => &service.spec,
        ("previous-spec", Some(previous)) => previous,
        ("previous-spec", None) => return Err(refused("the service has no previous spec")),
        _ => return Err(refused("expected spec or previous-spec")),
    };
    let options = spec.task.container().and_then(|c| c.pull_options.as_ref());
    Ok(options.map_or("", |options| &options.registry_auth))
}

fn set_credentials(spec: &mut ServiceSpec, auth: &str) {
    if let Some(container) = container(spec) {
        container.pull_options =
            (!auth.is_empty()).then(|| PullOptions { registry_auth: auth.to_owned() });
    }
}

fn default_name(spec: &mut ServiceSpec, name: String) {
    let annotations = spec.annotations.get_or_insert_default();
    if annotations.name.is_empty() {
        annotations.name = name;
    }
}

pub(super) fn container(spec: &mut ServiceSpec) -> Option<&mut api::ContainerSpec> {
    match spec.task.as_mut()?.runtime.as_mut()? {
        Runtime::Container(container) => Some(container),
        _ => None,
    }
}
