//! Reads what the spec of a service says about Traefik.

use cluster_state::State;
use ingress_traefik::{Labels, Published, Settings};
use types::container::ConfigTarget;
use types::naming::STACK_LABEL;
use types::{ContainerSpec, ServiceSpec};

/// Returns whether Traefik's labels become routes.
pub fn has_traefik_labels(state: &State) -> bool {
    let ingress = state.ingress();
    ingress.is_some_and(|ingress| ingress.settings.has_traefik_labels)
}

/// Reads the static configuration of a service that is Traefik.
fn settings(spec: &ServiceSpec, container: &ContainerSpec, labels: &Labels) -> Option<Settings> {
    let arguments = [&container.command[..], &container.args[..]].concat();
    if !ingress_traefik::is_traefik(&container.image, &arguments) {
        return None;
    }
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ports = ports.map(|one| Published {
        target: one.target_port as u16,
        port: if one.is_scoped() || one.is_on_localhost() { 0 } else { one.published_port as u16 },
    });
    let exposure = ingress_traefik::Exposure {
        ports: &ports.collect::<Vec<_>>(),
        uses_host_network: spec.attachments().iter().any(|network| network.target == "host"),
        is_idle: spec.mode == types::ServiceMode::Replicated { replicas: 0 },
        labels,
    };
    let mut settings = Settings::new(&arguments, &container.env, &[], exposure);

    let mounts = container.mounts.iter().map(|mount| mount.target.as_str());
    let configs = container.configs.iter().filter_map(|one| match &one.target {
        ConfigTarget::File(file) => Some(file),
        ConfigTarget::Runtime => None,
    });
    let mut targets = mounts.chain(configs.map(|file| file.name.as_str()));
    let names = ingress_traefik::static_file_names(&arguments);
    let unread = targets.find(|target| {
        let mut below = names.iter().filter_map(|n| ingress_traefik::below_mount(target, n));
        below.any(|rest| rest.is_empty() || !settings.has_entry_points())
    });
    settings.unread_file = unread.map(str::to_owned);
    Some(settings)
}

/// Returns the Traefik labels of a service and of its containers.
pub fn labels_of(spec: &ServiceSpec) -> Labels {
    let container_labels =
        spec.task.container().into_iter().flat_map(|container| &container.labels);
    let labels = container_labels.chain(&spec.annotations.labels);
    Labels::new(labels.map(|(key, value)| (key.as_str(), value.as_str())))
}

/// Returns whether a service is Traefik itself.
pub(super) fn is_proxy(spec: &ServiceSpec) -> bool {
    describe(spec).is_some_and(|service| service.settings.is_some())
}

/// Returns `None` for a service that has nothing to do with Traefik.
pub fn describe(spec: &ServiceSpec) -> Option<ingress_traefik::Service> {
    // A one-off command has the labels of its service, but must not get its requests.
    if types::one_off::OneOff::of(spec).is_some() {
        return None;
    }
    let container = spec.task.container();
    let labels = labels_of(spec);
    let settings = container.and_then(|container| settings(spec, container, &labels));
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ports = ports.filter(|port| port.protocol == types::service::Protocol::Tcp);
    (!labels.is_empty() || settings.is_some()).then(|| ingress_traefik::Service {
        name: spec.annotations.name.clone(),
        stack: spec.annotations.labels.get(STACK_LABEL).cloned(),
        owner: None,
        port: ports.map(|port| port.target_port as u16).min(),
        labels,
        settings,
        stored_routes: Vec::new(),
    })
}
