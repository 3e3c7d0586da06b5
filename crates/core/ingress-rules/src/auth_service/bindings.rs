//! Stores which service the host of a login URL means, so that no other one can take its place.
//!
//! ```text
//! new URL ──> waiting ──> bound ──> former ──> bound again, to the same service
//! ```
//!
//! [`follow`] runs after every change of a service, and binds what is certain or stated.

use std::collections::BTreeMap;

use cluster_state::{Action, Draft, Record, State};
use control_base::crud;
use types::ingress::guards::{Binding, Logins};
use types::{Service, ServiceId};

use super::lookup::Lookup;
use super::{Scope, borrowed, former, hosts_of, is_service_name, served_hosts};
use crate::Result;

/// Updates the bindings after a service was created, updated or removed. `before` is the state
/// without that change.
pub fn follow(draft: &mut Draft, before: &State, changed: ServiceId) -> Result<()> {
    let after = draft.state().clone();
    let change = ServiceChange { before, after: &after, changed };
    match (before.services().get(changed), after.services().get(changed)) {
        (_, Some(definer)) => change.rebind(draft, definer)?,
        (Some(removed), None) => former::keep(draft, removed, bound(before, removed))?,
        (None, None) => {}
    }

    // A cluster that has never had an ingress is spared the pass over all services.
    if before.ingress().is_none() {
        return Ok(());
    }
    for definer in after.services().iter().filter(|other| change.affects(other)) {
        change.rebind(draft, definer)?;
    }
    borrowed::follow(draft, before)
}

/// Asks for a confirmation of every login service that a short name has found outside its stack.
/// The routes keep working.
///
/// Stored by 0.6.0 or earlier, a binding does not say whether it was guessed. The rise to feature
/// level 8 therefore calls this once.
pub fn mark_guesses(draft: &mut Draft) -> Result<()> {
    let state = draft.state().clone();
    for definer in state.services().iter() {
        let own_hosts = hosts_of(definer);
        if own_hosts.is_empty() {
            continue;
        }

        let lookup = Lookup::new(&state, Scope::of(definer));
        let mut bindings = definer.guards.bindings.clone();
        for (host, service) in bound(&state, definer) {
            if own_hosts.contains(&host) && lookup.is_guess(&host, &service) {
                let since = bindings.get(&host).map_or(state.time(), |stored| stored.since);
                bindings.insert(host, Binding { service, since, is_guess: true });
            }
        }
        store(draft, definer, bindings)?;
    }
    Ok(())
}

/// Gives a service these bindings, unless it has them.
pub(super) fn store(
    draft: &mut Draft,
    service: &Service,
    bindings: BTreeMap<String, Binding>,
) -> Result<()> {
    if bindings == service.guards.bindings {
        return Ok(());
    }

    let mut service = service.clone();
    service.guards.bindings = bindings;
    crud::run(draft, Action::Update(service.into()))
}

/// Returns whether an update changes the bindings of a service, and nothing else.
pub fn is_only_change(old: &Service, new: &Service) -> bool {
    old.guards.bindings != new.guards.bindings
        && *new == Service { meta: new.meta, guards: new.guards.clone(), ..old.clone() }
}

/// Returns the login services of a service's hosts, including those that are not stored yet.
fn bound(state: &State, service: &Service) -> Logins {
    let lookup = Lookup::new(state, Scope::of(service));
    let resolved = served_hosts(state, &service.spec).into_iter().filter_map(|host| {
        let name = lookup.resolve(&host)?;
        Some((host, name))
    });

    let bindings = service.guards.bindings.iter();
    let stored = bindings.filter_map(|(host, b)| Some((host.clone(), b.bound()?.to_owned())));
    resolved.chain(stored).collect()
}

struct ServiceChange<'a> {
    before: &'a State,
    after: &'a State,
    changed: ServiceId,
}

impl<'a> ServiceChange<'a> {
    /// Returns whether the change matters to an unbound host of another service. The rest are left
    /// alone, because a write makes a client's next update out of sequence.
    fn affects(&self, other: &'a Service) -> bool {
        if other.id == self.changed {
            return false;
        }

        let before = Lookup::new(self.before, Scope::of(other));
        let after = self.lookup(other);
        let is_unbound =
            |host: &&String| other.guards.bindings.get(*host).and_then(Binding::bound).is_none();
        served_hosts(self.after, &other.spec).iter().filter(is_unbound).any(|host| {
            before.find(host).map(Record::name) != after.find(host).map(Record::name)
                || before.certain(host) != after.certain(host)
        })
    }

    fn lookup(&self, definer: &'a Service) -> Lookup<'a> {
        let is_new = !self.before.services().contains(self.changed);
        let newcomer = is_new.then_some(self.changed);
        Lookup { state: self.after, definer: Scope::of(definer), newcomer }
    }

    fn rebind(&self, draft: &mut Draft, definer: &'a Service) -> Result<()> {
        let old = self.before.services().get(definer.id);
        let mut earlier = old.map(|old| bound(self.before, old)).unwrap_or_default();

        // The hosts of the previous spec stay, because the orchestrator may roll back by itself.
        let mut bindings = definer.guards.bindings.clone();
        let dropped = &old.map(|old| hosts_of(old)).unwrap_or_default() - &hosts_of(definer);
        bindings.retain(|host, _| !dropped.contains(host));

        let specs = definer.previous_spec.iter().chain([&definer.spec]);
        for host in specs.flat_map(|spec| served_hosts(self.after, spec)) {
            if let Some(service) = self.service_for(definer, &host, &earlier)
                && bindings.get(&host).is_none_or(|binding| binding.service != service)
            {
                let is_guess = self.lookup(definer).is_former_guess(&host, &service);
                bindings.insert(host, Binding { service, since: self.after.time(), is_guess });
            }
        }

        // A confirmation outlasts its label.
        for (host, binding) in &mut bindings {
            binding.is_guess &= self.lookup(definer).stated(host).is_none();
        }

        earlier.retain(|host, _| dropped.contains(host));
        former::keep(draft, definer, earlier)?;
        store(draft, definer, bindings)
    }

    /// Returns an empty name if the host has to wait, and `None` for a server outside the cluster.
    fn service_for(&self, definer: &'a Service, host: &str, earlier: &Logins) -> Option<String> {
        let lookup = self.lookup(definer);
        if let Some(name) = lookup.chosen(host).or(earlier.get(host).map(String::as_str)) {
            return Some(name.to_owned());
        }

        let may_be_service = is_service_name(host) || !lookup.candidates(host).is_empty();
        lookup.certain(host).or_else(|| may_be_service.then(String::new))
    }
}
