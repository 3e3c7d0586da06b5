//! What admins grant to stacks: hosts, ports, login services and a quota.

use std::collections::BTreeSet;

use cluster_state::{Action, Draft, Kind, Record, State, Table};
use control_base::crud;
use control_base::error::ControlError;
use privileges::adoption::repositories;
use privileges::files;
use privileges::files::File;
use privileges::images;
use privileges::spec::covers;
use types::access::{Owned, Quota, Stack};
use types::route::{ANY_HOST, Route};
use wire::swarm::v1 as pb;

use super::adoption;
use super::endpoints::{self, other_stacks};
use super::{Result, invalid, quota, route_changes, withdrawal};

/// Maximum number of hosts, and of ports, that one stack can be granted.
const GRANTS_MAX: usize = 1_000;

/// Changes the grants of a stack, and returns them. An empty request only reads them.
pub fn grant(draft: &mut Draft, request: &pb::GrantRequest) -> Result<pb::StackGrants> {
    if request.disown {
        return disown(draft, request);
    }

    let mut warnings = change_grants(draft, request)?;
    if request.adopt {
        warnings.extend(adoption::obstacles(draft.state(), &request.stack));
    }

    let state = draft.state();
    let missing = || ControlError::not_found(Kind::Stack, &request.stack);
    let stack = state.stack(&request.stack).ok_or_else(missing)?;
    Ok(describe(state, stack, warnings))
}

fn disown(draft: &mut Draft, request: &pb::GrantRequest) -> Result<pb::StackGrants> {
    let name = &request.stack;
    if *request != (pb::GrantRequest { stack: name.clone(), disown: true, ..Default::default() }) {
        return invalid("a stack cannot be disowned and changed in one request".into());
    }

    let missing = || ControlError::not_found(Kind::Stack, name);
    let stack = draft.state().stack(name).ok_or_else(missing)?.clone();
    check_not_copy(&stack)?;
    let warnings = adoption::disown(draft, &stack)?;
    Ok(pb::StackGrants { stack: name.clone(), warnings, ..Default::default() })
}

/// A copy that adopted an object would delete it in the end.
fn check_not_copy(stack: &Stack) -> Result<()> {
    if stack.copy.is_some() {
        let name = stack.name();
        return invalid(format!(
            "stack {name} is a preview or a drill, and has no grants of its own"
        ));
    }
    Ok(())
}

/// Makes the changes of a request, and returns warnings.
pub(super) fn change_grants(draft: &mut Draft, request: &pb::GrantRequest) -> Result<Vec<String>> {
    let state = draft.state().clone();
    let Some(old) = state.stack(&request.stack) else {
        return invalid(format!(
            "stack {:?} has never had a deployer; add one first",
            request.stack
        ));
    };

    check_not_copy(old)?;
    let stack = with_changes(&state, old, request)?;
    let mut warnings = endpoints::grant(draft, old, &stack)?;
    if !request.remove_hosts.is_empty() || !request.remove_ports.is_empty() {
        // Its rollback would restore what has just been withdrawn.
        control_base::release_record::interrupt(
            draft,
            &request.stack,
            "a host or port was withdrawn",
        )?;
    }
    warnings.extend(withdrawal::withdraw(draft, old, &stack, request)?);

    let changes_logins = stack.logins != old.logins;
    if stack != **old {
        crud::run(draft, Action::Update(stack.into()))?;
    }

    // Owners and grants decide which of Traefik's labels become routes.
    if request.adopt {
        adoption::adopt_on_request(draft, &request.stack)?;
    }
    if changes_logins || !request.add_hosts.is_empty() {
        admission::traefik::follow_all(draft)?;
    }
    if changes_logins {
        let broken = route_changes::only_in(&state, draft.state());
        warnings.extend(broken.iter().map(|route| format!("{route} is no longer served")));
    }

    let state = draft.state();
    let stack = state.stack(&request.stack).unwrap_or(old);
    if stack.quota != old.quota
        && let Some(text) = quota::violation(state, stack)
    {
        warnings.push(format!("stack {} {text}", stack.name()));
    }
    Ok(warnings)
}

/// Returns a stack with the hosts, ports and quota of a request.
fn with_changes(state: &State, old: &Stack, request: &pb::GrantRequest) -> Result<Stack> {
    let mut stack = Stack::clone(old);
    for host in &request.remove_hosts {
        stack.hosts.remove(&host.to_lowercase());
    }
    stack.ports.retain(|port| !request.remove_ports.contains(port));

    for host in &request.add_hosts {
        stack.hosts.insert(grantable_host(state, old, host)?);
    }
    for port in &request.add_ports {
        check_grantable_port(state, old, *port)?;
        stack.ports.insert(*port);
    }
    if stack.hosts.len().max(stack.ports.len()) > GRANTS_MAX {
        return invalid(format!("a stack can have {GRANTS_MAX} hosts and as many ports"));
    }
    crate::login_grants::change(state, &mut stack, request)?;

    stack.quota = Quota {
        tasks: request.quota_tasks.unwrap_or(old.quota.tasks),
        nano_cpus: request.quota_nano_cpus.unwrap_or(old.quota.nano_cpus),
        memory_bytes: request.quota_memory_bytes.unwrap_or(old.quota.memory_bytes),
        replicated_bytes: request.quota_replicated_bytes.unwrap_or(old.quota.replicated_bytes),
    };
    Ok(stack)
}

/// Returns a host as it is stored, if it is valid and no other stack has it.
fn grantable_host(state: &State, stack: &Stack, given: &str) -> Result<String> {
    let host = given.to_lowercase();
    // Validate the host with the parser of routes. The port is only a placeholder.
    let route = format!("host={host},port=1").parse::<Route>();
    if !route.is_ok_and(|route| route.host == host && host != ANY_HOST) {
        return invalid(format!("{given:?} is not a host name"));
    }

    let overlaps = |known: &String| covers(known, &host) || covers(&host, known);
    if let Some(other) = other_stacks(state, stack).find(|other| other.hosts.iter().any(overlaps)) {
        return invalid(format!("host {host} overlaps a host of stack {}", other.name()));
    }
    Ok(host)
}

fn check_grantable_port(state: &State, stack: &Stack, port: u32) -> Result<()> {
    if !(1..=65_535).contains(&port) {
        return invalid(format!("{port} is not a port"));
    }
    if let Some(other) = other_stacks(state, stack).find(|other| other.ports.contains(&port)) {
        return invalid(format!("port {port} is granted to stack {}", other.name()));
    }
    Ok(())
}

fn file_names<T: File>(state: &State, stack: &Stack, table: &Table<T>) -> Vec<String> {
    let owned = table.iter().filter(|file| files::belongs_to(state, stack, &***file));
    owned.map(|file| format!("{} {}", T::KIND, file.name())).collect()
}

fn resources(amounts: Quota) -> pb::StackResources {
    pb::StackResources {
        tasks: amounts.tasks,
        nano_cpus: amounts.nano_cpus,
        memory_bytes: amounts.memory_bytes,
        replicated_bytes: amounts.replicated_bytes,
    }
}

/// Returns a stack's grants and objects as clients see them.
pub(super) fn describe(state: &State, stack: &Stack, warnings: Vec<String>) -> pb::StackGrants {
    fn names<T: Record>(table: &Table<T>, ids: &BTreeSet<T::Id>) -> Vec<String> {
        let rows = ids.iter().filter_map(|id| table.get(*id));
        rows.map(|row| format!("{} {}", T::KIND, row.name())).collect()
    }

    let Owned { services, networks, secrets: _, configs: _, volumes, images } = &stack.owned;
    let shared = repositories(state, stack).filter(|name| images::belongs_to(state, stack, name));
    let images: BTreeSet<_> = shared.chain(images.iter().map(String::as_str)).collect();
    let mut objects = [
        names(state.services(), services),
        names(state.networks(), networks),
        file_names(state, stack, state.secrets()),
        file_names(state, stack, state.configs()),
        volumes.iter().map(|name| format!("volume {name}")).collect(),
        images.iter().map(|name| format!("image {name}")).collect(),
    ]
    .concat();
    objects.sort();

    pb::StackGrants {
        stack: stack.name().to_owned(),
        hosts: stack.hosts.iter().cloned().collect(),
        ports: stack.ports.iter().copied().collect(),
        logins: stack.logins.iter().cloned().collect(),
        objects,
        quota: stack.quota.is_set().then(|| resources(stack.quota)),
        used: (stack.quota.is_set()).then(|| resources(quota::used(state, stack))),
        warnings,
    }
}
