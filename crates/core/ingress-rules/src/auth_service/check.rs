//! Refuses a deploy that makes it unclear which service a login URL means.
//!
//! A file must mean the same login service with and without its bindings, because another cluster
//! has none. This can be decided only once all services of the file are known. Docker's clients
//! send them one by one, so [`check_new_service`] refuses what is certain by then.

use cluster_state::{Record, State};
use control_base::error::ControlError;
use types::{Service, TaskState};

use super::lookup::Lookup;
use super::{Resolver, Scope, USE_FULL_NAME, defined_hosts};

/// The cluster before and after all changes of a deploy.
pub struct Deploy<'a> {
    before: Resolver<'a>,
    after: Resolver<'a>,
}

impl<'a> Deploy<'a> {
    /// Compares the cluster state before a deploy with that after it.
    pub fn new(before: &'a State, after: &'a State) -> Self {
        Self { before: Resolver::new(before), after: Resolver::new(after) }
    }

    /// Returns the doubts that the deploy raises about a service. Existing ones do not count.
    pub fn refusals(&self, service: &Service) -> Vec<String> {
        if self.before.state.enabled_ingress().is_none() {
            return Vec::new();
        }

        let hosts = defined_hosts(&service.spec);
        let mut refusals: Vec<_> =
            hosts.iter().filter_map(|host| self.check_host(service, host)).collect();

        let old = self.before.state.services().get(service.id);
        if old.is_none_or(|old| first_guess(&self.before, old).is_none()) {
            refusals.extend(first_guess(&self.after, service));
        }
        refusals
    }

    /// Refuses a service of the definer's stack that is named like a different login service.
    fn check_host(&self, definer: &Service, host: &str) -> Option<String> {
        let lookup = Lookup::new(self.after.state, Scope::of(definer));
        let sibling = lookup.find_in_stack(host)?.name();
        if lookup.stated(host).is_some() {
            return None;
        }

        let is_other = |asked: String| !asked.eq_ignore_ascii_case(sibling);
        let old = self.before.state.services().get(definer.id);
        let is_unclear = match old.filter(|old| defined_hosts(&old.spec).contains(host)) {
            Some(old) => {
                let asked = self.before.lookup(Scope::of(old)).resolve(host);
                !self.before.exists(sibling) && asked.is_some_and(is_other)
            }
            None => lookup.is_ambiguous(host) || lookup.resolve(host).is_some_and(is_other),
        };

        is_unclear.then(|| {
            format!(
                "for forward authentication, {host:?} can mean service {sibling} or a different \
                 one; {USE_FULL_NAME}"
            )
        })
    }
}

/// Refuses a new service that is named like the login service of a running service of its stack.
pub fn check_new_service(before: &State, after: &State, new: &Service) -> Result<(), ControlError> {
    if before.enabled_ingress().is_none() {
        return Ok(());
    }

    let deploy = Deploy::new(before, after);
    let stack = Scope::of(new).stack();
    if stack.is_none() {
        return Ok(());
    }
    for definer in before.services().iter().filter(|other| Scope::of(other).stack() == stack) {
        let mut tasks = before.tasks().of_service(definer.id);
        if tasks.any(|task| task.status.state == TaskState::Running)
            && let Some(cause) = defined_hosts(&definer.spec)
                .iter()
                .find_map(|host| deploy.check_host(definer, host))
        {
            return Err(ControlError::Precondition(format!("service {}: {cause}", definer.name())));
        }
    }
    Ok(())
}

fn first_guess(resolver: &Resolver<'_>, service: &Service) -> Option<String> {
    let mut routes = service.spec.options.routes.values();
    routes.find_map(|route| resolver.forbidden_guess(Scope::of(service), route))
}
