//! Recognizes services that may copy each other's data, although no key says so.
//!
//! Services of one stack are *peers* if they have the same image and one of them names another, as
//! in `redis-server --replicaof redis1`. The scheduler spreads peers over the nodes.
//! See `design/decisions/0366-infer-peers-from-image-and-names.md`.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::members::is_member;
use types::naming::STACK_LABEL;
use types::{Service, ServiceId, ServiceMode, ServiceSpec};

use crate::mounts::has_single_copy;
use crate::upgrades::{image_of, is_same_repository};

/// Larger configs are not searched for names.
const CONFIG_BYTES_MAX: usize = 128 << 10;

/// Returns the peers of the service with this spec, without the service itself.
pub fn of<'a>(view: &'a State, spec: &ServiceSpec) -> Vec<&'a Service> {
    let mut services = with_same_image(view, spec);
    if services.len() < 2 {
        return Vec::new();
    }

    let linked = naming_or_named(view, &services);
    services.retain(|service| linked.contains(&service.id));

    let is_itself = |service: &&Service| service.spec.annotations.name == spec.annotations.name;
    if !services.iter().any(is_itself) {
        return Vec::new();
    }
    services.retain(|service| !is_itself(service));
    services
}

/// Whether a service holds one of several copies of some data, or says itself where it belongs.
pub fn is_spread(view: &State, spec: &ServiceSpec) -> bool {
    let is_single = has_single_copy(spec) || spec.mode == ServiceMode::Replicated { replicas: 1 };
    let has_preferences = !spec.options.affinities.is_empty()
        || spec.task.placement.iter().any(|placement| !placement.preferences.is_empty());

    !is_single || has_preferences || is_member(spec) || !of(view, spec).is_empty()
}

/// Returns the replicated services of a spec's stack that have its image. The tags may differ,
/// because peers are upgraded one after the other.
fn with_same_image<'a>(view: &'a State, spec: &ServiceSpec) -> Vec<&'a Service> {
    let Some(stack) = spec.annotations.labels.get(STACK_LABEL) else {
        return Vec::new();
    };

    // A service's name cannot have the dots that the name of its stack may have.
    view.services()
        .by_name_prefix(stack.split('.').next().unwrap_or(stack))
        .map(|service| &**service)
        .filter(|service| service.spec.annotations.labels.get(STACK_LABEL) == Some(stack))
        .filter(|service| matches!(service.spec.mode, ServiceMode::Replicated { .. }))
        .filter(|service| is_same_repository(image_of(&service.spec), image_of(spec)))
        .collect()
}

/// Returns those of the services that name another one, or that another one names.
fn naming_or_named(view: &State, services: &[&Service]) -> BTreeSet<ServiceId> {
    let mut by_name = BTreeMap::<&str, Vec<ServiceId>>::new();
    for service in services {
        for name in dns_names(&service.spec) {
            by_name.entry(name).or_default().push(service.id);
        }
    }

    let mut linked = BTreeSet::new();
    for service in services {
        let words = settings(view, &service.spec).into_iter().flat_map(words);
        for named in words.filter_map(|word| by_name.get(word)).flatten() {
            if *named != service.id {
                linked.extend([service.id, *named]);
            }
        }
    }
    linked
}

/// Returns the first label of each name under which other tasks reach a service.
fn dns_names(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let aliases = spec.attachments().iter().flat_map(|network| &network.aliases);
    let hostname = spec.task.container().map(|container| &container.hostname);
    aliases.chain(hostname).chain([&spec.annotations.name]).filter_map(|name| words(name).next())
}

/// Returns the command, the values of the variables and the lines of the configs of a service.
/// Secrets are left out, because the result would confirm a guess at their content.
fn settings<'a>(view: &'a State, spec: &'a ServiceSpec) -> Vec<&'a str> {
    let Some(container) = spec.task.container() else {
        return Vec::new();
    };

    let command = container.command.iter().chain(&container.args).map(String::as_str);
    let values = container.env.iter().filter_map(|variable| Some(variable.split_once('=')?.1));
    let config_lines = container
        .configs
        .iter()
        .filter_map(|reference| view.configs().get(reference.config_id))
        .filter(|config| config.spec.data.len() <= CONFIG_BYTES_MAX)
        .filter_map(|config| std::str::from_utf8(&config.spec.data).ok())
        .flat_map(str::lines)
        .filter(|line| !line.trim_start().starts_with('#'));
    command.chain(values).chain(config_lines).collect()
}

/// Splits a text at every character that a label of a host name cannot have.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_';
    text.split(is_separator).filter(|word| !word.is_empty())
}
