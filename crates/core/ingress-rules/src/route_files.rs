//! The secrets and configs that routes name: the users of basic authentication, and error pages.
//!
//! A reference is the name of a secret or config, or the absolute path at which the route's service
//! mounts one. Compose files use paths, so that a file is versioned and rolled back with its
//! service. The leader puts the content into the routing tables, and proxies see no reference.

use std::path::Path;
use std::sync::Arc;

use cluster_state::State;
use ingress_routes::middleware::{self, read_users};
use types::container::ConfigTarget;
use types::route::Route;
use types::route::middleware::{ERROR_PAGE, MiddlewareKey, USERS_SECRET, value_of};
use types::{Config, ConfigId, Secret, SecretId, Service, ServiceSpec};

/// Each routing table contains all pages.
const PAGE_BYTES_MAX: usize = 64 * 1024;

/// The error page of a route.
pub(super) struct Page {
    pub(super) config: ConfigId,
    pub(super) html: String,
}

fn is_path(reference: &str) -> bool {
    reference.starts_with('/')
}

/// Returns the value of a key, if it is the name of a secret or config.
pub fn name_in<'a>(route: &'a Route, key: &str) -> Option<&'a str> {
    value_of(&route.middlewares, key).filter(|reference| !is_path(reference))
}

/// Returns the services with a route that has this name as the value of `key`.
pub fn services_naming<'a>(
    state: &'a State,
    key: &'a str,
    name: &'a str,
) -> impl Iterator<Item = &'a Arc<Service>> {
    state.services().iter().filter(move |service| {
        let mut named =
            service.spec.options.routes.values().filter_map(|route| name_in(route, key));
        named.any(|named| named.eq_ignore_ascii_case(name))
    })
}

fn find_secret<'a>(
    state: &'a State,
    spec: &ServiceSpec,
    reference: &str,
) -> Option<&'a Arc<Secret>> {
    if !is_path(reference) {
        return state.secrets().by_name(reference).find(|secret| !secret.internal);
    }

    state.secrets().get(mounted_secret(spec, reference)?)
}

/// Returns the secret that a service mounts at a path.
pub fn mounted_secret(spec: &ServiceSpec, path: &str) -> Option<SecretId> {
    let mounted = spec.task.container()?.secrets.iter().find(|secret| {
        secret.file.iter().any(|file| Path::new("/run/secrets").join(&file.name) == Path::new(path))
    })?;
    Some(mounted.secret_id)
}

fn find_config<'a>(
    state: &'a State,
    spec: &ServiceSpec,
    reference: &str,
) -> Option<&'a Arc<Config>> {
    if !is_path(reference) {
        return state.configs().by_name(reference).next();
    }

    let mounted = spec.task.container()?.configs.iter().find(|config| match &config.target {
        ConfigTarget::File(file) => Path::new("/").join(&file.name) == Path::new(reference),
        ConfigTarget::Runtime => false,
    })?;
    state.configs().get(mounted.config_id)
}

fn describe_missing(kind: &str, reference: &str) -> String {
    if is_path(reference) {
        format!("the service mounts no {kind} at {reference}")
    } else {
        format!("{kind} {reference:?} does not exist")
    }
}

/// Returns the error page of a route, if it names one.
pub(super) fn page(
    state: &State,
    spec: &ServiceSpec,
    route: &Route,
) -> Result<Option<Page>, String> {
    let Some(reference) = value_of(&route.middlewares, ERROR_PAGE) else {
        return Ok(None);
    };
    let config = find_config(state, spec, reference)
        .ok_or_else(|| format!("{ERROR_PAGE}: {}", describe_missing("config", reference)))?;

    let name = &config.spec.annotations.name;
    let content: &[u8] = &config.spec.data;
    if content.len() > PAGE_BYTES_MAX {
        return Err(format!("{ERROR_PAGE}: config {name:?} is larger than 64 KiB"));
    }
    let html = text::decode(content)
        .map_err(|_| format!("{ERROR_PAGE}: config {name:?} is not text in UTF-8"))?;
    Ok(Some(Page { config: config.id, html }))
}

/// Returns a route's keys with the users of its secret, and without its error page.
fn expand(state: &State, spec: &ServiceSpec, route: &Route) -> Result<Vec<MiddlewareKey>, String> {
    let mut keys = route.middlewares.clone();
    keys.retain(|(key, _)| key != ERROR_PAGE && key != USERS_SECRET);
    let Some(reference) = value_of(&route.middlewares, USERS_SECRET) else {
        return Ok(keys);
    };

    let secret = find_secret(state, spec, reference)
        .ok_or_else(|| format!("{USERS_SECRET}: {}", describe_missing("secret", reference)))?;
    let users = read_users(secret.spec.data.expose()).map_err(|why| {
        format!("{USERS_SECRET}: secret {:?} {why}", secret.spec.annotations.name)
    })?;

    // A repeated key adds its users to the first one.
    keys.push(("basic-auth".to_owned(), users.join(" ")));
    Ok(keys)
}

/// Returns the keys of a route for the proxies. Without its users, it refuses all requests.
pub(super) fn keys_for_proxy(
    state: &State,
    service: &Service,
    route: &Route,
) -> Vec<MiddlewareKey> {
    // A login that is kept for outdated tasks may use a secret that only they mount.
    let task_specs = state.tasks().of_service(service.id).map(|task| &task.service_spec);
    std::iter::once(&service.spec)
        .chain(&service.previous_spec)
        .chain(task_specs)
        .find_map(|spec| expand(state, spec, route).ok())
        .unwrap_or_else(|| vec![("deny".to_owned(), String::new())])
}

/// Refuses a route whose page or users are missing or unusable.
pub fn check(state: &State, spec: &ServiceSpec, route: &Route) -> Result<(), String> {
    // The routes have no effect yet. A check without a cluster has no external files either.
    if state.ingress().is_none() {
        return Ok(());
    }

    page(state, spec, route)?;
    if value_of(&route.middlewares, USERS_SECRET).is_some() {
        middleware::parse(&expand(state, spec, route)?)?;
    }
    Ok(())
}
