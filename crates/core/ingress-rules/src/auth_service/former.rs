//! Keeps the bindings of removed services and URLs, so that deploying them again guesses nothing.

use cluster_state::{Action, Diff, Draft, State};
use control_base::crud;
use types::ingress::Ingress;
use types::ingress::guards::{FormerBinding, Logins};
use types::level;

use super::Scope;
use super::meaning::is_full_name;
use crate::Result;

/// Each change of the ingress rewrites all of them.
const FORMER_BINDINGS_MAX: usize = 1_000;

pub(super) fn all(state: &State) -> impl Iterator<Item = &FormerBinding> {
    state.ingress().into_iter().flat_map(|ingress| &ingress.former_bindings)
}

/// Returns the service that a host meant when a service with this name last had it.
pub(super) fn of<'a>(state: &'a State, holder: Scope<'_>, host: &str) -> Option<&'a str> {
    let found = all(state).find(|former| former.holder == holder.name() && former.host == host)?;
    Some(&found.service)
}

/// Stores the bindings that a service has lost.
pub(super) fn keep(draft: &mut Draft, holder: Scope<'_>, mut lost: Logins) -> Result<()> {
    let state = draft.state();
    lost.retain(|host, service| {
        !is_full_name(host, service) && of(state, holder, host) != Some(service.as_str())
    });
    let Some(old) = state.ingress() else { return Ok(()) };
    if lost.is_empty() || state.feature_level() < level::FORMER_BINDINGS {
        return Ok(());
    }

    let mut ingress = Ingress::clone(old);
    let kept = &mut ingress.former_bindings;
    kept.retain(|former| former.holder != holder.name() || !lost.contains_key(&former.host));
    kept.extend(lost.into_iter().map(|(host, service)| FormerBinding {
        holder: holder.name().to_owned(),
        stack: holder.stack().cloned().unwrap_or_default(),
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
