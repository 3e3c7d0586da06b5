//! The registry login of a service: it stays with its registry, and deployers cannot read it.
//!
//! Clients update a service by sending back the spec that they read. A hidden login is therefore
//! replaced with a placeholder, which means "keep the stored login" in an update.

use std::sync::Arc;

use registry_auth::{is_same_registry, registry_of, server_address};
use types::container::PullOptions;
use types::{ContainerSpec, Service, ServiceSpec};

/// `{"hidden":true}` in base64. An engine would read it as an anonymous login.
const PLACEHOLDER: &str = "eyJoaWRkZW4iOnRydWV9";

/// Returns the encoded login of a spec, if it has one.
pub(crate) fn of(spec: &ServiceSpec) -> Option<&str> {
    login_of(spec.task.container()?)
}

fn login_of(container: &ContainerSpec) -> Option<&str> {
    let login = container.pull_options.as_ref()?.registry_auth.as_str();
    (!login.is_empty()).then_some(login)
}

/// Returns the spec with the placeholder instead of its login.
pub(crate) fn hidden(spec: &Arc<ServiceSpec>) -> Arc<ServiceSpec> {
    let mut spec = spec.clone();
    if of(&spec).is_some()
        && let Some(container) = Arc::make_mut(&mut spec).task.container_mut()
    {
        let registry_auth = PLACEHOLDER.to_owned();
        container.pull_options = Some(PullOptions { registry_auth });
    }
    spec
}

/// Replaces the placeholder in a new spec with the stored login, and drops a login that is for a
/// different registry from that of the image.
pub(crate) fn resolve(old: Option<&Service>, spec: &mut ServiceSpec) {
    let Some(new) = spec.task.container_mut() else {
        return;
    };
    let Some(sent) = login_of(new) else { return };
    let specs = old
        .into_iter()
        .flat_map(|old| std::iter::once(&old.spec).chain(&old.previous_spec));
    let mut sources: Vec<&ContainerSpec> = specs
        .filter_map(|spec| spec.task.container())
        .filter(|stored| sent == PLACEHOLDER || login_of(stored) == Some(sent))
        .collect();
    if sent == PLACEHOLDER {
        // A login that an admin has removed must not return from the previous spec.
        sources.truncate(1);
    } else if sources.is_empty() {
        sources.push(new);
    }
    let source = sources.iter().find(|source| applies(source, &new.image));
    new.pull_options = source.and_then(|source| source.pull_options.clone());
}

/// Returns whether the login of `source` may be stored with `image`. A login without a server
/// address is for the registry of the image that it came with.
fn applies(source: &ContainerSpec, image: &str) -> bool {
    let registry = registry_of(image);
    match login_of(source).and_then(server_address) {
        // A stored image is never pulled, and the service may return to its registry later.
        Some(address) => types::image::is_stored(image) || is_same_registry(&address, &registry),
        None => is_same_registry(&registry_of(&source.image), &registry),
    }
}
