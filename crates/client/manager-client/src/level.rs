//! Rejects specs that managers at a lower feature level would misinterpret.

use types::port_scope;
use types::settings::{self, Carrier};
use wire::api;
use wire::swarm::v1::StatusRequest;

use crate::client::{Client, call};
use crate::error::{CliError, Result};

/// Rejects a spec that needs a higher feature level than the cluster has. The client must check
/// this, because older leaders accept such specs: 0.1.0 would publish a localhost port on all
/// addresses, and 0.2.0 would ignore run options and routes.
pub(crate) async fn check(
    client: &Client,
    attempt: &str,
    spec: Option<&api::ServiceSpec>,
) -> Result<()> {
    let Some((level, refusal)) = spec.and_then(needed) else {
        return Ok(());
    };
    let status = call(attempt, client.cluster().status(StatusRequest {})).await?;
    if status.feature_level < level {
        Err(CliError::Failed(format!("cannot {attempt}: {refusal}")))
    } else {
        Ok(())
    }
}

/// Returns the highest feature level that a spec needs, and the error message for a cluster below
/// that level.
fn needed(spec: &api::ServiceSpec) -> Option<(u32, String)> {
    let levels = setting_keys(spec)
        .filter_map(|(carrier, key)| Some((settings::client_level(carrier, key)?, key)));
    // Unlike `max_by_key`, this returns the first of several equal levels.
    let ((level, feature), key) = levels.min_by_key(|((level, _), _)| std::cmp::Reverse(*level))?;
    let error = if key.starts_with(port_scope::PREFIX) {
        format!("{feature} needs feature level {level}; upgrade all managers")
    } else {
        format!(
            "{feature} needs feature level {level}; upgrade all managers, and see \
             `swarmctl cluster status` for what the level waits for"
        )
    };
    Some((level, error))
}

/// Returns all label keys and port names of a spec that could belong to a setting.
fn setting_keys(spec: &api::ServiceSpec) -> impl Iterator<Item = (Carrier, &String)> {
    let container = match spec.task.as_ref().and_then(|task| task.runtime.as_ref()) {
        Some(api::task_spec::Runtime::Container(container)) => Some(container),
        _ => None,
    };
    let container_labels = container.into_iter().flat_map(|c| c.labels.keys());
    let service_labels = spec.annotations.iter().flat_map(|a| a.labels.keys());
    let mounts = container.into_iter().flat_map(|c| &c.mounts);
    let volumes = mounts.filter_map(|mount| mount.volume_options.as_ref());
    let volume_labels = volumes.flat_map(|volume| volume.labels.keys());
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    container_labels
        .map(|key| (Carrier::ContainerLabel, key))
        .chain(service_labels.map(|key| (Carrier::ServiceLabel, key)))
        .chain(volume_labels.map(|key| (Carrier::VolumeLabel, key)))
        .chain(ports.map(|port| (Carrier::PortName, &port.name)))
}
