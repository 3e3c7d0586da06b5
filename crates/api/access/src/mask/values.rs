//! Hides the values in a service spec that may be passwords, and keeps its structure.

use ingress_routes::rule::hide_keys;
use ingress_rules::rule_keys;
use types::backup::label as backup;
use types::container::VolumeOptions;
use types::copies::DRILL_COMMAND_LABEL;
use types::route::Route;
use types::{ContainerSpec, Labels, Runtime, ServiceSpec};

use super::HIDDEN;

/// How the keys of the labels begin that swarmd interprets. Other tools keep passwords in theirs.
const KNOWN_LABELS: [&str; 6] =
    ["swarm.", "swarmd.", "swarmctl.", "traefik.", "com.docker.stack.", "com.docker.compose."];

pub(super) fn hide(value: &mut String) {
    HIDDEN.clone_into(value);
}

pub(super) fn hide_options(options: &mut Labels) {
    options.values_mut().for_each(hide);
}

fn hide_in_labels(labels: &mut Labels) {
    for (key, value) in labels {
        let key = key.trim().to_ascii_lowercase();
        let is_known = KNOWN_LABELS.iter().any(|prefix| key.starts_with(prefix));
        if !is_known || key == DRILL_COMMAND_LABEL || ingress_traefik::is_sensitive(&key) {
            hide(value);
        } else if key.starts_with("traefik.http.") && key.ends_with(".rule") {
            *value = rule_keys::hide_in_label(value);
        } else if key.starts_with("traefik.") && key.ends_with(".rule") {
            *value = hide_keys(value);
        }
    }
}

/// Restores the URLs of the forward authentications that a service defines in its labels.
pub(super) fn reveal_login_urls(masked: &mut ServiceSpec, original: &ServiceSpec) {
    let reveal = |masked: &mut Labels, original: &Labels| {
        let urls = original.iter().filter(|(key, _)| ingress_traefik::is_login_url(key));
        masked.extend(urls.map(|(key, url)| (key.clone(), url.clone())));
    };

    reveal(&mut masked.annotations.labels, &original.annotations.labels);
    if let Some((masked, original)) = masked.task.container_mut().zip(original.task.container()) {
        reveal(&mut masked.labels, &original.labels);
    }
}

/// Restores the labels of a service and of its containers.
pub(super) fn reveal_labels(masked: &mut ServiceSpec, original: &ServiceSpec) {
    masked.annotations.labels.clone_from(&original.annotations.labels);
    if let Some((masked, original)) = masked.task.container_mut().zip(original.task.container()) {
        masked.labels.clone_from(&original.labels);
    }
}

/// Hides the fields of a spec that commonly contain passwords.
pub(super) fn without_values(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    hide_in_labels(&mut spec.annotations.labels);
    spec.options.routes.values_mut().for_each(hide_in_route);

    if let Some(driver) = &mut spec.task.log_driver {
        hide_options(&mut driver.options);
    }
    for attachment in spec.networks.iter_mut().chain(&mut spec.task.networks) {
        hide_options(&mut attachment.driver_attachment_opts);
    }

    if let Some(container) = spec.task.container_mut() {
        hide_in_container(container);
    } else if let Runtime::Generic { payload, .. } = &mut spec.task.runtime {
        payload.clear();
    }
    spec
}

fn hide_in_route(route: &mut Route) {
    route.rule = route.rule.as_deref().map(hide_keys);

    for (key, value) in &mut route.middlewares {
        if ["basic-auth", "request-header"].contains(&key.as_str()) {
            hide(value);
        } else if key == "deny" {
            *value = rule_keys::hide_in_problem(value);
        } else if key == "forward-auth"
            && let Some((url, _query)) = value.split_once('?')
        {
            *value = format!("{url}?{HIDDEN}");
        }
    }
}

fn hide_in_container(container: &mut ContainerSpec) {
    container.pull_options = None;
    hide_in_labels(&mut container.labels);
    for variable in &mut container.env {
        if let Some((name, _)) = variable.split_once('=') {
            *variable = format!("{name}={HIDDEN}");
        }
    }

    container.command.iter_mut().for_each(hide);
    // A deployer's routers are checked against the entry points in the masked state.
    if !ingress_traefik::is_summary(&container.args) {
        container.args.iter_mut().for_each(hide);
    }
    if let Some(check) = &mut container.healthcheck {
        // The first word is only the kind of check, such as `CMD`.
        check.test.iter_mut().skip(1).for_each(hide);
    }

    for volume in container.mounts.iter_mut().flat_map(|mount| &mut mount.volume) {
        hide_in_volume(volume);
    }
}

fn hide_in_volume(volume: &mut VolumeOptions) {
    if let Some(driver) = &mut volume.driver {
        hide_options(&mut driver.options);
    }

    // The escaped name of a setting is not a known label.
    hide_in_labels(&mut volume.labels);
    if let Some(command) = volume.labels.get_mut(backup::COMMAND) {
        hide(command);
    }
}
