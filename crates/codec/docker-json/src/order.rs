//! Chooses the default update order of a service.

use types::claim::allows_several_writers;
use types::route::LABEL_PREFIX;
use wire::api::port_config::PublishMode;
use wire::api::service_spec::Mode;
use wire::api::task_spec::Runtime;
use wire::api::{Mount, ServiceSpec, mount};

/// Returns whether updates default to start-first. They do if the service has routes and two of its
/// tasks can safely run side by side.
pub fn starts_first_by_default(spec: &ServiceSpec) -> bool {
    let mut labels = spec.annotations.iter().flat_map(|a| a.labels.keys());
    labels.any(|key| key.starts_with(LABEL_PREFIX)) && may_overlap(spec)
}

/// Returns whether two tasks of a slot can run side by side.
pub fn may_overlap(spec: &ServiceSpec) -> bool {
    let Some(task) = &spec.task else {
        return false;
    };
    let Some(Runtime::Container(container)) = &task.runtime else {
        return false;
    };
    let mut mounts = container.mounts.iter();
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    mounts.all(|m| m.readonly || m.r#type() == mount::Type::Tmpfs || is_multi_writer(m))
        && ports.all(|port| port.publish_mode() != PublishMode::Host)
        && task.networks.iter().all(|network| network.addresses.is_empty())
        && task.placement.as_ref().is_none_or(|p| p.max_replicas == 0)
        && !matches!(spec.mode, Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_)))
}

fn is_multi_writer(mount: &Mount) -> bool {
    allows_several_writers(|key| mount.volume_options.as_ref()?.labels.get(key).map(String::as_str))
}
