//! Validates service specs.

use std::collections::BTreeSet;

use types::defaults::LISTEN_PORT;
use types::network::NetworkAttachmentConfig;
use types::network_identity::Setting;
use types::options::RESERVED_PREFIX;
use types::service::{
    EndpointSpec, FailureAction, Protocol, PublishMode, ResolutionMode, UpdateConfig, UpdateOrder,
};
use types::settings::escaped;
use types::{ServiceMode, ServiceSpec, image_volume};

use crate::names::check_name;
use crate::placement::check_placement_options;
use crate::problem::{Check, Invalid, Problem};
use crate::task::check_task;
use crate::templates::check_templates;
use crate::timing::check_timing;

/// The maximum number of tasks of a service. A cluster is designed for a million tasks, so a larger
/// number is a typo that would only fill the cluster state.
pub const REPLICAS_MAX: u64 = 1_000_000;

/// Checks a service spec.
///
/// # Errors
/// If a field is wrong.
pub fn service(spec: &ServiceSpec) -> Result<(), Invalid> {
    let mut check = Check::default();
    check_name(&mut check, &spec.annotations);
    check_mode(&mut check, spec);
    check_task(&mut check, &spec.task);
    if let Some(container) = spec.task.container() {
        check_templates(&mut check, container, spec);
    }

    check_placement_options(&mut check, spec);
    check_timing(&mut check, spec);
    crate::shared_network::check_role(&mut check, spec);

    for (name, config) in [("update", &spec.update), ("rollback", &spec.rollback)] {
        if let Some(config) = config {
            check_update(&mut check, name, config);
            check_global_start_first(&mut check, name, config, spec);
        }
    }

    check_networks(&mut check, "networks", &spec.networks);
    check_networks(&mut check, "task.networks", &spec.task.networks);
    if let Some(endpoint) = &spec.endpoint {
        check_endpoint(&mut check, spec, endpoint);
        check_mesh(&mut check, endpoint, spec.attachments());
    }
    check.finish()
}

/// Checks the spec of a standalone container.
///
/// # Errors
/// If a field is wrong.
pub fn standalone(spec: &ServiceSpec) -> Result<(), Invalid> {
    let mut check = Check::default();
    check.require(
        types::standalone::image(&spec.task.runtime).is_some(),
        "task.runtime",
        "the runtime of a standalone container is required",
    );
    check_task(&mut check, &spec.task);
    check_placement_options(&mut check, spec);
    if let Some(endpoint) = &spec.endpoint {
        check_endpoint(&mut check, spec, endpoint);
    }
    check.finish()
}

/// Returns warnings for settings that are valid but probably unintended.
pub fn service_warnings(spec: &ServiceSpec) -> Vec<Problem> {
    let mut check = Check::default();
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let fixed: Vec<u32> = ports
        .filter(|port| port.publish_mode == PublishMode::Host && port.published_port != 0)
        .map(|port| port.published_port)
        .collect();
    for (name, config) in [("update", &spec.update), ("rollback", &spec.rollback)] {
        let starts_first = config.is_some_and(|config| config.order == UpdateOrder::StartFirst);
        if starts_first && let Some(port) = fixed.first() {
            check.fail(
                format_args!("{name}.order"),
                format_args!(
                    "start-first needs a node where port {port} is free: with a task on every node \
                     that fits, an update cannot continue; use stop-first"
                ),
            );
        }
    }

    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ssh = (22, Protocol::Tcp, PublishMode::Ingress);
    check.require(
        ports.all(|port| (port.published_port, port.protocol, port.publish_mode) != ssh),
        "endpoint.ports",
        "port 22 of every node leads to this service, no longer to an SSH server there",
    );

    let resources = &spec.task.resources;
    if let (Some(limits), Some(reserved)) = (&resources.limits, &resources.reservations) {
        let exceeds = |reserved: i64, limit: i64| limit > 0 && reserved > limit;
        check.require(
            !exceeds(reserved.nano_cpus, limits.nano_cpus)
                && !exceeds(reserved.memory_bytes, limits.memory_bytes),
            "task.resources.reservations",
            "more is reserved than the limits let the task use",
        );
    }

    // A stored service may have any value, and must stay updatable, so this is only a warning.
    if let Some(value) = spec.task.container().and_then(image_volume::unknown_value) {
        check.fail(
            "task.container.labels",
            format_args!(
                "{}={value:?} counts as false, so each new task starts without the data in the \
                 volumes of its image; use true or false",
                image_volume::LABEL
            ),
        );
    }

    warn_of_reserved_labels(&mut check, spec);
    crate::lenient::warn(&mut check, spec);
    check.into_problems()
}

/// A stored service may have such labels, and must stay updatable, so this is only a warning.
fn warn_of_reserved_labels(check: &mut Check, spec: &ServiceSpec) {
    let stored = spec.annotations.labels.keys();
    for key in stored.filter_map(|key| key.strip_prefix(escaped::PREFIX)) {
        check.require(
            !key.starts_with(RESERVED_PREFIX),
            "annotations.labels",
            format_args!(
                "{key:?} has no effect in this release; keys that begin with {RESERVED_PREFIX:?} \
                 are reserved for later ones"
            ),
        );
    }
}

fn check_mode(check: &mut Check, spec: &ServiceSpec) {
    let check_limit = |check: &mut Check, path: &str, number: u64| {
        check.require(
            number <= REPLICAS_MAX,
            path,
            format_args!("{number} tasks: one service has at most {REPLICAS_MAX}"),
        );
    };

    match spec.mode {
        ServiceMode::Replicated { replicas } => {
            check_limit(check, "mode.replicated.replicas", replicas)
        }
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            let path = "mode.replicated_job";
            check_limit(check, &format!("{path}.max_concurrent"), max_concurrent);
            check_limit(check, &format!("{path}.total_completions"), total_completions);
            check.require(
                max_concurrent > 0 || total_completions == 0,
                format_args!("{path}.max_concurrent"),
                "with 0 at a time the job would never begin, use 1 or more",
            );
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {}
    }

    check.require(
        !spec.mode.is_job() || (spec.update.is_none() && spec.rollback.is_none()),
        "update",
        "a job is not updated slot by slot: every change runs it again; leave this out",
    );
}

fn check_update(check: &mut Check, name: &str, config: &UpdateConfig) {
    let ratio = config.max_failure_ratio;
    check.require(
        (0.0..=1.0).contains(&ratio),
        format_args!("{name}.max_failure_ratio"),
        format_args!("{ratio} is not a share between 0 and 1"),
    );
    check.require(
        name != "rollback" || config.failure_action != FailureAction::Rollback,
        "rollback.failure_action",
        "a rollback cannot roll back, use pause or continue",
    );
}

/// Rejects start-first for a global service with a fixed host port. The new task would need the
/// port while the old task on the same node still holds it.
fn check_global_start_first(
    check: &mut Check,
    name: &str,
    config: &UpdateConfig,
    spec: &ServiceSpec,
) {
    let ports = spec.endpoint.iter().flat_map(|e| &e.ports);
    let mut fixed = ports.filter(|p| p.publish_mode == PublishMode::Host && p.published_port != 0);
    let global = spec.mode == ServiceMode::Global;
    if let (true, UpdateOrder::StartFirst, Some(port)) = (global, config.order, fixed.next()) {
        check.fail(
            format_args!("{name}.order"),
            format_args!(
                "a global service that starts first can never get its port {} on the same node: \
                 use stop-first",
                port.published_port
            ),
        );
    }
}

fn check_networks(check: &mut Check, path: &str, networks: &[NetworkAttachmentConfig]) {
    let mut seen = BTreeSet::new();
    for (at, network) in networks.iter().enumerate() {
        let path = format!("{path}[{at}].target");
        check.require(!network.target.is_empty(), &path, "a network is required");
        check.require(
            seen.insert(&network.target),
            &path,
            format_args!("{:?} is there twice", network.target),
        );
    }
}

/// Checks the ports of the routing mesh. The mesh can forward only to tasks that have their own IP
/// address, and must not take over the managers' port.
fn check_mesh(check: &mut Check, endpoint: &EndpointSpec, networks: &[NetworkAttachmentConfig]) {
    let network_without_address = networks
        .iter()
        .map(|network| network.target.as_str())
        .find(|name| matches!(*name, "host" | "none"));

    let ports = endpoint.ports.iter().enumerate();
    for (index, port) in ports.filter(|(_, port)| port.publish_mode == PublishMode::Ingress) {
        let path = format!("endpoint.ports[{index}]");
        if let Some(network) = network_without_address {
            check.fail(
                format_args!("{path}.publish_mode"),
                format_args!(
                    "tasks on network {network} have no address that every node could lead to: \
                     use mode host, or another network"
                ),
            );
        }
        check.require(
            port.published_port != u32::from(LISTEN_PORT) || port.protocol != Protocol::Tcp,
            format_args!("{path}.published_port"),
            format_args!("managers are reached at port {LISTEN_PORT}, choose another"),
        );
    }
}

fn check_endpoint(check: &mut Check, spec: &ServiceSpec, endpoint: &EndpointSpec) {
    // Swarm refuses this for `dnsrr`, but a mode that the deploy has chosen must not cost a port.
    let may_use_mesh = endpoint.mode == ResolutionMode::Vip
        || Setting::listed_in(&spec.annotations.labels).contains(&Setting::DirectAddress);

    let mut seen = BTreeSet::new();
    for (index, port) in endpoint.ports.iter().enumerate() {
        let path = format!("endpoint.ports[{index}]");
        let is_port = |number: u32| number <= u32::from(u16::MAX);
        check.require(
            port.target_port != 0 && is_port(port.target_port),
            format_args!("{path}.target_port"),
            format_args!("{} is not a port, use 1 to 65535", port.target_port),
        );
        check.require(
            is_port(port.published_port),
            format_args!("{path}.published_port"),
            format_args!(
                "{} is not a port, use 1 to 65535, or 0 to have one chosen",
                port.published_port
            ),
        );

        check.require(
            port.publish_mode == PublishMode::Host || may_use_mesh,
            format_args!("{path}.publish_mode"),
            "a port of the routing mesh needs a virtual IP: use mode host or mode vip",
        );
        check.require(
            port.publish_mode != PublishMode::Host || !port.is_on_localhost(),
            format_args!("{path}.publish_mode"),
            "a port in mode host cannot be published on 127.0.0.1 alone: use mode ingress",
        );
        if let Err(why) = check_scope(port) {
            check.fail(format_args!("{path}.name"), why);
        }

        let key = (port.published_port, port.protocol);
        check.require(
            port.published_port == 0 || seen.insert(key),
            format_args!("{path}.published_port"),
            format_args!(
                "port {}/{} is published twice",
                port.published_port,
                port.protocol.name()
            ),
        );
    }
}

fn check_scope(port: &types::service::PortConfig) -> Result<(), String> {
    if port.is_scoped() && port.publish_mode == PublishMode::Host {
        let why = "a port in mode host has no address, interface or constraint: use mode ingress";
        return Err(why.to_owned());
    }
    for text in types::port_scope::PortScope::read(&port.name)?.constraints {
        let parsed = constraint::parse(&text).map_err(|why| why.to_string())?;
        if parsed.is_soft() {
            return Err(format!("the constraint {text:?} of a port cannot be soft"));
        }
    }
    Ok(())
}
