//! The differences between two releases, in the keys of a compose file.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::release::{Release, ReleaseState};
use types::{ContainerSpec, ServiceMode, ServiceSpec};
use wire::swarm::v1 as pb;

use super::{Result, find, is_same};

/// The length at which a value is cut.
const VALUE_CHARS_MAX: usize = 300;

/// The label that repeats the image.
const IMAGE_LABEL: &str = "com.docker.stack.image";

/// The settings of a service that are compared by value.
type Settings = BTreeMap<String, String>;

/// Lists the differences between two releases of a stack.
///
/// # Errors
/// If one of them is not kept.
pub fn compare(
    state: &State,
    request: &pb::CompareReleasesRequest,
) -> Result<pb::CompareReleasesResponse> {
    let to = find(state, &request.stack, request.to)?;
    // Without a number, compare with the last release that succeeded before `to`.
    let from = match request.from {
        0 => (state.releases_of(&request.stack).into_iter())
            .find(|release| release.number < to.number && release.state == ReleaseState::Deployed),
        number => Some(find(state, &request.stack, number)?),
    };

    let members = from.iter().flat_map(|release| &release.members).chain(&to.members);
    let names: BTreeSet<_> = members.map(|member| member.name.as_str()).collect();
    let mut differences = Vec::new();
    for name in names {
        let old = from.and_then(|from| spec_in(from, name));
        let rows = of_service(old, spec_in(to, name)).into_iter();
        differences.extend(rows.map(|(key, old, new)| pb::ReleaseDifference {
            service: name.to_owned(),
            key,
            old: old.chars().take(VALUE_CHARS_MAX).collect(),
            new: new.chars().take(VALUE_CHARS_MAX).collect(),
        }));
    }

    Ok(pb::CompareReleasesResponse { from: from.map_or(0, |from| from.number), differences })
}

fn spec_in<'a>(release: &'a Release, name: &str) -> Option<&'a ServiceSpec> {
    release.member(name)?.spec.as_deref()
}

/// Returns each key that differs, with its old and its new value.
fn of_service(
    old: Option<&ServiceSpec>,
    new: Option<&ServiceSpec>,
) -> Vec<(String, String, String)> {
    let image = |spec: Option<&ServiceSpec>| spec.map_or("", super::image_of).to_owned();
    let (mut old, mut new) = match (old, new) {
        (None, None) => return Vec::new(),
        (Some(old), Some(new)) => (old.clone(), new.clone()),
        _ => return vec![("service".to_owned(), image(old), image(new))],
    };
    let old_settings = take_settings(&mut old);
    let new_settings = take_settings(&mut new);
    let keys: BTreeSet<_> = old_settings.keys().chain(new_settings.keys()).collect();
    let value = |settings: &Settings, key| settings.get(key).cloned().unwrap_or_default();
    let changed = keys.into_iter().filter(|key| old_settings.get(*key) != new_settings.get(*key));
    let mut rows: Vec<_> = changed
        .map(|key| (key.clone(), value(&old_settings, key), value(&new_settings, key)))
        .collect();

    // Each step removes the differences that it names, so whatever remains is "other settings".
    let rest: Vec<_> = take_sections(&mut old, &new)
        .into_iter()
        .chain((!is_same(&old, &new)).then_some("other settings"))
        .filter(|key| rows.iter().all(|row| row.0 != *key))
        .collect();
    let changed = |key: &str| (key.to_owned(), String::new(), "changed".to_owned());
    rows.extend(rest.into_iter().map(changed));
    rows
}

/// Describes the settings that have a short text form. Those that the text covers completely are
/// cleared in the spec.
fn take_settings(spec: &mut ServiceSpec) -> Settings {
    let mut settings = Settings::new();
    if let ServiceMode::Replicated { replicas } = &mut spec.mode {
        settings.insert("deploy.replicas".into(), std::mem::take(replicas).to_string());
    }
    let mut labels = std::mem::take(&mut spec.annotations.labels);
    labels.remove(IMAGE_LABEL);
    settings.extend((labels.into_iter()).map(|(k, v)| (format!("deploy.labels.{k}"), v)));
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ports =
        ports.map(|p| format!("{}:{}/{}", p.published_port, p.target_port, p.protocol.name()));
    put_list(&mut settings, "ports", ports);
    let routes = spec.options.routes.values().map(|route| route.address());
    put_list(&mut settings, "routes", routes);
    if let Some(container) = spec.task.container_mut() {
        take_container(container, &mut settings);
    }
    settings
}

fn take_container(container: &mut ContainerSpec, settings: &mut Settings) {
    use std::mem::take;

    let texts = [
        ("image", take(&mut container.image)),
        ("entrypoint", take(&mut container.command).join(" ")),
        ("command", take(&mut container.args).join(" ")),
        ("user", take(&mut container.user)),
        ("working_dir", take(&mut container.dir)),
    ];
    settings.extend(texts.map(|(key, value)| (key.to_owned(), value)));

    for variable in take(&mut container.env) {
        let (name, value) = variable.split_once('=').unwrap_or((&variable, ""));
        settings.insert(format!("environment.{name}"), value.to_owned());
    }
    let labels = take(&mut container.labels).into_iter();
    settings.extend(labels.map(|(key, value)| (format!("labels.{key}"), value)));

    let mounts = container.mounts.iter().map(|mount| {
        let mode = if mount.readonly { ":ro" } else { "" };
        format!("{}:{}{mode}", mount.source, mount.target)
    });
    put_list(settings, "volumes", mounts);
    let secrets = container.secrets.iter().map(|s| s.secret_name.clone());
    put_list(settings, "secrets", secrets);
    let configs = container.configs.iter().map(|c| c.config_name.clone());
    put_list(settings, "configs", configs);
}

fn put_list(settings: &mut Settings, key: &str, items: impl Iterator<Item = String>) {
    settings.insert(key.to_owned(), items.collect::<Vec<_>>().join(", "));
}

/// Names the sections that differ, and makes them equal.
fn take_sections(old: &mut ServiceSpec, new: &ServiceSpec) -> Vec<&'static str> {
    let mut keys = Vec::new();
    macro_rules! section {
        ($key:literal, $old:expr, $new:expr) => {
            if $old != $new {
                keys.push($key);
                $old.clone_from(&$new);
            }
        };
    }

    section!("ports", old.endpoint, new.endpoint);
    section!("routes", old.options.routes, new.options.routes);
    section!("depends_on", old.options.depends_on, new.options.depends_on);
    section!("deploy.x-schedule", old.options.schedule, new.options.schedule);
    section!("deploy.update_config", old.update, new.update);
    section!("deploy.rollback_config", old.rollback, new.rollback);
    section!("deploy.resources", old.task.resources, new.task.resources);
    section!("deploy.placement", old.task.placement, new.task.placement);
    section!("restart", old.task.restart, new.task.restart);
    section!("logging", old.task.log_driver, new.task.log_driver);
    section!("networks", old.task.networks, new.task.networks);

    if let Some((old, new)) = old.task.container_mut().zip(new.task.container()) {
        section!("volumes", old.mounts, new.mounts);
        section!("secrets", old.secrets, new.secrets);
        section!("configs", old.configs, new.configs);
        section!("healthcheck", old.healthcheck, new.healthcheck);
    }
    keys
}
