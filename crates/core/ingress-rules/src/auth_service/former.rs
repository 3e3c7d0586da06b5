//! Keeps the bindings of removed services and URLs, for when they are deployed again.

use cluster_state::{Action, Diff, Draft, State};
use control_base::crud;
use types::Service;
use types::ingress::Ingress;
use types::ingress::guards::{FormerBinding, Logins};

use super::Scope;
use super::meaning::is_full_name;
use crate::Result;

/// Each change of the ingress rewrites all of them.
const FORMER_BINDINGS_MAX: usize = 1_000;

fn all(state: &State) -> impl Iterator<Item = &FormerBinding> {
    state.ingress().into_iter().flat_map(|ingress| &ingress.former_bindings)
}

/// Returns the service that a host meant when a service with this name last had it.
pub(super) fn of<'a>(state: &'a State, holder: Scope<'_>, host: &str) -> Option<&'a str> {
    Some(&find(state, holder, host)?.service)
}

/// Returns the binding that a service with this name last had for a host.
pub(super) fn find<'a>(
    state: &'a State,
    holder: Scope<'_>,
    host: &str,
) -> Option<&'a FormerBinding> {
    all(state).find(|former| former.holder == holder.name() && former.host == host)
}

/// Stores the bindings that a service has lost.
pub(super) fn keep(draft: &mut Draft, loser: &Service, mut lost: Logins) -> Result<()> {
    let state = draft.state();
    let holder = Scope::of(loser);
    let is_guess = |host: &str| loser.guards.bindings.get(host).is_some_and(|old| old.is_guess);
    lost.retain(|host, service| {
        let is_kept = find(state, holder, host)
            .is_some_and(|former| former.service == *service && former.is_guess == is_guess(host));
        !is_full_name(host, service) && !is_kept
    });
    let Some(old) = state.ingress() else { return Ok(()) };
    if lost.is_empty() {
        return Ok(());
    }

    let mut ingress = Ingress::clone(old);
    let kept = &mut ingress.former_bindings;
    kept.retain(|former| former.holder != holder.name() || !lost.contains_key(&former.host));
    kept.extend(lost.into_iter().map(|(host, service)| FormerBinding {
        holder: holder.name().to_owned(),
        stack: holder.stack().cloned().unwrap_or_default(),
        is_guess: is_guess(&host),
        host,
        service,
    }));

    // A binding within a stack goes first, because the stack's file says the same.
    while kept.len() > FORMER_BINDINGS_MAX {
        let is_within_stack =
            |former: &FormerBinding| former.service.starts_with(&format!("{}_", former.stack));
        let oldest = kept.iter().position(is_within_stack).unwrap_or(0);
        kept.remove(oldest);
    }
    crud::run(draft, Action::Update(ingress.into()))
}

/// Returns whether a change of the ingress concerns its former bindings, and nothing else.
pub fn is_only_change(diff: &Diff<Ingress>) -> bool {
    let (Some(old), Some(new)) = (diff.old.as_deref(), diff.new.as_deref()) else {
        return false;
    };
    let former_bindings = new.former_bindings.clone();
    former_bindings != old.former_bindings
        && *new == Ingress { meta: new.meta, former_bindings, ..old.clone() }
}
