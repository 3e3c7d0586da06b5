//! Validates the services that own or join a shared network namespace.

use cluster_state::State;
use types::shared_network::{self, LABEL, Role};
use types::{ServiceMode, ServiceSpec};

use crate::problem::Check;

fn fail(check: &mut Check, text: impl std::fmt::Display) {
    check.fail(format_args!("task.container.labels[{LABEL}]"), text);
}

/// Checks that the rest of a spec suits its role.
pub(crate) fn check_role(check: &mut Check, spec: &ServiceSpec) {
    match Role::of(spec) {
        None => {}
        Some(Role::Owner) => {
            let is_single = matches!(
                spec.mode,
                ServiceMode::Replicated { replicas: 0..=1 } | ServiceMode::Global
            );
            if !is_single || spec.options.autoscale.is_some() {
                let text = "a service whose network namespace is shared must have one replica or \
                            be global, and cannot be a job";
                fail(check, text);
            }
        }
        Some(Role::Member(owner)) if owner.eq_ignore_ascii_case(&spec.annotations.name) => {
            fail(check, "a service cannot join its own network namespace");
        }
        Some(Role::Member(owner)) => {
            for setting in network_settings(spec) {
                let text = format!(
                    "a service in the network namespace of {owner} cannot have {setting}; set \
                     that on {owner}"
                );
                fail(check, text);
            }
        }
    }
}

/// Names the settings of a spec that belong to a network namespace.
fn network_settings(spec: &ServiceSpec) -> impl Iterator<Item = &'static str> {
    let container = spec.task.container();
    let dns = container.and_then(|container| container.dns.as_ref());
    let settings = [
        ("networks", !spec.attachments().is_empty()),
        ("ports", spec.endpoint.iter().any(|e| !e.ports.is_empty())),
        ("routes", !spec.options.routes.is_empty()),
        ("a host name", container.is_some_and(|c| !c.hostname.is_empty())),
        ("extra hosts", container.is_some_and(|c| !c.hosts.is_empty())),
        ("DNS servers", dns.is_some_and(|d| !d.nameservers.is_empty())),
    ];
    let used = settings.into_iter().filter(|(_, is_used)| *is_used);
    used.map(|(name, _)| name)
}

/// Checks a member against its owner. The owner need not exist yet. It cannot be a member itself,
/// which rules out cycles.
pub(crate) fn check_owner(check: &mut Check, view: &State, spec: &ServiceSpec) {
    let Some(name) = shared_network::joined(spec) else {
        return;
    };
    let Some(owner) = view.services().by_name(name).next() else {
        return;
    };

    let exact = &owner.spec.annotations.name;
    if exact != name {
        return fail(check, format!("the service is named {exact}, not {name}"));
    }

    let text = match Role::of(&owner.spec) {
        Some(Role::Member(next)) if next == spec.annotations.name => format!(
            "the services would join each other's network namespace in a cycle: {next} -> {name} \
             -> {next}"
        ),
        Some(Role::Member(next)) => {
            format!("service {name} has no network namespace of its own; join that of {next}")
        }
        None => format!(
            "service {name} does not share its network namespace; give it the network mode \
             shareable first, or deploy it too"
        ),
        Some(Role::Owner) if spec.mode.is_global() && !owner.spec.mode.is_global() => {
            format!("a global service can only join a global service, and {name} is not one")
        }
        Some(Role::Owner) => return,
    };
    fail(check, text);
}
