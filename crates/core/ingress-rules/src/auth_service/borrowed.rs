//! Binds the hosts that a service *borrows*: those in the middleware of other services.
//!
//! Normally the definer's binding decides. But earlier releases also served a route whose definers
//! mean no single service, if the route's own service found one. That service gets the binding
//! then, so the route stays up and cannot move. A new route of this kind waits.

use std::collections::BTreeMap;

use cluster_state::{Draft, State};
use types::Service;
use types::ingress::guards::Binding;
use types::route::Route;

use super::{Resolution, Resolver, Scope, bindings, defined_hosts, former, hosts_of, settings};
use crate::Result;
use crate::traefik_specs::has_traefik_labels;

/// Returns the binding that a service has for a host that it does not define.
pub(super) fn binding<'a>(state: &'a State, user: Scope<'_>, host: &str) -> Option<&'a Binding> {
    let stored = state.services().get(user.id?)?;
    let binding = stored.guards.bindings.get(host)?;
    let is_defined = hosts_of(stored).contains(host) || defined_hosts(user.spec).contains(host);
    (!is_defined).then_some(binding)
}

/// Updates the bindings of borrowed hosts. `before` is the state without the draft's last change.
pub(super) fn follow(draft: &mut Draft, before: &State) -> Result<()> {
    if !has_traefik_labels(before) {
        return Ok(());
    }

    let after = draft.state().clone();
    let change = Resolvers { before: Resolver::new(before), after: Resolver::new(&after) };
    for user in after.services().iter().filter(|user| routes_by_host(user).next().is_some()) {
        bindings::store(draft, user, change.bindings_of(user))?;
    }
    Ok(())
}

/// Returns the hosts that the Traefik routers of a service ask, each with its route.
fn routes_by_host(service: &Service) -> impl Iterator<Item = (String, &Route)> {
    let routers = service.spec.options.routes.values().filter(|route| route.router.is_some());
    routers.flat_map(|route| settings(route).into_iter().map(move |login| (login.host, route)))
}

struct Resolvers<'a> {
    before: Resolver<'a>,
    after: Resolver<'a>,
}

impl Resolvers<'_> {
    fn bindings_of(&self, user: &Service) -> BTreeMap<String, Binding> {
        let mut borrowed: BTreeMap<_, _> = routes_by_host(user).collect();
        let defined = hosts_of(user);
        borrowed.retain(|host, _| !defined.contains(host));

        let mut bindings = user.guards.bindings.clone();
        for (host, route) in borrowed {
            let resolution = self.after.resolution(Scope::of(user), route, &host);
            let is_bound = bindings.contains_key(&host);
            if is_bound && matches!(resolution, Resolution::FromDefiner(_)) {
                bindings.remove(&host);
            } else if !is_bound && let Some(service) = self.first_binding(user, &host, &resolution)
            {
                // Such a binding is reported in any case, as an assumption.
                let since = self.after.state.time();
                bindings.insert(host, Binding { service, since, is_guess: false });
            }
        }
        bindings
    }

    /// Returns `None` if the user needs no binding, and an empty name if it has to wait.
    fn first_binding(&self, user: &Service, host: &str, resolution: &Resolution) -> Option<String> {
        let earlier = self.before.state.services().get(user.id).and_then(|old| {
            let (_, route) = routes_by_host(old).find(|(known, _)| known == host)?;
            Some(self.before.resolution(Scope::of(old), route, host))
        });

        match (earlier, resolution) {
            (Some(Resolution::FromUser(name)), _)
            | (Some(Resolution::FromDefiner(name)), Resolution::FromUser(_)) => Some(name),
            (_, Resolution::FromUser(_)) => {
                let former = former::of(self.after.state, Scope::of(user), host);
                Some(former.unwrap_or_default().to_owned())
            }
            _ => None,
        }
    }
}
