//! Escapes the labels and port names that a service had before a release reserved them.
//!
//! Every release has rejected a setting that is invalid or above the feature level. A stored one
//! must therefore come from a release in which the name meant nothing, and it must keep meaning
//! nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::{Action, Guard, State, Step};
use run_options::RunOptions;
use types::container::Mount;
use types::service::{PortConfig, PublishMode};
use types::settings::escaped::{self, Name};
use types::settings::{self, Carrier};
use types::{Service, ServiceSpec, Task, seed};
use volume_operations::BackupSettings;

/// The names that were reserved after 0.1.0, each with the level from which it is a setting. A name
/// that ends with punctuation is a prefix.
const RESERVED_SINCE: [(Carrier, &str, u32); 17] = [
    (Carrier::PortName, "swarm.localhost", 2),
    (Carrier::PortName, "swarm.only:", 3),
    (Carrier::ContainerLabel, "swarmd.run.", 3),
    (Carrier::ContainerLabel, "swarmd.run.network-mode", 4),
    (Carrier::ContainerLabel, "swarm.one-off", 4),
    (Carrier::ContainerLabel, "swarm.volume.image", 4),
    (Carrier::ContainerLabel, "swarmd.keep-logs", 5),
    (Carrier::VolumeLabel, "swarm.volume.must-exist", 3),
    (Carrier::VolumeLabel, "swarm.volume.seed", 3),
    (Carrier::VolumeLabel, "swarm.volume.backup.timeout", 4),
    (Carrier::VolumeLabel, "swarm.volume.copies", 4),
    (Carrier::VolumeLabel, "swarm.volume.first-node", 4),
    (Carrier::VolumeLabel, "swarm.volume.host-path", 4),
    (Carrier::VolumeLabel, "swarm.volume.replicated", 4),
    (Carrier::VolumeLabel, "swarm.volume.replicated-with", 4),
    (Carrier::VolumeLabel, "swarm.volume.seed.owner", 4),
    (Carrier::VolumeLabel, "swarm.volume.multi-writer", 6),
];

/// The flags that clients have sent at any level, like the backup labels that are not listed above.
/// A valid one is therefore always a setting.
const FLAGS_AT_ANY_LEVEL: [&str; 3] =
    ["swarm.volume.pin", "swarm.volume.exclusive", "swarm.volume.external"];

/// Returns the steps that escape all names which are not settings at the state's level.
pub(crate) fn escape_steps(state: &State) -> Vec<Step> {
    let level = state.feature_level();
    state.services().iter().flat_map(|service| escape_service(state, service, level)).collect()
}

/// Escapes the names of a service and of its tasks alike, so that no task becomes outdated.
fn escape_service(view: &State, old: &Service, level: u32) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut service = old.clone();
    if orchestrator::amend(view, &mut service, |spec| escape(spec, level)) {
        escape_endpoint(&mut service.endpoint, level);
        let update = Action::Update(service.into());
        steps.push(Step::guarded(Guard::service(old), update));
    }

    // Tasks share their specs, so each spec is escaped once.
    let mut specs = BTreeMap::new();
    for task in view.tasks().of_service(old.id) {
        let escaped = specs
            .entry(Arc::as_ptr(&task.service_spec).addr())
            .or_insert_with(|| escaped_spec(&task.service_spec, level));
        if let Some(spec) = escaped {
            let mut updated = Task::clone(task);
            updated.service_spec = spec.clone();
            escape_endpoint(&mut updated.endpoint, level);
            steps.push(Step::guarded(Guard::task(task), Action::Update(updated.into())));
        }
    }
    steps
}

/// Returns the escaped form of a spec, if it differs.
fn escaped_spec(spec: &ServiceSpec, level: u32) -> Option<Arc<ServiceSpec>> {
    if !escaped::names(spec).any(|name| name.is_reserved()) {
        return None;
    }

    let mut edited = spec.clone();
    escape(&mut edited, level);
    (edited != *spec).then(|| Arc::new(edited))
}

fn escape(spec: &mut ServiceSpec, level: u32) {
    if let Some(container) = spec.task.container_mut() {
        escaped::escape_labels(Carrier::ContainerLabel, &mut container.labels, |name| {
            needs_higher_level(name, level) || is_invalid_run_option(name)
        });
        for mount in &mut container.mounts {
            escape_mount(mount, level);
        }
    }

    for port in spec.endpoint.iter_mut().flat_map(|endpoint| &mut endpoint.ports) {
        escape_port(port, level);
    }
}

/// Returns the level from which a name is a setting, if [`RESERVED_SINCE`] lists it.
fn reserved_since(name: Name<'_>) -> Option<u32> {
    let matches =
        |key: &str| name.key == key || (key.ends_with(['.', ':']) && name.key.starts_with(key));
    RESERVED_SINCE
        .iter()
        .filter(|(carrier, key, _)| *carrier == name.carrier && matches(key))
        .map(|(.., level)| *level)
        .max()
}

fn needs_higher_level(name: Name<'_>, level: u32) -> bool {
    reserved_since(name).is_some_and(|since| level < since)
}

fn is_invalid_run_option(name: Name<'_>) -> bool {
    let flag = name.key.strip_prefix(settings::RUN_OPTIONS_PREFIX);
    flag.is_some_and(|flag| RunOptions::default().set(flag, name.value).is_err())
}

fn escape_mount(mount: &mut Mount, level: u32) {
    let has_invalid_backup = BackupSettings::of("", mount).is_err();
    let has_invalid_seed = seed::parts(mount).is_none();
    let Some(volume) = &mut mount.volume else {
        return;
    };

    escaped::escape_labels(Carrier::VolumeLabel, &mut volume.labels, |name| {
        if name.is_backup_label() && reserved_since(name).is_none() {
            has_invalid_backup
        } else if FLAGS_AT_ANY_LEVEL.contains(&name.key) {
            name.value.parse::<bool>().is_err()
        } else {
            needs_higher_level(name, level) || (name.key == seed::PARTS_LABEL && has_invalid_seed)
        }
    });
}

fn escape_port(port: &mut PortConfig, level: u32) {
    let is_valid = |text: &String| constraint::parse(text).is_ok_and(|parsed| !parsed.is_soft());
    let is_usable = port.publish_mode == PublishMode::Ingress
        && port.scope().is_some_and(|scope| scope.constraints.iter().all(is_valid));
    let is_invalid = port.is_scoped() && !is_usable;
    escaped::escape_port(port, |name| is_invalid || needs_higher_level(name, level));
}

/// Renames allocated ports too. The allocator would otherwise choose new numbers for them.
fn escape_endpoint(endpoint: &mut Option<Arc<types::service::Endpoint>>, level: u32) {
    if let Some(endpoint) = endpoint.as_mut().map(Arc::make_mut) {
        for port in endpoint.spec.ports.iter_mut().chain(&mut endpoint.ports) {
            escape_port(port, level);
        }
    }
}
