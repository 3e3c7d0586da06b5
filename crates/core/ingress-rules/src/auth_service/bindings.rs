//! Stores which service the host of a login URL means, so that no other one can take its place.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Draft, Record, State};
use control_base::crud;
use types::ingress::guards::Binding;
use types::release::Release;
use types::{Service, ServiceId, TaskState, Timestamp, level};

use super::lookup::Lookup;
use super::{Scope, USE_FULL_NAME, defined_hosts};
use crate::Result;

/// How long a client that creates the services of a stack one by one may take for all of them.
const CREATION_TIME_MAX: Duration = Duration::from_secs(60);

/// Updates the bindings after a service was created, updated or removed. `before` is the state
/// without that change.
pub fn follow(draft: &mut Draft, before: &State, changed: ServiceId) -> Result<()> {
    if before.ingress().is_none() || before.feature_level() < level::LOGINS {
        return Ok(());
    }

    let after = draft.state().clone();
    let change = ServiceChange { before, after: &after, changed };
    for definer in after.services().iter().filter(|definer| change.affects(definer)) {
        let bindings = change.bindings_of(definer);
        if bindings != definer.guards.bindings {
            let mut definer = Service::clone(definer);
            definer.guards.bindings = bindings;
            crud::run(draft, Action::Update(definer.into()))?;
        }
    }
    Ok(())
}

/// Returns whether an update changes the bindings of a service, and nothing else.
pub fn is_only_change(old: &Service, new: &Service) -> bool {
    old.guards.bindings != new.guards.bindings
        && *new == Service { meta: new.meta, guards: new.guards.clone(), ..old.clone() }
}

/// Warns of each host that would mean a different service without its binding.
pub fn warnings(state: &State, definer: Scope<'_>) -> Vec<String> {
    let warning = |host: String| {
        let bound = &definer.binding(state, &host)?.service;
        let found = Lookup::new(state, definer).find(&host)?.name();
        (found != bound).then(|| {
            format!(
                "for forward authentication, {host:?} still means service {bound}, not {found}; \
                 {USE_FULL_NAME}"
            )
        })
    };
    defined_hosts(definer.spec).into_iter().filter_map(warning).collect()
}

struct ServiceChange<'a> {
    before: &'a State,
    after: &'a State,
    changed: ServiceId,
}

impl<'a> ServiceChange<'a> {
    /// Other definers are left alone, because a write makes a client's next update out of sequence.
    fn affects(&self, definer: &'a Service) -> bool {
        definer.id == self.changed
            || defined_hosts(&definer.spec).iter().any(|host| {
                self.found_before(definer, host)
                    != self.lookup(definer).find(host).map(Record::name)
            })
    }

    fn lookup(&self, definer: &'a Service) -> Lookup<'a> {
        let is_new = !self.before.services().contains(self.changed);
        let newcomer = is_new.then_some(self.changed);
        Lookup { state: self.after, definer: Scope::of(definer), newcomer }
    }

    fn found_before(&self, definer: &Service, host: &str) -> Option<&'a str> {
        let old = self.before.services().get(definer.id)?;
        if !defined_hosts(&old.spec).contains(host) {
            return None;
        }
        Lookup::new(self.before, Scope::of(old)).find(host).map(Record::name)
    }

    /// Includes the hosts of the previous spec, to which the orchestrator may roll back by itself.
    fn bindings_of(&self, definer: &'a Service) -> BTreeMap<String, Binding> {
        let specs = definer.previous_spec.iter().chain([&definer.spec]);
        specs
            .flat_map(|spec| defined_hosts(spec))
            .filter_map(|host| self.binding(definer, &host).map(|binding| (host, binding)))
            .collect()
    }

    fn binding(&self, definer: &'a Service, host: &str) -> Option<Binding> {
        let lookup = self.lookup(definer);
        let bind = |name: &str| Binding { service: name.to_owned(), since: self.after.time() };

        // A definer from before the feature level has a login service, but no binding yet.
        let established = definer.guards.bindings.get(host).cloned().or_else(|| {
            let service = self.found_before(definer, host)?.to_owned();
            Some(Binding { service, since: Timestamp::ZERO })
        });
        let Some(established) = established else {
            let awaited = self.awaited_sibling(definer, host);
            return awaited.or_else(|| lookup.find(host).map(Record::name)).map(bind);
        };

        // The services of one file arrive in any order, so the definer may have come first.
        if let Some(sibling) = lookup.find_in_stack(host)
            && sibling.name() != established.service
            && self.is_from_this_deploy(definer, &established)
        {
            return lookup.find(host).map(Record::name).map(bind);
        }
        Some(established)
    }

    fn active_release(&self, definer: &Service) -> Option<&'a Arc<Release>> {
        let stack = Scope::of(definer).stack()?;
        self.after.releases_of(stack).into_iter().find(|release| release.is_active())
    }

    /// Returns the service with this name that the definer's release has yet to create. A namesake
    /// must not answer for it meanwhile.
    fn awaited_sibling(&self, definer: &Service, host: &str) -> Option<&'a str> {
        let release = self.active_release(definer)?;
        let member = release.member(&format!("{}_{host}", release.stack()))?;
        let exists = self.after.services().by_name(&member.name).next().is_some();
        (member.spec.is_some() && !exists).then_some(member.name.as_str())
    }

    fn is_from_this_deploy(&self, definer: &Service, binding: &Binding) -> bool {
        let state = self.after;
        if let Some(release) = self.active_release(definer) {
            return binding.since >= release.meta.created_at;
        }

        // Docker's clients record no release.
        let mut tasks = state.tasks().of_service(definer.id);
        let has_started = tasks.any(|task| task.status.state >= TaskState::Running);
        let age = state.time().since(binding.since);
        age.is_zero() || (!has_started && age < CREATION_TIME_MAX)
    }
}
