//! Finds the role that the settings of a service require.

use super::row::{Access, Carrier, Codec, Setting};
use super::table::SETTINGS;
use crate::meta::Labels;
use crate::service::ServiceSpec;

/// Returns the name of the first setting in a spec that only admins may use.
pub fn admin_only(spec: &ServiceSpec) -> Option<&'static str> {
    SETTINGS.iter().find_map(|setting| match setting.role {
        Access::Admin(name) if is_used(setting, spec) => Some(name),
        _ => None,
    })
}

/// Returns whether a key is a setting that deployers may set to at least some values.
pub fn deployers_may_set(carrier: Carrier, key: &str) -> bool {
    find(carrier, key).is_some_and(|row| matches!(row.role, Access::Deployer | Access::ByValue))
}

/// Returns whether a key is a setting whose value must be `true` or `false`.
pub fn is_boolean(carrier: Carrier, key: &str) -> bool {
    find(carrier, key).is_some_and(|row| matches!(row.codec, Codec::Boolean))
}

fn find(carrier: Carrier, key: &str) -> Option<&'static Setting> {
    carrier.settings().find(|setting| setting.matches(key))
}

fn is_used(setting: &Setting, spec: &ServiceSpec) -> bool {
    let options = &spec.options;
    match &setting.codec {
        Codec::Service(field) => (field.format)(options).is_some(),
        Codec::Schedule(field) => options.schedule.as_ref().and_then(field.format).is_some(),
        Codec::Routes => !options.routes.is_empty(),
        Codec::Cluster(_) => false,
        Codec::Boolean | Codec::Verbatim => is_in_carrier(setting, spec),
    }
}

fn is_in_carrier(setting: &Setting, spec: &ServiceSpec) -> bool {
    let has_key = |labels: &Labels| labels.keys().any(|key| setting.matches(key));
    let container = spec.task.container();
    match setting.carrier {
        Carrier::ServiceLabel => has_key(&spec.annotations.labels),
        Carrier::ContainerLabel => container.is_some_and(|container| has_key(&container.labels)),
        Carrier::VolumeLabel => {
            let mounts = container.iter().flat_map(|container| &container.mounts);
            let mut volumes = mounts.filter_map(|mount| mount.volume.as_ref());
            volumes.any(|volume| has_key(&volume.labels))
        }
        Carrier::PortName => {
            let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
            ports.any(|port| setting.matches(&port.name))
        }
        Carrier::ClusterLabel => false,
    }
}
