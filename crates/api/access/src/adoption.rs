//! Hands a stack the objects that admins deployed under its name before it had deployers, and
//! takes them back.
//!
//! To *adopt* an object is to enter it in the stack's record, which lets the stack's deployers
//! change it. A service is *privileged* if it has settings that only an admin may use.

use std::collections::BTreeSet;
use std::sync::Arc;

use admission::traefik;
use cluster_state::{Action, Draft, Key, Record, State};
use control_base::crud;
use control_base::error::ControlError;
use control_base::stacks::{label_of, service_owner, services_of};
use privileges::adoption::{adoptable_images, take_objects};
use privileges::escalation::privilege;
use privileges::{shared_logins, spec};
use types::access::Stack;
use types::route::ANY_HOST;
use types::{Service, ServiceSpec};
use wire::swarm::v1 as pb;

use super::grants::change_grants;
use super::ownership::record;
use super::route_changes::{self, WorkingRoute};
use super::{Result, runs_host_processes};

/// Hands a stack over at an admin's request.
///
/// # Errors
/// If that breaks a route. One that only lacks the grant of its host is left to [`obstacles`].
pub(super) fn adopt_on_request(draft: &mut Draft, name: &str) -> Result<()> {
    let before = draft.state().clone();
    adopt(draft, name)?;
    traefik::follow_all(draft)?;

    let after = draft.state();
    let lacks_host = |broken: &WorkingRoute<'_>| {
        after.stack(name).is_some_and(|stack| {
            stack.owned.services.contains(&broken.service.id)
                && broken.route.router.is_some()
                && !privileges::hosts::has_host(stack, &broken.route.host)
        })
    };
    match route_changes::only_in(&before, after).iter().find(|broken| !lacks_host(broken)) {
        Some(broken) => Err(ControlError::Precondition(describe_breakage(name, broken))),
        None => Ok(()),
    }
}

fn describe_breakage(stack: &str, broken: &WorkingRoute<'_>) -> String {
    format!(
        "stack {stack} was not handed over, because {broken} would stop working: it shares a \
         middleware, a login service or a host with a service that would have a different owner"
    )
}

/// Returns all objects of a stack to the admins, and drops its grants. Returns warnings.
///
/// # Errors
/// If the stack still has a deployer, or a route would break.
pub(super) fn disown(draft: &mut Draft, stack: &Stack) -> Result<Vec<String>> {
    let before = draft.state().clone();
    let name = stack.name();
    if let Some(user) = before.users().iter().find(|user| user.stacks.contains(name)) {
        return Err(ControlError::Precondition(format!(
            "stack {name} still has the deployer {}; remove that user first",
            user.name()
        )));
    }

    control_base::release_record::interrupt(draft, name, "the stack was returned to the admins")?;
    crud::remove(draft, Key::Stack(stack.id))?;
    traefik::follow_all(draft)?;

    let after = draft.state();
    if let Some(broken) = route_changes::only_in(&before, after).first() {
        return Err(ControlError::Precondition(format!(
            "{broken} would stop working, because a middleware or an alias of stack {name} has \
             the same name as one outside it; rename one of them first"
        )));
    }

    let opened = route_changes::only_in(after, &before);
    let mut warnings: Vec<_> =
        opened.iter().map(|route| format!("{route} is now served")).collect();
    warnings.push(format!(
        "what deployers have stored in stack {name} now counts as an admin's; check its images, \
         secrets, configs and variables before you give them to a privileged service"
    ));
    Ok(warnings)
}

/// Gives a stack its objects and the login services that they use, but no hosts or ports.
fn adopt(draft: &mut Draft, name: &str) -> Result<()> {
    let before = draft.state().clone();
    record(draft, name, |owned| take_objects(&before, name, owned))?;

    if let Some(old) = draft.state().stack(name) {
        let mut stack = Stack::clone(old);
        stack.logins.extend(shared_logins::in_use(&before, old));
        if stack != **old {
            crud::run(draft, Action::Update(stack.into()))?;
        }
    }

    // Which services are privileged depends on what the stack has just adopted.
    let state = draft.state();
    let images = state.stack(name).map(|s| adoptable_images(state, s));
    record(draft, name, |owned| {
        owned.images.extend(images.into_iter().flatten());
    })
}

/// Gives a stack its objects, and the hosts and ports that its services use. Returns warnings.
///
/// Nothing is adopted if a service is privileged: its volumes, secrets and networks could give a
/// deployer its privileges, so an admin must decide that. Neither is it if a route would break.
pub(super) fn adopt_if_safe(draft: &mut Draft, name: &str) -> Result<Vec<String>> {
    // Work on a copy, so that an early return leaves the caller's draft unchanged.
    let mut trial = draft.clone();
    adopt(&mut trial, name)?;
    let adopted = &trial.state().clone();
    let Some(stack) = adopted.stack(name) else {
        return Ok(Vec::new());
    };

    for service in services_of(adopted, stack) {
        if let Some(why) = running_specs(service).find_map(|s| privilege(adopted, stack, s)) {
            return Ok(vec![format!(
                "stack {name} was not handed over, because service {} has settings that are for \
                 admins: {why}\nhint: remove those settings first; no grant lets deployers update \
                 such a service",
                service.name()
            )]);
        }
    }

    let mut warnings = used_outside(adopted, stack);
    warnings.extend(grant_used_endpoints(&mut trial, adopted, stack));

    traefik::follow_all(&mut trial)?;
    if let Some(broken) = route_changes::only_in(draft.state(), trial.state()).first() {
        return Ok(vec![describe_breakage(name, broken)]);
    }

    *draft = trial;
    Ok(warnings)
}

/// Grants a stack the hosts and ports that its services use. Returns warnings.
fn grant_used_endpoints(draft: &mut Draft, state: &State, stack: &Stack) -> Vec<String> {
    let Ungranted { hosts, ports } = ungranted(stack, services_of(state, stack));
    let empty = || pb::GrantRequest { stack: stack.name().to_owned(), ..Default::default() };

    // A grant of the catch-all host would cover every host name that is not in use yet.
    let host_requests = hosts
        .into_iter()
        .filter(|host| host != ANY_HOST)
        .map(|host| pb::GrantRequest { add_hosts: vec![host], ..empty() });
    let port_requests =
        ports.into_iter().map(|port| pb::GrantRequest { add_ports: vec![port], ..empty() });

    // With one request each, a host that is shared with another service blocks only itself.
    let mut warnings = Vec::new();
    for request in host_requests.chain(port_requests) {
        warnings.extend(change_grants(draft, &request).unwrap_or_else(|why| vec![why.to_string()]));
    }
    warnings
}

/// Returns the specs that the tasks of a service may run without a further request.
fn running_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let is_settled = service.update_status.iter().all(|s| s.state.is_over());
    let previous = service.previous_spec.as_deref().filter(|_| !is_settled);
    std::iter::once(&*service.spec).chain(previous)
}

/// The hosts and ports that services use although their stack has no grant for them.
struct Ungranted {
    hosts: BTreeSet<String>,
    ports: BTreeSet<u32>,
}

fn ungranted<'a>(stack: &Stack, services: impl Iterator<Item = &'a Arc<Service>>) -> Ungranted {
    let mut hosts = BTreeSet::new();
    let mut ports = BTreeSet::new();
    for service in services {
        let used = privileges::hosts::hosts(&service.spec).into_iter();
        let missing = used.filter(|host| !privileges::hosts::has_host(stack, host));
        hosts.extend(missing.map(str::to_owned));
        ports.extend(privileges::hosts::ports(&service.spec));
    }

    ports.retain(|port| *port != 0 && !stack.ports.contains(port));
    Ungranted { hosts, ports }
}

/// Warns of the services outside a stack that use its networks or secrets.
fn used_outside(state: &State, stack: &Stack) -> Vec<String> {
    let owned = &stack.owned;
    let mut warnings = Vec::new();

    let others = state.services().iter();
    for service in others.filter(|service| !owned.services.contains(&service.id)) {
        let spec = &service.spec;
        let networks = (spec.networks.iter().chain(&spec.task.networks))
            .filter_map(|attachment| state.attached_network(&attachment.target))
            .filter(|network| owned.networks.contains(&network.id))
            .map(|network| format!("network {}", network.spec.annotations.name));
        let secrets = (spec.task.container().into_iter().flat_map(|c| &c.secrets))
            .filter(|secret| owned.secrets.contains(&secret.secret_id))
            .map(|secret| format!("secret {}", secret.secret_name));

        warnings.extend(networks.chain(secrets).map(|object| {
            format!(
                "the deployers of stack {} can use {object}, which service {} also uses",
                stack.name(),
                service.name()
            )
        }));
    }
    warnings
}

/// Describes everything that would keep a deployer from updating the services of a stack, so that
/// an admin does not learn of one refusal after another.
pub(super) fn obstacles(state: &State, name: &str) -> Vec<String> {
    let Some(stack) = state.stack(name) else {
        return Vec::new();
    };

    let is_unowned = |service: &&Arc<Service>| {
        label_of(&***service) == Some(name) && service_owner(state, service.id).is_none()
    };
    let unowned: Vec<_> = state.services().iter().filter(is_unowned).collect();
    let missing = ungranted(stack, services_of(state, stack).chain(unowned.iter().copied()));
    let mut obstacles = Vec::from_iter(suggest_grant(name, &missing, !unowned.is_empty()));

    // These would remain after that grant.
    let mut granted = Stack::clone(stack);
    granted.hosts.extend(missing.hosts);
    granted.ports.extend(missing.ports);
    for service in services_of(state, stack) {
        if let Err(why) = spec::service(state, &granted, &service.spec) {
            obstacles.push(format!("deployers cannot update service {}: {why}", service.name()));
        }
    }

    if let Some(node) = state.nodes().iter().find(|node| runs_host_processes(node)) {
        let node = state.node_name(node.id);
        obstacles
            .push(format!("node {node} runs tasks as host processes, so only an admin may deploy"));
    }
    obstacles
}

/// Returns a warning with the command that gives a stack what it lacks, if it lacks anything.
fn suggest_grant(name: &str, missing: &Ungranted, needs_adoption: bool) -> Option<String> {
    let mut arguments = Vec::new();
    if needs_adoption {
        arguments.push("--adopt".to_owned());
    }
    arguments.extend(missing.hosts.iter().map(|host| {
        if host.starts_with('*') { format!("--host '{host}'") } else { format!("--host {host}") }
    }));
    arguments.extend(missing.ports.iter().map(|port| format!("--port {port}")));
    if arguments.is_empty() {
        return None;
    }

    let flags = arguments.join(" ");
    let what = if needs_adoption {
        "does not own all of its services"
    } else {
        "may not use all hosts and ports of its services"
    };
    Some(format!(
        "stack {name} {what}, so deployers cannot update them\n\
         hint: to allow that, run `swarmctl stack grant {name} {flags}`"
    ))
}
