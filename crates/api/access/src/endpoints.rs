//! Keeps the routes and published ports of services in line with the grants of stacks.
//!
//! A grant and a service can each come first, so both are checked against the other.

use std::sync::Arc;

use cluster_state::{Draft, Record, State};
use control_base::error::ControlError;
use control_base::stacks::{service_owner, services_of};
use privileges::hosts::{foreign_routes, has_host, hosts, is_member, new_hosts, ports};
use privileges::spec::covers;
use types::access::Stack;
use types::service::Protocol;
use types::{Service, ServiceSpec};

use super::Result;
use super::withdrawal::forget_hosts;

/// The default ports of SSH and of the daemon.
const NODE_PORTS: [u32; 6] = [22, 2376, 2377, 2378, 4789, 4790];

pub(super) fn other_stacks<'a>(
    state: &'a State,
    stack: &'a Stack,
) -> impl Iterator<Item = &'a Arc<Stack>> {
    state.stacks().iter().filter(|other| other.id != stack.id)
}

fn refuse<T>(text: String) -> Result<T> {
    Err(ControlError::Precondition(text))
}

/// Rejects an admin's new host if the deployers of a different stack could take its requests. Also
/// removes the host from the previous specs of other stacks, so no rollback restores it.
pub(super) fn admit(draft: &mut Draft, old: Option<&Service>, service: &Service) -> Result<()> {
    let state = draft.state().clone();
    let added = new_hosts(old, &service.spec);
    if added.is_empty() {
        return Ok(());
    }

    let is_owned = service_owner(&state, service.id).is_some();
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

/// Checks the hosts and ports that a stack gains against the services outside it. Returns warnings.
pub(super) fn grant(draft: &mut Draft, old: &Stack, new: &Stack) -> Result<Vec<String>> {
    let state = draft.state().clone();
    let mut warnings = Vec::new();
    let gained: Vec<_> = new.hosts.difference(&old.hosts).collect();

    for (served, service) in foreign_routes(&state, new) {
        let name = service.name();
        for host in &gained {
            if *host == served
                || (covers(host, served) && service_owner(&state, service.id).is_some())
            {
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

    // Other stacks must not regain these hosts by rolling a service back.
    for stack in other_stacks(&state, new) {
        forget_hosts(draft, stack, |host| gained.iter().any(|granted| covers(granted, host)))?;
    }

    for port in new.ports.difference(&old.ports) {
        warnings.extend(check_port(&state, new, *port)?);
    }
    Ok(warnings)
}

/// Refuses a port that a service outside the stack publishes. Warns if nodes use it by default.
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

/// A host or port that a stack has been granted.
struct Grant<'a> {
    /// `host` or `port`, as in the flags of `stack grant`.
    kind: &'static str,
    value: String,
    holder: &'a str,
}

/// Names the first host or port of a spec that is granted to one of `stacks`. `is_granted` decides
/// that for a host.
fn find_grant<'a>(
    mut stacks: impl Iterator<Item = &'a Arc<Stack>>,
    spec: &ServiceSpec,
    is_granted: impl Fn(&Stack, &str) -> bool,
) -> Option<Grant<'a>> {
    let hosts = hosts(spec);
    let ports = ports(spec);

    stacks.find_map(|stack| {
        let holder = stack.name();
        if let Some(host) = hosts.iter().find(|host| is_granted(stack, host)) {
            return Some(Grant { kind: "host", value: (*host).to_owned(), holder });
        }
        let port = ports.intersection(&stack.ports).next()?;
        Some(Grant { kind: "port", value: port.to_string(), holder })
    })
}

/// Describes a host or port that a service of the stack uses although a different stack has it.
pub(super) fn violation(state: &State, stack: &Stack, spec: &ServiceSpec) -> Option<String> {
    let Grant { kind, value, holder } = find_grant(other_stacks(state, stack), spec, has_host)?;
    Some(format!(
        "uses {kind} {value}, which is granted to stack {holder}\nhint: withdraw it from stack {} \
         with --{kind}-rm, which removes it from the service",
        stack.name()
    ))
}

/// Warns of a host or port that the deployers of a different stack may use too.
pub fn warnings(state: &State, spec: &ServiceSpec) -> Option<String> {
    let label = spec.annotations.labels.get(types::naming::STACK_LABEL);
    let name = &spec.annotations.name;
    let is_other = |stack: &&Arc<Stack>| match label {
        Some(label) => label != stack.name(),
        None => !control_base::stacks::is_within(stack.name(), name),
    };

    let stacks = state.stacks().iter().filter(is_other);
    let Grant { kind, value, holder } =
        find_grant(stacks, spec, |stack, host| stack.hosts.contains(host))?;
    Some(format!("{kind} {value} is granted to stack {holder}, whose deployers may use it too"))
}
