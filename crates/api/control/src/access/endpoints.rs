//! Keeps the routes and published ports of services in line with the grants of stacks.
//!
//! A grant and a service can each come first, so both are checked against the other. Withdrawing a
//! grant edits the stack's services, including the specs that they can roll back to: the
//! orchestrator rolls back without asking for authorization.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Action, Draft, Key, Record, State};
use types::access::Stack;
use types::naming::STACK_LABEL;
use types::release::{RELEASE_BYTES_MAX, Release};
use types::route::Route;
use types::service::{PortConfig, Protocol, PublishMode};
use types::{Service, ServiceId, ServiceSpec, Task};

use super::spec::{Verdict, covers};
use super::{Result, is_within, label_of, owner, services_of};
use crate::crud;
use crate::error::ControlError;
use crate::release::encoded_bytes;

/// How much of a transaction a withdrawal may use for the history. The newest release always fits.
const AMENDED_BYTES_MAX: usize = RELEASE_BYTES_MAX * 3 / 2;

/// The default ports of SSH and of the daemon.
const NODE_PORTS: [u32; 6] = [22, 2376, 2377, 2378, 4789, 4790];

pub(super) fn hosts(spec: &ServiceSpec) -> BTreeSet<&str> {
    let routes = spec.options.routes.values();
    routes.map(|route| route.host.as_str()).collect()
}

pub(super) fn ports(spec: &ServiceSpec) -> BTreeSet<u32> {
    let all = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    all.map(|port| port.published_port).collect()
}

fn new_hosts<'a>(old: Option<&Service>, new: &'a ServiceSpec) -> Vec<&'a str> {
    let had = old.map(|old| hosts(&old.spec)).unwrap_or_default();
    let all = hosts(new).into_iter();
    all.filter(|host| !had.contains(host)).collect()
}

pub(super) fn has_host(stack: &Stack, host: &str) -> bool {
    stack.hosts.iter().any(|granted| covers(granted, host))
}

fn stack_of<'a>(state: &'a State, service: &Service) -> Option<&'a Arc<Stack>> {
    owner(state, |owned| owned.services.contains(&service.id))
}

/// Returns the stack that owns a service. Without an ID, it is the one that a new service joins.
pub(crate) fn owning_stack<'a>(
    state: &'a State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
) -> Option<&'a Arc<Stack>> {
    let mut stacks = state.stacks().iter();
    match (id, spec.annotations.labels.get(STACK_LABEL)) {
        (Some(id), _) => stacks.find(|stack| stack.owned.services.contains(&id)),
        (None, Some(label)) => stacks.find(|stack| stack.name() == label),
        (None, None) => stacks.find(|stack| is_within(stack.name(), &spec.annotations.name)),
    }
}

/// Decides whether labels may give a route to a service of `stack`, or to one of no stack. Nobody
/// asks for such a route, so the rights of a stack's deployers apply whoever makes the change.
pub(crate) fn may_route(state: &State, stack: Option<&Stack>, route: &Route) -> Verdict {
    let Some(stack) = stack else {
        let serves = |s: &Arc<Service>| hosts(&s.spec).contains(route.host.as_str());
        let mut stacks = state.stacks().iter();
        return match stacks.find(|stack| services_of(state, stack).any(serves)) {
            Some(stack) => Err(format!("stack {} serves host {}", stack.name(), route.host)),
            None => Ok(()),
        };
    };
    super::spec::route(state, stack, route)?;
    let mut spec = ServiceSpec::default();
    spec.options.routes.insert(String::new(), route.clone());
    let mut own = services_of(state, stack);
    let known = own.find(|service| hosts(&service.spec).contains(route.host.as_str()));
    check_deployer(state, stack, (known.map(AsRef::as_ref), &spec))
}

/// Returns whether a service belongs to a stack, or will when the stack adopts it.
fn is_member(state: &State, stack: &Stack, service: &Service) -> bool {
    match stack_of(state, service) {
        Some(own) => own.id == stack.id,
        None => label_of(service) == Some(stack.name()),
    }
}

/// Returns each host that a service outside the stack has a route for, with that service.
fn foreign_routes<'a>(
    state: &'a State,
    stack: &'a Stack,
) -> impl Iterator<Item = (&'a str, &'a Arc<Service>)> {
    let services = state.services().iter();
    let routed = services.filter(|s| !s.spec.options.routes.is_empty());
    routed
        .filter(|service| !is_member(state, stack, service))
        .flat_map(|s| hosts(&s.spec).into_iter().map(move |host| (host, s)))
}

fn others<'a>(state: &'a State, stack: &'a Stack) -> impl Iterator<Item = &'a Arc<Stack>> {
    state.stacks().iter().filter(|other| other.id != stack.id)
}

fn refuse<T>(text: String) -> Result<T> {
    Err(ControlError::Precondition(text))
}

/// Rejects a deployer's new host if it would take requests from a wildcard route outside the stack.
/// A grant that is narrower than that route allows it.
pub(super) fn check_deployer(
    state: &State,
    stack: &Stack,
    (old, new): (Option<&Service>, &ServiceSpec),
) -> Verdict {
    for host in new_hosts(old, new) {
        let is_exempt = |served: &str| {
            let mut grants = stack.hosts.iter().filter(|granted| *granted != served);
            grants.any(|granted| covers(served, granted) && covers(granted, host))
        };
        let is_taken = |served: &str| served != host && covers(served, host) && !is_exempt(served);
        if let Some((served, _)) = foreign_routes(state, stack).find(|(h, _)| is_taken(h)) {
            return Err(format!(
                "host {host:?} is served by the route {served} outside stack {}\nhint: ask an \
                 admin to grant the stack this host by its full name",
                stack.name()
            ));
        }
    }
    Ok(())
}

/// Rejects an admin's new host if the deployers of a different stack could take its requests.
pub(super) fn admit(draft: &mut Draft, old: Option<&Service>, service: &Service) -> Result<()> {
    let (state, added) = (draft.state().clone(), new_hosts(old, &service.spec));
    if added.is_empty() {
        return Ok(());
    }
    let is_owned = stack_of(&state, service).is_some();
    let stacks = state.stacks().iter();
    for stack in stacks.filter(|stack| !is_member(&state, stack, service)) {
        let name = stack.name();
        for host in &added {
            let mut services = services_of(&state, stack);
            if let Some(other) = services.find(|other| hosts(&other.spec).contains(host)) {
                return refuse(format!(
                    "service {:?} of stack {name} has a route for host {host}\nhint: remove that \
                     route or withdraw the host first, or put both services into that stack",
                    other.name()
                ));
            }
            if is_owned && has_host(stack, host) {
                return refuse(format!(
                    "host {host} is granted to stack {name}\nhint: withdraw it first"
                ));
            }
        }
        forget_hosts(draft, stack, |host| added.contains(&host))?;
    }
    Ok(())
}

/// Removes hosts from the specs that a stack's services can roll back to. The current specs must
/// not have them.
fn forget_hosts(draft: &mut Draft, stack: &Stack, is_lost: impl Fn(&str) -> bool) -> Result<()> {
    let state = draft.state().clone();
    let had_one = |service: &&Arc<Service>| {
        let mut previous = service.previous_spec.iter();
        previous.any(|spec| hosts(spec).into_iter().any(&is_lost))
    };
    for old in services_of(&state, stack).filter(had_one) {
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
        let mut declared = old.service_spec.endpoint.iter().flat_map(|e| &e.ports);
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

/// Checks the hosts and ports that a stack gains against the services outside it. Returns warnings.
pub(super) fn grant(draft: &mut Draft, old: &Stack, new: &Stack) -> Result<Vec<String>> {
    let state = draft.state().clone();
    let mut warnings = Vec::new();
    let gained: Vec<_> = new.hosts.difference(&old.hosts).collect();
    for (served, service) in foreign_routes(&state, new) {
        let name = service.name();
        for host in &gained {
            if *host == served || (covers(host, served) && stack_of(&state, service).is_some()) {
                return refuse(format!(
                    "service {name:?} has a route for host {served}, and is not in stack {}\n\
                     hint: remove that route first",
                    new.name()
                ));
            } else if covers(host, served) {
                warnings.push(format!("host {served} stays with service {name}"));
            } else if covers(served, host) {
                warnings.push(format!(
                    "the stack's routes for {host} take precedence over the route {served} of \
                     service {name}"
                ));
            }
        }
    }
    for stack in others(&state, new) {
        forget_hosts(draft, stack, |host| gained.iter().any(|g| covers(g, host)))?;
    }
    for port in new.ports.difference(&old.ports) {
        warnings.extend(check_port(&state, new, *port)?);
    }
    Ok(warnings)
}

fn check_port(state: &State, stack: &Stack, port: u32) -> Result<Option<String>> {
    let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
    let mut users = protocols.flat_map(|protocol| state.services_publishing(protocol, port..=port));
    if let Some((_, service)) = users.find(|(_, service)| !is_member(state, stack, service)) {
        return refuse(format!(
            "service {:?} publishes port {port}, and is not in stack {}\nhint: remove that port \
             from the service first",
            service.name(),
            stack.name()
        ));
    }
    Ok(NODE_PORTS.contains(&port).then(|| {
        format!("nodes use port {port} by default; a deployer can now take its connections")
    }))
}

/// Removes the routes and ports that a stack has lost from its services, and describes each.
///
/// A named host or port that is granted to a different stack counts as lost too, because release
/// 0.3.0 withdrew grants without changing services.
pub(super) fn withdraw(
    draft: &mut Draft,
    (old, new): (&Stack, &Stack),
    (named_hosts, named_ports): (&[String], &[u32]),
) -> Result<Vec<String>> {
    let state = draft.state().clone();
    let named_hosts: Vec<_> = named_hosts.iter().map(|host| host.to_lowercase()).collect();
    let is_lost_host = |host: &str| {
        named_hosts.iter().any(|named| covers(named, host))
            && !has_host(new, host)
            && (has_host(old, host) || others(&state, new).any(|other| has_host(other, host)))
    };
    let is_lost_port = |port: u32| {
        named_ports.contains(&port)
            && !new.ports.contains(&port)
            && (old.ports.contains(&port) || others(&state, new).any(|o| o.ports.contains(&port)))
    };
    let edit = |spec: &mut ServiceSpec| {
        remove_routes(spec, is_lost_host);
        remove_ports(spec, |port| is_lost_port(port.published_port));
    };
    let mut removed = Vec::new();
    for before in services_of(&state, new) {
        let mut service = Service::clone(before);
        // Only a new container closes a port in mode `host`.
        let mut declared = before.spec.endpoint.iter().flat_map(|e| &e.ports);
        if declared.any(|p| p.publish_mode == PublishMode::Host && is_lost_port(p.published_port)) {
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
    let (had, has, kept_ports) = (&old.options, &new.options, ports(new));
    let routes = had.routes.iter();
    let routes = routes.filter(|(name, _)| !has.routes.contains_key(*name));
    let mut parts: Vec<_> = routes.map(|(_, route)| format!("route {}", route.address())).collect();
    parts.extend(ports(old).difference(&kept_ports).map(|port| format!("port {port}")));
    parts.extend((had.autoscale != has.autoscale).then(|| "autoscaling".to_owned()));
    parts.extend((had.error_margin != has.error_margin).then(|| "the rollback on errors".into()));
    let name = &old.annotations.name;
    (!parts.is_empty()).then(|| format!("removed from service {name}: {}", parts.join(", ")))
}

/// Names the first host or port of a spec that is granted to one of `stacks`.
fn granted_to<'a>(
    mut stacks: impl Iterator<Item = &'a Arc<Stack>>,
    spec: &ServiceSpec,
    host_counts: impl Fn(&Stack, &str) -> bool,
) -> Option<(&'static str, String, &'a str)> {
    let (hosts, ports) = (hosts(spec), ports(spec));
    stacks.find_map(|stack| {
        let host = hosts.iter().find(|host| host_counts(stack, host));
        let port = ports.intersection(&stack.ports).next();
        let host = host.map(|host| ("host", (*host).to_owned(), stack.name()));
        host.or_else(|| port.map(|port| ("port", port.to_string(), stack.name())))
    })
}

/// Describes a host or port that a service of the stack uses although a different stack has it.
pub(super) fn violation(state: &State, stack: &Stack, spec: &ServiceSpec) -> Option<String> {
    let (kind, value, other) = granted_to(others(state, stack), spec, has_host)?;
    Some(format!(
        "uses {kind} {value}, which is granted to stack {other}\nhint: withdraw it from stack {} \
         with --{kind}-rm, which removes it from the service",
        stack.name()
    ))
}

/// Warns of a host or port that the deployers of a different stack may use too.
pub(crate) fn warnings(state: &State, spec: &ServiceSpec) -> Option<String> {
    let label = spec.annotations.labels.get(types::naming::STACK_LABEL);
    let name = &spec.annotations.name;
    let is_other = |stack: &&Arc<Stack>| match label {
        Some(label) => label != stack.name(),
        None => !super::is_within(stack.name(), name),
    };
    let stacks = state.stacks().iter().filter(is_other);
    let (kind, value, other) = granted_to(stacks, spec, |stack, host| stack.hosts.contains(host))?;
    Some(format!("{kind} {value} is granted to stack {other}, whose deployers may use it too"))
}
