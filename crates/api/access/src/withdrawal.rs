//! Removes withdrawn hosts and ports from the services of a stack.
//!
//! The specs and releases that they can roll back to are edited too, because the orchestrator rolls
//! back without asking for authorization.

use std::sync::Arc;

use cluster_state::{Action, Draft, Key, Record};
use control_base::crud;
use control_base::stacks::services_of;
use privileges::hosts::{has_host, hosts, ports};
use privileges::spec::covers;
use types::access::Stack;
use types::release::{RELEASE_BYTES_MAX, Release};
use types::service::{PortConfig, PublishMode};
use types::{Service, ServiceId, ServiceSpec, Task};
use wire::encoded_bytes;
use wire::swarm::v1 as pb;

use super::Result;
use super::endpoints::other_stacks;

/// How much of a transaction a withdrawal may use for the history. The newest release always fits.
const AMENDED_BYTES_MAX: usize = RELEASE_BYTES_MAX * 3 / 2;

/// Removes the routes and ports that a stack has lost from its services, and describes each.
///
/// A named host or port that is granted to a different stack counts as lost too.
///
/// Stored by 0.3.0, a service may still use a grant that was withdrawn.
pub(super) fn withdraw(
    draft: &mut Draft,
    old: &Stack,
    new: &Stack,
    request: &pb::GrantRequest,
) -> Result<Vec<String>> {
    let state = draft.state().clone();
    let named_hosts: Vec<_> = request.remove_hosts.iter().map(|host| host.to_lowercase()).collect();
    let named_ports = &request.remove_ports;

    let is_lost_host = |host: &str| {
        named_hosts.iter().any(|named| covers(named, host))
            && !has_host(new, host)
            && (has_host(old, host) || other_stacks(&state, new).any(|other| has_host(other, host)))
    };
    let is_lost_port = |port: u32| {
        named_ports.contains(&port)
            && !new.ports.contains(&port)
            && (old.ports.contains(&port)
                || other_stacks(&state, new).any(|other| other.ports.contains(&port)))
    };
    let edit = |spec: &mut ServiceSpec| {
        remove_routes(spec, is_lost_host);
        remove_ports(spec, |port| is_lost_port(port.published_port));
    };

    let mut removed = Vec::new();
    for before in services_of(&state, new) {
        let mut service = Service::clone(before);

        // Only a new container closes a port in mode `host`.
        let mut declared = before.spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        if declared
            .any(|port| port.publish_mode == PublishMode::Host && is_lost_port(port.published_port))
        {
            let mut spec = ServiceSpec::clone(&before.spec);
            edit(&mut spec);
            orchestrator::revise(&mut service, spec, state.time());
        }

        orchestrator::amend(&state, &mut service, edit);
        if service != **before {
            removed.extend(describe_removal(&before.spec, &service.spec));
            crud::run(draft, Action::Update(service.into()))?;
        }
        close_mesh_ports(draft, before.id, is_lost_port)?;
    }

    if !named_hosts.is_empty() || !named_ports.is_empty() {
        removed.extend(amend_releases(draft, new.name(), edit)?);
    }
    Ok(removed)
}

/// Edits the specs in a stack's releases, because grants do not limit an admin's rollback.
///
/// A withdrawal must not fail for its size, so the older releases that do not fit into the
/// transaction are removed instead. Returns a warning for each of those.
fn amend_releases(
    draft: &mut Draft,
    stack: &str,
    edit: impl Fn(&mut ServiceSpec),
) -> Result<Vec<String>> {
    let state = draft.state().clone();
    let mut written_bytes = 0;
    let mut warnings = Vec::new();

    for old in state.releases_of(stack) {
        let mut release = Release::clone(old);
        for spec in release.members.iter_mut().filter_map(|member| member.spec.as_mut()) {
            edit(Arc::make_mut(spec));
        }
        if release == **old {
            continue;
        }

        written_bytes += release.specs().map(|spec| encoded_bytes(spec)).sum::<usize>();
        if written_bytes <= AMENDED_BYTES_MAX {
            crud::run(draft, Action::Update(release.into()))?;
        } else {
            crud::remove(draft, Key::Release(release.id))?;
            warnings.push(format!("removed release {} from the history", release.number));
        }
    }
    Ok(warnings)
}

fn describe_removal(old: &ServiceSpec, new: &ServiceSpec) -> Option<String> {
    let mut parts = Vec::new();
    for (name, route) in &old.options.routes {
        if !new.options.routes.contains_key(name) {
            parts.push(format!("route {}", route.address()));
        }
    }
    parts.extend(ports(old).difference(&ports(new)).map(|port| format!("port {port}")));

    if old.options.autoscale != new.options.autoscale {
        parts.push("autoscaling".to_owned());
    }
    if old.options.error_margin != new.options.error_margin {
        parts.push("the rollback on errors".to_owned());
    }

    let name = &old.annotations.name;
    (!parts.is_empty()).then(|| format!("removed from service {name}: {}", parts.join(", ")))
}

/// Removes hosts from the specs that a stack's services can roll back to. The current specs must
/// not have them.
pub(super) fn forget_hosts(
    draft: &mut Draft,
    stack: &Stack,
    is_lost: impl Fn(&str) -> bool,
) -> Result<()> {
    let state = draft.state().clone();
    let had_lost_host = |service: &&Arc<Service>| {
        let mut previous = service.previous_spec.iter();
        previous.any(|spec| hosts(spec).into_iter().any(&is_lost))
    };

    for old in services_of(&state, stack).filter(had_lost_host) {
        let mut service = Service::clone(old);
        orchestrator::amend(&state, &mut service, |spec| remove_routes(spec, &is_lost));
        crud::run(draft, Action::Update(service.into()))?;
    }
    Ok(())
}

/// Removes routes, and with the last one the options that are invalid without a route.
fn remove_routes(spec: &mut ServiceSpec, is_lost: impl Fn(&str) -> bool) {
    let options = &mut spec.options;
    options.routes.retain(|_, route| !is_lost(&route.host));
    // `drain` returns the drain time, which exists only while some route leads to the tasks.
    if options.drain().is_none() {
        options.error_margin = 0;
        options.autoscale.take_if(|policy| policy.needs_routes());
    }
}

fn remove_ports(spec: &mut ServiceSpec, is_lost: impl Fn(&PortConfig) -> bool) {
    if let Some(endpoint) = &mut spec.endpoint {
        endpoint.ports.retain(|port| !is_lost(port));
    }
}

/// Takes ports of the routing mesh from the tasks of a service. The mesh serves the ports of tasks,
/// so an update would close them only as fast as its policy allows.
fn close_mesh_ports(draft: &mut Draft, id: ServiceId, is_lost: impl Fn(u32) -> bool) -> Result<()> {
    let is_lost = |port: &PortConfig| {
        port.publish_mode == PublishMode::Ingress && is_lost(port.published_port)
    };

    let state = draft.state().clone();
    let tasks = state.tasks().of_service(id);
    for old in tasks.filter(|task| !task.status.state.is_terminal()) {
        let mut declared = old.service_spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        if !declared.any(is_lost) {
            continue;
        }

        let mut task = Task::clone(old);
        remove_ports(Arc::make_mut(&mut task.service_spec), is_lost);
        if let Some(endpoint) = task.endpoint.as_mut().map(Arc::make_mut) {
            endpoint.spec.ports.retain(|port| !is_lost(port));
            endpoint.ports.retain(|port| !is_lost(port));
        }
        crud::run(draft, Action::Update(task.into()))?;
    }
    Ok(())
}
