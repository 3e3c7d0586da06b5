//! The rules that previews and drills have on top of those for deployers.

use std::sync::Arc;

use cluster_state::{Change, Diff, Record, State};
use control_base::stacks::{label_of, owner};
use ingress_rules::auth_service::bindings;
use privileges::verdict::Verdict;
use types::access::{Owned, Stack};
use types::copies::{PARENT_LABEL, Preview, is_copy};
use types::route::Route;
use types::route::middleware::{USERS_SECRET, kind};
use types::{NetworkSpec, ServiceSpec, shared_network};

use super::{Principal, Result, forbid};

/// Returns the deployer in whose name a change is authorized, if it creates or updates an object of
/// a preview. Such a change has a deployer's limits, whoever makes it.
///
/// # Errors
/// If the copy takes no such change.
pub(super) fn author_of(state: &State, change: &Change) -> Result<Option<Principal>> {
    let stack = match change {
        // The leader binds login services by itself, and a preview must not hold that up.
        Change::Service(Diff { old: Some(old), new: Some(new) })
            if bindings::is_only_change(old, new) =>
        {
            None
        }
        Change::Service(diff) => stack_of(state, diff, |owned, id| owned.services.contains(&id)),
        Change::Network(diff) => stack_of(state, diff, |owned, id| owned.networks.contains(&id)),
        Change::Secret(diff) => stack_of(state, diff, |owned, id| owned.secrets.contains(&id)),
        Change::Config(diff) => stack_of(state, diff, |owned, id| owned.configs.contains(&id)),
        _ => None,
    };
    let Some(stack) = stack.filter(|stack| stack.copy.is_some()) else {
        return Ok(None);
    };

    let name = stack.name();
    match stack.preview() {
        None => forbid(format!("stack {name} is reserved for drills; choose another name")),
        Some(preview) if preview.removing_since.is_some() => {
            forbid(format!("preview {name} is being removed; try again when it is gone"))
        }
        Some(_) => Ok(Some(Principal::Confined([name.to_owned()].into()))),
    }
}

/// Returns the stack of an object that is created or updated.
fn stack_of<'a, T: Record>(
    state: &'a State,
    diff: &Diff<T>,
    is_in: impl Fn(&Owned, T::Id) -> bool,
) -> Option<&'a Arc<Stack>> {
    let new = diff.new.as_deref()?;
    match diff.old {
        Some(_) => owner(state, |owned| is_in(owned, new.id())),
        None => state.stack(label_of(new)?),
    }
}

/// Refuses a network that would lead out of a sealed preview.
pub(super) fn network(stack: &Stack, spec: &NetworkSpec) -> Verdict {
    if stack.preview().is_some_and(|preview| preview.is_sealed) && !spec.internal {
        return Err(format!(
            "network {:?} must be internal, because preview {} has production's data",
            spec.annotations.name,
            stack.name()
        ));
    }
    Ok(())
}

/// Refuses to give a service of a real stack the label that puts its tasks below all others.
pub(super) fn check_new_label(
    stack: &Stack,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<()> {
    if stack.copy.is_none() && is_copy(new) && !old.is_some_and(is_copy) {
        return forbid(format!(
            "service {:?} cannot have the label {PARENT_LABEL}, which is for previews and drills",
            new.annotations.name
        ));
    }
    Ok(())
}

/// Refuses a service that a preview must not have.
pub(super) fn service(state: &State, stack: &Stack, spec: &ServiceSpec) -> Verdict {
    let Some(preview) = stack.preview() else {
        return Ok(());
    };
    let name = stack.name();

    // Otherwise a real project with this name would expire with the preview.
    if !is_copy(spec) {
        return Err(format!(
            "stack {name} is a preview of {}, so its containers need the label {PARENT_LABEL}\n\
             hint: deploy it with --preview, or choose another name",
            preview.parent
        ));
    }
    if let Some(volume) = preview.restoring.iter().find(|name| state.claim(name, 1).is_none()) {
        return Err(format!("volume {volume:?} of preview {name} is not restored yet"));
    }
    if preview.is_sealed && !has_only_internal_networks(state, spec) {
        return Err(format!(
            "service {:?} must be on internal networks only, because preview {name} has \
             production's data",
            spec.annotations.name
        ));
    }

    match spec.options.routes.values().find(|route| !has_login(preview, route)) {
        Some(route) => Err(format!(
            "route {} must take its users from secret {:?} alone, as the x-preview of {} says",
            route.address(),
            preview.login,
            preview.parent
        )),
        None => Ok(()),
    }
}

/// A service without networks is on the engine's default bridge, unless it joins another service.
fn has_only_internal_networks(state: &State, spec: &ServiceSpec) -> bool {
    let mut attachments = spec.networks.iter().chain(&spec.task.networks);
    let is_closed = |target: &str| match state.attached_network(target) {
        Some(network) => network.spec.internal,
        None => target == "none",
    };

    let has_bridge = spec.attachments().is_empty() && shared_network::joined(spec).is_none();
    !has_bridge && attachments.all(|attachment| is_closed(&attachment.target))
}

fn has_login(preview: &Preview, route: &Route) -> bool {
    // The key `basic-auth` itself has a value only if it lists further users.
    let keys: Vec<_> = route
        .middlewares
        .iter()
        .filter(|(key, value)| kind(key) == kind(USERS_SECRET) && !value.is_empty())
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .collect();
    preview.login.is_empty() || keys == [(USERS_SECRET, preview.login.as_str())]
}
