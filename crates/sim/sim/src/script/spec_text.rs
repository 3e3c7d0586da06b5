//! Services in one line of a scenario: `NAME key=value …`.
//!
//! Settings that are omitted keep their values. `remove=1` removes the service.

use std::time::Duration;

use cluster_state::{Draft, State};
use types::claim::{COPIES_LABEL, Copies};
use types::container::{Mount, MountKind, VolumeOptions};
use types::ingress::IngressSettings;
use types::naming::STACK_LABEL;
use types::options::{Dependency, DependencyCondition};
use types::replication::REPLICATED_LABEL;
use types::service::{
    EndpointSpec, FailureAction, PortConfig, PublishMode, UpdateConfig, UpdateOrder,
};
use types::task::{Placement, RestartCondition};
use types::{Annotations, Resources, ServiceMode, ServiceSpec, Timestamp};
use wire::swarm::v1::ProxyReport;

use crate::agent::replication::REPLICATED_SERVICE;
use crate::script::edits::{Edited, change, config_reference, reference, roll_back};
use crate::script::rng::Rng;

/// The label that `load=N` sets: the thousandths of a core that all tasks of a service use.
pub(crate) const LOAD_LABEL: &str = "load";

/// The label that `login=NAME` sets, beside a route that asks that service.
pub(crate) const LOGIN_LABEL: &str = "login";

/// Drafts the change in a line. The inner result is the control API's.
///
/// # Errors
/// Fails if the line is invalid.
pub(crate) fn edit(
    draft: &mut Draft,
    text: &str,
    now: Timestamp,
    rng: &mut Rng,
) -> Result<Edited, String> {
    let mut words = text.split_whitespace();
    let name = words.next().ok_or("a service has a name")?;
    let known = draft.state().services().by_name(name).next().cloned();
    let mut spec = match &known {
        Some(service) => ServiceSpec::clone(&service.spec),
        None => ServiceSpec { annotations: Annotations::named(name), ..ServiceSpec::default() },
    };
    for word in words {
        let (key, value) = word.split_once('=').ok_or_else(|| format!("{word}: no value"))?;
        return Ok(match (key, &known) {
            ("remove", Some(s)) => control::service::remove(draft, &s.id.to_string()),
            ("promote", Some(s)) => {
                control::service::scaling::promote(draft, &s.id.to_string()).map(drop)
            }
            ("rollback", Some(s)) => roll_back(draft, s, now),
            _ => {
                set(&mut spec, key, value, draft.state())?;
                continue;
            }
        });
    }
    if text.contains(" route=")
        && let Err(refusal) = enable_ingress(draft, rng)
    {
        return Ok(Err(refusal));
    }
    Ok(match known {
        Some(service) => change(draft, &service, spec, now),
        None => control::service::create(draft, spec, now, rng).map(drop),
    })
}

/// Enables the ingress with an ACME CA, and reports a proxy that can answer its challenges.
fn enable_ingress(draft: &mut Draft, rng: &mut Rng) -> Edited {
    let node = draft.state().nodes().iter().next().map(|node| node.id);
    let (None, Some(node)) = (draft.state().ingress(), node) else {
        return Ok(());
    };
    let settings = IngressSettings {
        http_port: 80,
        https_port: 443,
        acme_directory: "https://acme.test".to_owned(),
        ..IngressSettings::default()
    };
    control::ingress::enable(draft, settings, rng)?;
    let report = ProxyReport {
        address: "127.0.0.1:2378".to_owned(),
        fingerprint: "simulated".to_owned(),
        problems: Vec::new(),
        addresses: Vec::new(),
    };
    control::ingress::report(draft, node, report)
}

fn number(key: &str, value: &str) -> Result<u64, String> {
    value.parse().map_err(|_| format!("{key}={value}: a number is needed"))
}

fn set(spec: &mut ServiceSpec, key: &str, value: &str, head: &State) -> Result<(), String> {
    let count = || number(key, value);
    match key {
        "replicas" => spec.mode = ServiceMode::Replicated { replicas: count()? },
        "autoscale" => spec.options.autoscale = Some(value.parse()?),
        "members" => spec.options.members = Some(value.parse()?),
        "route" => {
            let routes = &mut spec.options.routes;
            routes.insert(routes.len().to_string(), value.parse()?);
        }
        "stack" | "after" | "after-job" | "login" => relate(spec, key, value)?,
        "canary" => spec.options.canary = u32::try_from(count()?).unwrap_or(0),
        "load" => drop(spec.annotations.labels.insert(LOAD_LABEL.into(), value.into())),
        "global" => spec.mode = ServiceMode::Global,
        "job" => {
            let total_completions = count()?;
            spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions };
        }
        "cpus" => {
            let resources = Resources {
                nano_cpus: i64::try_from(count()?).unwrap_or(0) * 1_000_000_000,
                ..Resources::default()
            };
            spec.task.resources.reservations = resources.into();
        }
        "zone" => {
            let constraints = vec![format!("node.labels.zone == {value}")];
            spec.task.placement = Some(Placement { constraints, ..Placement::default() });
        }
        "port" | "hostport" => {
            let port = PortConfig {
                target_port: 80,
                published_port: u32::try_from(count()?).unwrap_or(0),
                publish_mode: match key {
                    "port" => PublishMode::Ingress,
                    _ => PublishMode::Host,
                },
                ..PortConfig::default()
            };
            let mode = spec.endpoint.as_ref().map(|e| e.mode).unwrap_or_default();
            spec.endpoint = Some(EndpointSpec { mode, ports: vec![port] });
        }
        "image" | "env" | "grace" | "secret" | "config" | "volume" | "one-copy" | "replicated" => {
            container(spec, key, value, head)?
        }
        "replicated-volume" => {
            let container = spec.task.container_mut().ok_or("it runs no container")?;
            container.mounts.push(replicated_mount(value, Some("64M")));
        }
        "restart" | "attempts" | "restart-delay" => restart(spec, key, value)?,
        _ => update(spec, key, value)?,
    }
    Ok(())
}

/// Connects a service with its stack, or with another service.
fn relate(spec: &mut ServiceSpec, key: &str, name: &str) -> Result<(), String> {
    let labels = &mut spec.annotations.labels;
    let dependency = |condition| Dependency { service: name.to_owned(), condition };
    match key {
        "stack" => drop(labels.insert(STACK_LABEL.to_owned(), name.to_owned())),
        "after" => spec.options.depends_on.push(dependency(DependencyCondition::Healthy)),
        "after-job" => spec.options.depends_on.push(dependency(DependencyCondition::Completed)),
        _ => {
            labels.insert(LOGIN_LABEL.to_owned(), name.to_owned());
            let host = spec.annotations.name.replace('_', "-");
            let route = format!("{host}.localhost:80,scheme=http,forward-auth=http://{name}:9091/");
            spec.options.routes.insert(LOGIN_LABEL.to_owned(), route.parse()?);
        }
    }
    Ok(())
}

fn replicated_mount(volume: &str, size: Option<&str>) -> Mount {
    let label = size.map(|size| (REPLICATED_LABEL.to_owned(), size.to_owned()));
    Mount {
        volume: Some(VolumeOptions {
            labels: label.into_iter().collect(),
            ..VolumeOptions::default()
        }),
        kind: MountKind::Volume,
        source: volume.to_owned(),
        target: "/data".to_owned(),
        ..Mount::default()
    }
}

fn container(spec: &mut ServiceSpec, key: &str, value: &str, head: &State) -> Result<(), String> {
    let container = spec.task.container_mut().ok_or("it runs no container")?;
    match key {
        "image" => container.image = value.into(),
        "env" => container.env = vec![format!("N={value}")],
        "grace" => container.stop_grace_period = Some(Duration::from_secs(number(key, value)?)),
        "volume" | "one-copy" if container.mounts.iter().any(|mount| mount.source == value) => {}
        "volume" | "one-copy" => container.mounts.push(Mount {
            volume: (key == "one-copy").then(|| VolumeOptions {
                labels: [(COPIES_LABEL.to_owned(), Copies::One.name().to_owned())].into(),
                ..VolumeOptions::default()
            }),
            kind: MountKind::Volume,
            source: value.to_owned(),
            target: format!("/data{}", container.mounts.len()),
            ..Mount::default()
        }),
        // The value `unset` leaves the label out.
        "replicated" => {
            let size = (value != "unset").then_some(value);
            container.mounts = vec![replicated_mount(REPLICATED_SERVICE, size)];
        }
        "config" => {
            let newest = head.configs().iter().max_by_key(|c| c.meta.version);
            container.configs = newest.iter().map(|c| config_reference(c)).collect();
        }
        _ => {
            let newest = head.secrets().iter().max_by_key(|s| s.meta.version);
            container.secrets = newest.iter().map(|s| reference(s)).collect();
        }
    }
    Ok(())
}

fn restart(spec: &mut ServiceSpec, key: &str, value: &str) -> Result<(), String> {
    let policy = spec.task.restart.get_or_insert_default();
    match (key, value) {
        ("restart", "none") => policy.condition = RestartCondition::None,
        ("restart", "on-failure") => policy.condition = RestartCondition::OnFailure,
        ("restart", _) => policy.condition = RestartCondition::Any,
        ("attempts", _) => policy.max_attempts = number(key, value)?,
        _ => policy.delay = Some(Duration::from_secs(number(key, value)?)),
    }
    Ok(())
}

fn update(spec: &mut ServiceSpec, key: &str, value: &str) -> Result<(), String> {
    let config = spec.update.get_or_insert(UpdateConfig::default());
    match (key, value) {
        ("parallelism", _) => config.parallelism = number(key, value)?,
        ("delay", _) => config.delay = Duration::from_secs(number(key, value)?),
        ("monitor", _) => config.monitor = Some(Duration::from_secs(number(key, value)?)),
        ("order", "start-first") => config.order = UpdateOrder::StartFirst,
        ("order", _) => config.order = UpdateOrder::StopFirst,
        ("on-failure", "rollback") => config.failure_action = FailureAction::Rollback,
        ("on-failure", "continue") => config.failure_action = FailureAction::Continue,
        ("on-failure", _) => config.failure_action = FailureAction::Pause,
        _ => return Err(format!("{key}: services have no such setting here")),
    }
    Ok(())
}
