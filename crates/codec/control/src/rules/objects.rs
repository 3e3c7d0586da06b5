//! Secrets, configs, networks, extensions, resources and volumes: declared, read, removed.

use std::sync::Arc;

use store::{Draft, Key, Record, State};
use types::naming::task_name;
use types::service::PublishMode;
use types::{
    Annotations, Config, ConfigId, ConfigSpec, Entropy, Extension, ExtensionId, Meta, Network,
    NetworkSpec, NodeState, Resource, ResourceId, Secret, SecretId, SecretSpec, Service, Task,
};
use wire::api;

use crate::error::ControlError;
use crate::rules::crud;
use crate::rules::filter::Common;
use crate::rules::service::names;

type Result<T> = std::result::Result<T, ControlError>;

/// Creates a secret.
pub fn create_secret(
    draft: &mut Draft,
    spec: SecretSpec,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Secret>> {
    validate::counts(&spec, None)?;
    validate::secret(&spec)?;
    let id = SecretId::random(entropy);
    let id = crud::id_neighborhood(draft, State::secrets).map_or(id, |place| id.near(place));
    let secret = Secret {
        id,
        meta: Meta::default(),
        spec,
        internal: false,
    };
    crud::create(draft, secret, State::secrets)
}

/// Changes the labels of a secret; nothing else of it can change.
pub fn update_secret(
    draft: &mut Draft,
    id: &str,
    version: u64,
    spec: SecretSpec,
) -> Result<Arc<Secret>> {
    let mut secret = Secret::clone(crud::find(draft.state().secrets(), id)?);
    validate::counts(&spec, Some(&secret.spec))?;
    let given = SecretSpec {
        annotations: secret.spec.annotations.clone(),
        ..spec.clone()
    };
    let same_data = spec.data.is_empty() || spec.data == secret.spec.data;
    let given = SecretSpec {
        data: secret.spec.data.clone(),
        ..given
    };
    only_labels(
        "secret",
        same_data && given == secret.spec,
        &secret.spec.annotations,
        &spec.annotations,
    )?;
    secret.meta.version = version;
    secret.spec.annotations = spec.annotations;
    crud::update(draft, secret, State::secrets)
}

/// Removes a secret that no service uses.
pub fn remove_secret(draft: &mut Draft, id: &str) -> Result<()> {
    let secret = crud::find(draft.state().secrets(), id)?.clone();
    let users = names(draft.state().services_using_secret(secret.id));
    unused("secret", secret.name(), &users)?;
    let users = names(crate::rules::ingress::users(draft.state(), secret.name()));
    unused("secret", secret.name(), &users)?;
    crate::rules::ingress::console::check_removal(draft.state(), secret.name())?;
    crud::remove(draft, Key::Secret(secret.id))
}

/// Creates a config.
pub fn create_config(
    draft: &mut Draft,
    spec: ConfigSpec,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Config>> {
    validate::counts(&spec, None)?;
    validate::config(&spec)?;
    let id = ConfigId::random(entropy);
    let id = crud::id_neighborhood(draft, State::configs).map_or(id, |place| id.near(place));
    crud::create(
        draft,
        Config {
            id,
            meta: Meta::default(),
            spec,
        },
        State::configs,
    )
}

/// Changes the labels of a config; nothing else of it can change.
pub fn update_config(
    draft: &mut Draft,
    id: &str,
    version: u64,
    spec: ConfigSpec,
) -> Result<Arc<Config>> {
    let mut config = Config::clone(crud::find(draft.state().configs(), id)?);
    validate::counts(&spec, Some(&config.spec))?;
    let given = ConfigSpec {
        annotations: config.spec.annotations.clone(),
        ..spec.clone()
    };
    only_labels(
        "config",
        given == config.spec,
        &config.spec.annotations,
        &spec.annotations,
    )?;
    config.meta.version = version;
    config.spec.annotations = spec.annotations;
    crud::update(draft, config, State::configs)
}

/// Removes a config that no service uses.
pub fn remove_config(draft: &mut Draft, id: &str) -> Result<()> {
    let config = crud::find(draft.state().configs(), id)?.clone();
    let users = names(draft.state().services_using_config(config.id));
    unused("config", config.name(), &users)?;
    crud::remove(draft, Key::Config(config.id))
}

/// Creates a network, and allocates its subnet and VXLAN ID.
pub fn create_network(
    draft: &mut Draft,
    spec: NetworkSpec,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Network>> {
    validate::counts(&spec, None)?;
    validate::network(&spec)?;
    if spec.is_encrypted() {
        crate::rules::data_path::check_available(draft.state(), "an encrypted network")?;
    }
    if spec.ipv6_enabled {
        crud::require_level(draft.state(), types::level::DUAL_STACK, "an IPv6 network")?;
    }
    let network = allocator::settle(draft.state(), spec, entropy);
    let network = network.map_err(|error| ControlError::Precondition(error.to_string()))?;
    crud::create(draft, network, State::networks)
}

/// A network by id, or else by name.
pub fn find_network<'a>(state: &'a State, id: &str, name: &str) -> Result<&'a Arc<Network>> {
    if !id.is_empty() {
        return crud::find(state.networks(), id);
    }
    if name.is_empty() {
        return Err(ControlError::Argument(
            "network id or name is required".into(),
        ));
    }
    let found = state.networks().by_name(name).next();
    found.ok_or_else(|| ControlError::not_found(store::Kind::Network, name))
}

/// Removes a network that nothing uses.
pub fn remove_network(draft: &mut Draft, id: &str, name: &str) -> Result<()> {
    let network = find_network(draft.state(), id, name)?.clone();
    let publishes = |service: &&Arc<Service>| {
        let ports = service.spec.endpoint.iter().flat_map(|e| &e.ports);
        let mut modes = ports.map(|port| port.publish_mode);
        network.spec.ingress && modes.any(|mode| mode == PublishMode::Ingress)
    };
    let publishing = draft.state().services().iter().filter(publishes);
    let attached = draft.state().services_using_network(network.id);
    let users = names(attached.chain(publishing));
    if !users.is_empty() {
        let text = format!(
            "network {} is in use by service {}; remove it there first",
            network.name(),
            users.join(", ")
        );
        return Err(ControlError::Precondition(text));
    }
    // A node that is down stops its tasks only when it returns, which may never happen.
    let is_there = |node| {
        let node = draft.state().nodes().get(node);
        node.is_some_and(|node| node.status.state != NodeState::Down)
    };
    let is_on_it = |task: &&Arc<Task>| {
        let mut networks = task.networks.iter();
        task.is_active()
            && task.node_id.is_some_and(is_there)
            && networks.any(|attached| attached.network.id == network.id)
    };
    let on_it = draft.state().tasks().iter().filter(is_on_it);
    if let Some(task) = on_it.max_by_key(|task| task.is_attachment()) {
        if task.is_attachment() {
            return Err(crate::rules::attachment::in_use(
                draft.state(),
                &network,
                task,
            ));
        }
        let text = format!(
            "network {} is in use by task {}, which is ending; try again in a moment",
            network.name(),
            task_name(task)
        );
        return Err(ControlError::StillInUse(text));
    }
    crud::remove(draft, Key::Network(network.id))
}

/// Registers a kind of resource.
pub fn create_extension(
    draft: &mut Draft,
    annotations: Annotations,
    description: String,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Extension>> {
    required_name(&annotations)?;
    let id = ExtensionId::random(entropy);
    let extension = Extension {
        id,
        meta: Meta::default(),
        annotations,
        description,
    };
    crud::create(draft, extension, State::extensions)
}

/// Removes an extension that no resource belongs to.
pub fn remove_extension(draft: &mut Draft, id: &str) -> Result<()> {
    let extension = crud::find(draft.state().extensions(), id)?.clone();
    let kind = &extension.annotations.name;
    if draft.state().resources().iter().any(|r| r.kind == *kind) {
        let text = format!("resources of kind {kind} exist; remove them first");
        return Err(ControlError::Precondition(text));
    }
    crud::remove(draft, Key::Extension(extension.id))
}

/// Creates a resource of a registered kind.
pub fn create_resource(
    draft: &mut Draft,
    request: api::CreateResourceRequest,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Resource>> {
    let annotations = Annotations::from(request.annotations.unwrap_or_default());
    required_name(&annotations)?;
    let payload = request.payload.unwrap_or_default();
    let resource = Resource {
        id: ResourceId::random(entropy),
        meta: Meta::default(),
        annotations,
        kind: request.kind,
        payload_type_url: payload.type_url,
        payload: payload.value.into(),
    };
    crud::create(draft, resource, State::resources)
}

/// Changes the annotations (not the name) and the payload of a resource.
pub fn update_resource(
    draft: &mut Draft,
    request: api::UpdateResourceRequest,
) -> Result<Arc<Resource>> {
    let version = crud::version(request.resource_version)?;
    let found = crud::find(draft.state().resources(), &request.resource_id)?;
    let mut resource = Resource::clone(found);
    resource.meta.version = version;
    if let Some(annotations) = request.annotations.map(Annotations::from) {
        if annotations.name != resource.annotations.name {
            let text = "annotations.name: renaming a resource is not supported";
            return Err(ControlError::Argument(text.into()));
        }
        validate::counts(&annotations, Some(&resource.annotations))?;
        resource.annotations = annotations;
    }
    if let Some(payload) = request.payload {
        resource.payload_type_url = payload.type_url;
        resource.payload = payload.value.into();
    }
    crud::update(draft, resource, State::resources)
}

/// Removes a resource.
pub fn remove_resource(draft: &mut Draft, id: &str) -> Result<()> {
    let id = crud::find(draft.state().resources(), id)?.id;
    crud::remove(draft, Key::Resource(id))
}

/// Configs that pass the filters.
pub fn configs<'a>(
    state: &'a State,
    filters: &api::list_configs_request::Filters,
) -> Vec<&'a Arc<Config>> {
    let common = Common {
        names: &filters.names,
        name_prefixes: &filters.name_prefixes,
        id_prefixes: &filters.id_prefixes,
        labels: Some(&filters.labels),
    };
    common.select(state.configs())
}

/// Tools name extensions and resources, so any printable text is allowed.
fn required_name(annotations: &Annotations) -> Result<()> {
    validate::counts(annotations, None)?;
    let why = match annotations.name.as_str() {
        "" => "is required",
        name if name.contains(char::is_control) => "must not contain control characters",
        _ => return Ok(()),
    };
    Err(ControlError::Argument(format!("annotations.name: {why}")))
}

fn only_labels(kind: &str, same: bool, old: &Annotations, new: &Annotations) -> Result<()> {
    if same && old.name == new.name && old.indices == new.indices {
        return Ok(());
    }
    Err(ControlError::Immutable(format!(
        "only updates to Labels are allowed; create another {kind} and update the services that \
         use this one"
    )))
}

fn unused(kind: &str, name: &str, users: &[String]) -> Result<()> {
    if users.is_empty() {
        return Ok(());
    }
    let services = if users.len() == 1 {
        "service"
    } else {
        "services"
    };
    Err(ControlError::Argument(format!(
        "{kind} '{name}' is in use by the following {services}: {}",
        users.join(", ")
    )))
}
