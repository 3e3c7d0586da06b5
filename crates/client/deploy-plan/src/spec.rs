//! Reads and edits the parts of a spec.

use std::collections::BTreeMap;

use compose::FileKind;
use docker_cli::spec::{build, options};
use wire::api::privileges::credential_spec::Source;
use wire::api::task_spec::Runtime;
use wire::api::{Annotations, ContainerSpec, Network, Service, ServiceSpec, config_reference};

use crate::{Error, Result};

/// A valid ID for a secret or config that does not exist yet.
pub(crate) const PLACEHOLDER_ID: &str = "0000000000000000000000001";

/// Returns the container of a spec, if its tasks are containers.
pub fn container(spec: &ServiceSpec) -> Option<&ContainerSpec> {
    match spec.task.as_ref()?.runtime.as_ref()? {
        Runtime::Container(container) => Some(container),
        _ => None,
    }
}

pub(crate) fn container_mut(spec: &mut ServiceSpec) -> Result<&mut ContainerSpec> {
    Ok(build::container_mut(spec.task.get_or_insert_default())?)
}

pub(crate) fn name_in(annotations: Option<&Annotations>) -> &str {
    annotations.map_or("", |annotations| &annotations.name)
}

pub(crate) fn service_name(service: &Service) -> &str {
    name_in(service.spec.as_ref().and_then(|spec| spec.annotations.as_ref()))
}

pub(crate) fn network_name(network: &Network) -> &str {
    name_in(network.spec.as_ref().and_then(|spec| spec.annotations.as_ref()))
}

/// Returns a label of the service.
pub(crate) fn label<'a>(spec: &'a ServiceSpec, key: &str) -> Option<&'a str> {
    spec.annotations.as_ref()?.labels.get(key).map(String::as_str)
}

pub(crate) fn labels_mut(spec: &mut ServiceSpec) -> &mut BTreeMap<String, String> {
    &mut spec.annotations.get_or_insert_default().labels
}

/// Returns whether a spec is that of a job with a schedule.
pub fn is_scheduled(spec: &ServiceSpec) -> bool {
    options::read(spec).0.schedule.is_some()
}

/// Converts a spec to its stored form. Returns `None` if the cluster would reject it.
pub(crate) fn normalized(spec: &ServiceSpec) -> Option<types::ServiceSpec> {
    control::service::spec(Some(spec.clone())).ok()
}

/// Converts a spec of the files, without its secrets and configs, which have no IDs yet.
///
/// # Errors
/// If the spec is invalid.
pub fn decode_declared(spec: &ServiceSpec) -> Result<types::ServiceSpec> {
    let mut spec = spec.clone();
    let container = container_mut(&mut spec)?;
    container.secrets.clear();
    container.configs.clear();
    types::ServiceSpec::try_from(spec).map_err(|why| Error::Refused(why.to_string()))
}

/// Calls `edit` with the name and the ID of each secret and config that a spec refers to.
pub(crate) fn edit_file_references(
    spec: &mut ServiceSpec,
    mut edit: impl FnMut(FileKind, &mut String, &mut String),
) {
    let Ok(container) = container_mut(spec) else {
        return;
    };

    for secret in &mut container.secrets {
        edit(FileKind::Secret, &mut secret.secret_name, &mut secret.secret_id);
    }
    for config in &mut container.configs {
        edit(FileKind::Config, &mut config.config_name, &mut config.config_id);

        // A credential spec repeats the ID of its config.
        let privileges = container.privileges.as_mut();
        let source = privileges.and_then(|p| p.credential_spec.as_mut()?.source.as_mut());
        if let (Some(config_reference::Target::Runtime(_)), Some(Source::Config(id))) =
            (&config.target, source)
        {
            id.clone_from(&config.config_id);
        }
    }
}
