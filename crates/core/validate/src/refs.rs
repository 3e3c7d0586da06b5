//! Validates a service's references against the cluster state, and its immutable fields.

use std::collections::BTreeMap;

use cluster_state::State;
use types::network::{NODE_NETWORKS, NetworkAttachmentConfig};
use types::service::{PortConfig, Protocol, PublishMode};
use types::{Service, ServiceId, ServiceSpec};

use crate::problem::{Check, Invalid};
use crate::timing::check_timing_refs;

/// Checks what a service refers to: secrets, configs, networks, and that its ports are free.
/// `id` is the service itself when it exists already.
///
/// # Errors
/// If something does not exist or is taken.
pub fn service_refs(
    view: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
) -> Result<(), Invalid> {
    let mut check = Check::default();
    check_files(&mut check, view, spec);
    check_timing_refs(&mut check, view, spec);
    check_networks(&mut check, view, "networks", &spec.networks);
    check_networks(&mut check, view, "task.networks", &spec.task.networks);
    crate::local_network::check_service(&mut check, view, id, spec);
    crate::static_address::check(&mut check, view, id, spec);
    check_ports(&mut check, view, id, spec);
    crate::shared_network::check_owner(&mut check, view, spec);
    check.finish()
}

/// Checks that an update does not change immutable fields.
///
/// # Errors
/// If the update changes the mode or the name.
pub fn service_update(old: &ServiceSpec, new: &ServiceSpec) -> Result<(), Invalid> {
    let mut check = Check::default();
    let old_name = &old.annotations.name;
    let new_name = &new.annotations.name;
    check.require(
        old_name == new_name,
        "annotations.name",
        format_args!(
            "a service cannot be renamed from {old_name:?} to {new_name:?}; create another"
        ),
    );

    let old_mode = old.mode.name();
    let new_mode = new.mode.name();
    check.require(
        old_mode == new_mode,
        "mode",
        format_args!(
            "the mode cannot change from {old_mode} to {new_mode}; create another service"
        ),
    );

    check.require(
        old.networks == new.networks || new.networks == new.task.networks,
        "networks",
        "this field is deprecated and cannot change alone, use task.networks",
    );
    check.finish()
}

fn check_files(check: &mut Check, view: &State, spec: &ServiceSpec) {
    let Some(container) = spec.task.container() else {
        return;
    };

    for (index, wanted) in container.secrets.iter().enumerate() {
        let stored = view.secrets().get(wanted.secret_id);
        let name = &wanted.secret_name;
        check.require(
            !stored.is_some_and(|secret| secret.internal),
            format_args!("task.container.secrets[{index}]"),
            format_args!("secret {name} holds credentials that only managers may read"),
        );
        check.require(
            stored.is_some_and(|secret| secret.spec.annotations.name == *name),
            format_args!("task.container.secrets[{index}]"),
            format_args!("secret not found: {name} with id {}", wanted.secret_id),
        );
    }

    for (index, wanted) in container.configs.iter().enumerate() {
        let stored = view.configs().get(wanted.config_id);
        let name = &wanted.config_name;
        check.require(
            stored.is_some_and(|config| config.spec.annotations.name == *name),
            format_args!("task.container.configs[{index}]"),
            format_args!("config not found: {name} with id {}", wanted.config_id),
        );
    }
}

/// Checks that a task uses either existing cluster networks or exactly one predefined node network.
fn check_networks(check: &mut Check, view: &State, path: &str, wanted: &[NetworkAttachmentConfig]) {
    for (index, network) in wanted.iter().enumerate() {
        let target = network.target.as_str();
        let path = format!("{path}[{index}]");
        if NODE_NETWORKS.contains(&target) {
            check.require(
                wanted.len() == 1,
                format_args!("{path}.target"),
                format_args!("{target} cannot be combined with other networks"),
            );
            continue;
        }

        let known = view.attached_network(target);
        check.require(
            known.is_some_and(|network| !network.spec.ingress),
            format_args!("{path}.target"),
            format_args!(
                "there is no network {target:?}: use one of `swarmctl network ls`, or bridge, \
                 host or none"
            ),
        );
    }
}

/// Rejects published ports that another service or the tunnels between nodes already use. Two
/// host-mode ports do not conflict, because the scheduler puts their tasks on different nodes.
fn check_ports(check: &mut Check, view: &State, id: Option<ServiceId>, spec: &ServiceSpec) {
    let key = |port: &PortConfig| (port.published_port, port.protocol);
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports).enumerate();
    let fixed = ports.filter(|(_, port)| port.published_port != 0);
    let mut wanted: BTreeMap<_, _> =
        fixed.map(|(index, config)| (key(config), (index, config.publish_mode))).collect();
    if wanted.is_empty() {
        return;
    }

    // A service that already has the port of a tunnel may keep it.
    let stored = id.and_then(|id| view.services().get(id));
    let wireguard = overlay::EncryptionSettings::of(view).map(|settings| settings.port);
    let tunnels = wireguard
        .into_iter()
        .chain([overlay::data_path_port(view)])
        .map(|port| (port, Protocol::Udp, "the networks"));
    let groups = view
        .replication_groups()
        .iter()
        .map(|group| (overlay::replication_port(group.spec.index), Protocol::Tcp, "a volume"));
    for (port, protocol, what) in tunnels.chain(groups) {
        let tunnel = (u32::from(port), protocol);
        let Some((index, _)) = wanted.get(&tunnel) else {
            continue;
        };
        check.require(
            stored.is_some_and(|service| published_ports(service).any(|port| key(port) == tunnel)),
            format_args!("endpoint.ports[{index}].published_port"),
            format_args!(
                "port {port}/{} carries {what} between nodes, choose another",
                protocol.name()
            ),
        );
    }

    let publishing = |&(port, protocol): &_| view.services_publishing(protocol, port..=port);
    let rivals: BTreeMap<_, _> =
        wanted.keys().flat_map(publishing).map(|(_, service)| (service.id, service)).collect();
    for other in rivals.into_values().filter(|rival| Some(rival.id) != id) {
        for port in published_ports(other).filter(|port| !is_given_up(other, port)) {
            let Some(&(index, mode)) = wanted.get(&key(port)) else {
                continue;
            };
            if mode == PublishMode::Host && port.publish_mode == PublishMode::Host {
                continue;
            }

            // Report each port once.
            wanted.remove(&key(port));
            check.fail(
                format_args!("endpoint.ports[{index}].published_port"),
                format_args!(
                    "port {}/{} is published by service {}, choose another",
                    port.published_port,
                    port.protocol.name(),
                    other.spec.annotations.name
                ),
            );
        }
    }
}

fn published_ports(service: &Service) -> impl Iterator<Item = &PortConfig> {
    let declared = service.spec.endpoint.iter().flat_map(|e| &e.ports);
    declared.chain(service.endpoint.iter().flat_map(|e| &e.ports))
}

/// Whether a service no longer asks for a fixed port that it still has. The allocator passes such
/// a port on when the service's old tasks are gone.
fn is_given_up(service: &Service, port: &PortConfig) -> bool {
    let is_same = |other: &PortConfig| {
        (other.published_port, other.protocol) == (port.published_port, port.protocol)
    };
    let mut asked_before = service.endpoint.iter().flat_map(|e| &e.spec.ports);
    let mut asked = service.spec.endpoint.iter().flat_map(|e| &e.ports);
    asked_before.any(is_same) && !asked.any(is_same)
}
