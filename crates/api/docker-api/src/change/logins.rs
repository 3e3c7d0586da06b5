//! Tells Docker's clients what a short name in a login URL has come to mean.

use std::collections::BTreeSet;

use cluster_state::State;
use ingress_rules::auth_service::{Resolver, Scope};
use types::{ServiceId, ServiceSpec};

/// Names the login services outside the stack, and the routes that wait for the user to confirm
/// one. `state` is from before the request.
///
/// A missing login service gets no warning, because the client may send it next.
pub(super) fn warnings(state: &State, id: ServiceId, spec: &ServiceSpec) -> BTreeSet<String> {
    let resolver = Resolver::new(state);
    let scope = Scope { id: state.services().contains(id).then_some(id), spec };

    let routes = spec.options.routes.values();
    let unconfirmed = routes.filter(|route| resolver.needs_confirmation(scope, route));
    let closed = unconfirmed.filter_map(|route| resolver.problem(scope, route));
    closed.chain(resolver.warnings(scope)).collect()
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Draft};
    use control_base::crud;
    use types::naming::STACK_LABEL;
    use types::{Annotations, Cluster, ClusterId, ClusterSpec, Service, Timestamp};

    use super::*;

    fn named(name: &str) -> ServiceSpec {
        ServiceSpec { annotations: Annotations::named(name), ..ServiceSpec::default() }
    }

    /// Returns the warnings for a new site that asks `auth`, beside one other service.
    fn warnings_beside(other: &str) -> String {
        let cluster = Cluster {
            feature_level: types::level::NEWEST,
            ..Cluster::new(ClusterId::MIN, ClusterSpec::default())
        };
        let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
        crud::run(&mut draft, Action::Create(cluster.into())).unwrap();
        let other = Service::new(ServiceId::MIN, named(other));
        crud::run(&mut draft, Action::Create(other.into())).unwrap();

        let mut site = named("wiki_web");
        site.annotations.labels.insert(STACK_LABEL.to_owned(), "wiki".to_owned());
        let route = "a.test:80,forward-auth=http://auth/".parse().unwrap();
        site.options.routes.insert("site".to_owned(), route);
        warnings(draft.state(), ServiceId::MAX, &site).into_iter().collect()
    }

    #[test]
    fn only_a_route_that_waits_for_a_confirmation_is_reported_as_closed() {
        assert!(warnings_beside("auth").contains("nobody has confirmed"));
        assert_eq!(warnings_beside("wiki_auth"), "");
        assert_eq!(warnings_beside("unrelated"), "");
    }
}
