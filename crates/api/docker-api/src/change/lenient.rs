//! Amends service specs that dockerd accepts and the leader would reject.
//!
//! Web forms produce such specs, and their users cannot change what a form sends. No amendment may
//! lose data, widen a role's rights or ignore a constraint.

use cluster_state::State;
use types::Service;
use wire::api::port_config::PublishMode;
use wire::api::update_config::{FailureAction, UpdateOrder};
use wire::api::{ContainerSpec, NetworkAttachmentConfig, ServiceSpec, mount};

use super::service::container;

/// Amends a spec, and returns a warning for each change that its author may notice.
pub fn amend(state: &State, old: Option<&Service>, spec: &mut ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(task) = &mut spec.task {
        merge_repeated_networks(&mut task.networks);
    }
    if let Some(container) = container(spec) {
        warnings.extend(disable_unknown_health_check(container));
        warnings.extend(make_targets_absolute(container));
    }

    if let Some(endpoint) = &mut spec.endpoint
        && endpoint.ports.iter().any(|port| port.target_port == 0)
    {
        endpoint.ports.retain(|port| port.target_port != 0);
        warnings.push("a port without a TargetPort is not published".to_owned());
    }
    if let Some(rollback) = &mut spec.rollback
        && rollback.failure_action() == FailureAction::Rollback
    {
        rollback.set_failure_action(FailureAction::Pause);
        warnings.push("a rollback cannot roll back, so it pauses if it fails".to_owned());
    }

    if lacks_port_to_start_first(state, old, spec) {
        for policy in spec.update.iter_mut().chain(&mut spec.rollback) {
            policy.set_order(UpdateOrder::StopFirst);
        }
        warnings.push(
            "the order is stop-first, because no node has the host port free for a second task"
                .to_owned(),
        );
    }
    warnings
}

fn merge_repeated_networks(networks: &mut Vec<NetworkAttachmentConfig>) {
    let mut positions = std::collections::BTreeMap::new();
    for network in std::mem::take(networks) {
        let position = *positions.entry(network.target.clone()).or_insert(networks.len());
        match networks.get_mut(position) {
            Some(first) => {
                first.aliases.extend(network.aliases);
                first.driver_attachment_opts.extend(network.driver_attachment_opts);
            }
            None => networks.push(network),
        }
    }
}

/// An engine runs no check whose test is of an unknown kind.
fn disable_unknown_health_check(container: &mut ContainerSpec) -> Option<String> {
    let test = &mut container.healthcheck.as_mut()?.test;
    if ["", "NONE", "CMD", "CMD-SHELL"].contains(&test.first()?.as_str()) {
        return None;
    }
    *test = vec!["NONE".to_owned()];
    Some("the health check is off, because its test begins with neither CMD nor CMD-SHELL".into())
}

/// Leaves a mount that keeps data to be rejected: at a guessed path, it could stay empty while the
/// program writes into its container.
fn make_targets_absolute(container: &mut ContainerSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    for mount in &mut container.mounts {
        let is_relative = mount.target.starts_with(|first: char| !"/{\\".contains(first))
            && !mount.target.contains(':');
        let keeps_data =
            !mount.readonly && !mount.source.is_empty() && mount.r#type() != mount::Type::Tmpfs;
        if is_relative && !keeps_data {
            let absolute = format!("/{}", mount.target.trim_start_matches("./"));
            warnings.push(format!("the mount target {:?} is read as {absolute:?}", mount.target));
            mount.target = absolute;
        }
    }
    warnings
}

/// Whether a start-first update would wait forever for a host port, as it does under dockerd.
fn lacks_port_to_start_first(state: &State, old: Option<&Service>, spec: &ServiceSpec) -> bool {
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let mut policies = spec.update.iter().chain(&spec.rollback);
    if !ports.any(|port| port.publish_mode() == PublishMode::Host && port.published_port != 0)
        || !policies.any(|policy| policy.order() == UpdateOrder::StartFirst)
    {
        return false;
    }

    control::service::spec(Some(spec.clone())).is_ok_and(|spec| {
        spec.mode == types::ServiceMode::Global
            || (validate::service_policies(state, old, &spec).is_err()
                && !validate::unsatisfiable_policies(state, old.map(|old| old.id), &spec)
                    .is_empty())
    })
}
