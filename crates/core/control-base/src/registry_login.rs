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
pub fn of(spec: &ServiceSpec) -> Option<&str> {
    login_of(spec.task.container()?)
}

fn login_of(container: &ContainerSpec) -> Option<&str> {
    let login = container.pull_options.as_ref()?.registry_auth.as_str();
    (!login.is_empty()).then_some(login)
}

/// Returns the spec with the placeholder instead of its login.
pub fn hidden(spec: &Arc<ServiceSpec>) -> Arc<ServiceSpec> {
    let mut spec = spec.clone();
    if of(&spec).is_some()
        && let Some(container) = Arc::make_mut(&mut spec).task.container_mut()
    {
        let registry_auth = PLACEHOLDER.to_owned();
        container.pull_options = Some(PullOptions { registry_auth });
    }
    spec
}

/// Returns whether a spec has the placeholder instead of its login.
pub fn is_hidden(spec: &ServiceSpec) -> bool {
    of(spec) == Some(PLACEHOLDER)
}

/// Returns whether both specs have a login, and are equal apart from it.
pub fn is_refresh(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let masked = |spec: &ServiceSpec| hidden(&Arc::new(spec.clone()));
    of(old).is_some() && masked(old) == masked(new)
}

/// Returns the login that the leader would store with a spec, or an empty string. Only that login
/// may be sent to the registry of the spec's image.
pub fn effective(old: Option<&Service>, spec: &ServiceSpec) -> String {
    let mut spec = spec.clone();
    resolve(old, &mut spec);
    of(&spec).unwrap_or_default().to_owned()
}

/// Replaces the placeholder in a new spec with the stored login, and drops a login that is for a
/// different registry from that of the image.
pub fn resolve(old: Option<&Service>, spec: &mut ServiceSpec) {
    let Some(new) = spec.task.container_mut() else {
        return;
    };
    let Some(sent) = login_of(new) else { return };
    let specs =
        old.into_iter().flat_map(|old| std::iter::once(&old.spec).chain(&old.previous_spec));
    // Find the specs that the login came with, whose images tell which registry it is for. A login
    // that no stored spec has comes with the new spec.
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
