//! The services that Traefik's labels can refer to, and which of them each service may use.

use std::borrow::Cow;
use std::collections::BTreeMap;

use cluster_state::State;
use control_base::stacks::owning_stack;
use ingress_traefik::{Context, LoginSource, Service};
use types::access::Stack;
use types::{ServiceId, ServiceSpec};

use super::traefik_specs::describe;

/// The services that have labels of Traefik or are Traefik.
pub struct Catalog {
    /// What the labels of each service define.
    pub services: BTreeMap<ServiceId, Service>,
}

impl Catalog {
    /// Reads the labels of all services.
    pub fn of(state: &State) -> Self {
        let services = state.services().iter().filter_map(|service| {
            let described = describe(&service.spec)?;
            let owner = owning_stack(state, Some(service.id), &service.spec).map(|stack| stack.id);
            Some((service.id, Service { owner, ..described }))
        });
        Self { services: services.collect() }
    }

    /// Calls `read` with what the labels of a service of `stack` may refer to.
    ///
    /// It may name the middlewares of the same owner, and of the stack's granted login services: a
    /// deployer must neither read an admin's password hashes, nor define what protects another's
    /// site. The Traefik services of admins apply to everyone.
    pub fn with_context<T>(
        &self,
        id: Option<ServiceId>,
        stack: Option<&Stack>,
        read: impl FnOnce(Context<'_>) -> T,
    ) -> T {
        let owner = stack.map(|stack| stack.id);
        let proxies: Vec<_> = self
            .services
            .iter()
            .filter(|(other_id, other)| {
                Some(**other_id) != id && [owner, None].contains(&other.owner)
            })
            .map(|(_, other)| other)
            .collect();

        let mut visible = Vec::new();
        for &other in &proxies {
            if other.owner == owner {
                visible.push(Cow::Borrowed(other));
            } else if stack.is_some_and(|stack| stack.logins.contains(&other.name)) {
                visible.push(Cow::Owned(Service {
                    labels: other.labels.shareable(),
                    ..other.clone()
                }));
            }
        }

        let neighbors: Vec<_> = visible.iter().map(AsRef::as_ref).collect();
        read(Context { neighbors: &neighbors, proxies: &proxies })
    }

    /// Returns the forward authentications of a router, with the services that define them.
    pub(super) fn login_sources(
        &self,
        state: &State,
        id: Option<ServiceId>,
        spec: &ServiceSpec,
        router: &str,
    ) -> Vec<LoginSource> {
        let Some(mut service) = describe(spec) else {
            return Vec::new();
        };

        let stack = owning_stack(state, id, spec).map(|stack| &**stack);
        service.owner = stack.map(|stack| stack.id);
        self.with_context(id, stack, |context| {
            ingress_traefik::login_sources(&service, context, router)
        })
    }
}
