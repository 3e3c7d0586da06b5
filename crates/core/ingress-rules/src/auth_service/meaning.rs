//! Decides which service the host of a login URL means for its definer.
//!
//! In order of precedence, that is:
//!
//! 1. The service that the user has *stated* in a label.
//! 2. The bound service, also if a former service with the definer's name had the binding.
//! 3. The *certain* one: a service of the definer's own file, or one with this full name.
//! 4. The only *candidate* outside the stack. This is a guess, so only a deploy may make it: that
//!    knows the whole file, and shows the result. Once it is made, it holds for the whole stack.

use std::collections::BTreeSet;

use cluster_state::Record;
use types::ServiceSpec;
use types::ingress::guards::{
    AWAITED_ALIASES_LABEL, AWAITED_LOGINS_LABEL, Binding, LOGIN_LABEL_PREFIX,
};
use types::release::Release;

use super::lookup::Lookup;
use super::{Scope, defined_hosts, former, hosts_of, is_service_name};

impl<'a> Lookup<'a> {
    /// Returns the name of the service that a host means. It may not exist.
    pub(super) fn resolve(&self, host: &str) -> Option<String> {
        if let Some(name) = self.stated(host) {
            return self.permitted(name, name);
        }
        if let Some(name) = self.chosen(host) {
            return self.permitted(name, host);
        }

        if self.definer.binding(self.state, host).is_some() {
            self.certain(host)
        } else if self.predates_bindings(host) {
            self.awaited(host).or_else(|| Some(self.find(host)?.name().to_owned()))
        } else {
            self.for_new_url(host)
        }
    }

    /// Returns the service that a label of the definer names for a host.
    pub(super) fn stated(&self, host: &str) -> Option<&'a str> {
        let spec = self.definer.spec;
        let key = format!("{LOGIN_LABEL_PREFIX}{host}");

        // The key `labels` of a compose file sets those of the containers.
        let of_container = || spec.task.container()?.labels.get(&key);
        let name = spec.annotations.labels.get(&key).or_else(of_container)?;
        (is_service_name(host) && !name.is_empty()).then_some(name)
    }

    /// Returns the stated or bound service, whether or not the definer may ask it.
    pub(super) fn chosen(&self, host: &str) -> Option<&'a str> {
        let bound = || self.definer.binding(self.state, host).and_then(Binding::bound);
        self.stated(host).or_else(bound).or_else(|| former::of(self.state, self.definer, host))
    }

    /// A name gives no access after a grant is withdrawn or an owner has changed.
    pub(super) fn permitted(&self, name: &str, host: &str) -> Option<String> {
        let service = self.state.services().by_name(name).next();
        service.is_none_or(|service| self.may_ask(service, host)).then(|| name.to_owned())
    }

    /// Returns whether the URL was stored without a binding. Its site must stay up.
    fn predates_bindings(&self, host: &str) -> bool {
        let stored = self.definer.id.and_then(|id| self.state.services().get(id));
        stored.is_some_and(|service| hosts_of(service).contains(host))
    }

    /// Returns the service for a URL that the definer has just been given, by any client.
    ///
    /// A service outside any stack has no file, so the command that changes it counts as its
    /// deploy.
    pub(super) fn for_new_url(&self, host: &str) -> Option<String> {
        let may_guess = || self.definer.stack().is_none() || self.is_decided_in_stack(host);
        self.certain(host).or_else(|| if may_guess() { self.guess(host) } else { None })
    }

    /// Returns whether an earlier deploy has bound a host for the stack, and the file still relies
    /// on that. A stated service says nothing about what else the file has.
    fn is_decided_in_stack(&self, host: &str) -> bool {
        let services = self.state.services().iter().map(|service| Scope::of(service));
        services.filter(|other| other.stack() == self.definer.stack()).any(|other| {
            other.binding(self.state, host).and_then(Binding::bound).is_some()
                && Lookup::new(self.state, other).stated(host).is_none()
                && defined_hosts(other.spec).contains(host)
        })
    }

    /// Returns the service that a host means beyond doubt.
    pub(super) fn certain(&self, host: &str) -> Option<String> {
        if let Some(name) = self.awaited(host) {
            return Some(name);
        }

        let name = self.find(host)?.name();
        let is_certain = self.is_own(name)
            || is_full_name(host, name)
            || (self.is_plain_name(host, name) && self.candidates(host).len() == 1);
        is_certain.then(|| name.to_owned())
    }

    /// Returns the only candidate, unless there is a sign that the host means another service.
    pub(super) fn guess(&self, host: &str) -> Option<String> {
        let mut candidates = self.candidates(host);
        let name = candidates.pop_first()?;
        let short_name = host.split_once('.').map_or(host, |(name, _network)| name);
        let is_undisputed = candidates.is_empty()
            && self.awaited(short_name).is_none()
            && !self.is_awaited_alias(short_name)
            && self.bound_in_stack(host).all(|other| other == name);
        is_undisputed.then_some(name)
    }

    /// Returns the other services that a host could mean, if they make its binding doubtful.
    pub(super) fn rivals(&self, host: &str, bound: &str) -> BTreeSet<String> {
        if self.stated(host).is_some() {
            return BTreeSet::new();
        }

        let beats_aliases =
            is_full_name(host, bound) || (self.is_own(bound) && !self.is_ambiguous(host));
        let mut rivals = if beats_aliases {
            self.find_in_stack(host).map(|sibling| sibling.name().to_owned()).into_iter().collect()
        } else {
            self.candidates(host)
        };
        rivals.extend(self.awaited(host));
        rivals.retain(|name| !name.eq_ignore_ascii_case(bound));
        rivals
    }

    /// Returns whether a host means a service outside the stack that the user has not named.
    pub(super) fn is_guess(&self, host: &str, name: &str) -> bool {
        self.stated(host).is_none()
            && !self.is_own(name)
            && !is_full_name(host, name)
            && !self.is_plain_name(host, name)
    }

    /// Returns whether a new binding of a host is a guess that the user has yet to confirm. It is
    /// not if the stack has, or has had, the same binding with a confirmation.
    pub(super) fn is_new_guess(&self, host: &str, name: &str) -> bool {
        if name.is_empty() {
            return false;
        }

        let stack = self.definer.stack();
        let services = self.state.services().iter();
        let is_confirmed = services
            .filter(|service| stack.is_some() && Scope::of(service).stack() == stack)
            .filter_map(|service| service.guards.bindings.get(host))
            .any(|binding| binding.service == name && !binding.is_guess);
        let was_confirmed = former::find(self.state, self.definer, host)
            .is_some_and(|former| former.service == name && !former.is_guess);
        self.is_guess(host, name) && !is_confirmed && !was_confirmed
    }

    /// Returns whether a service is the definer, or belongs to its stack.
    fn is_own(&self, name: &str) -> bool {
        let Some(stack) = self.definer.stack() else {
            return name == self.definer.name();
        };

        // The label decides if there is one, because stack `shop_admin` also has such names.
        let service = self.state.services().by_name(name).next();
        match service.and_then(|service| Scope::of(service).stack()) {
            Some(label) => label == stack,
            None => name.starts_with(&format!("{stack}_")),
        }
    }

    /// Within a stack, a name such as `auth` may also mean a service that is still to be created.
    fn is_plain_name(&self, host: &str, name: &str) -> bool {
        self.definer.stack().is_none() && name.eq_ignore_ascii_case(host)
    }

    /// Returns the service with this name that the definer's file has, but the cluster does not.
    fn awaited(&self, host: &str) -> Option<String> {
        let name = format!("{}_{host}", self.definer.stack()?);
        if self.state.services().by_name(&name).next().is_some() {
            return None;
        }

        let is_in_file = self.is_listed(AWAITED_LOGINS_LABEL, host)
            || self.released_specs().any(|spec| spec.annotations.name.eq_ignore_ascii_case(&name));
        is_in_file.then_some(name)
    }

    /// Returns whether the definer's file has a service with this alias that the cluster does not.
    fn is_awaited_alias(&self, alias: &str) -> bool {
        let mut attachments = self
            .released_specs()
            .filter(|spec| self.state.services().by_name(&spec.annotations.name).next().is_none())
            .flat_map(ServiceSpec::attachments);
        let is_alias = |known: &String| known.eq_ignore_ascii_case(alias);

        self.is_listed(AWAITED_ALIASES_LABEL, alias)
            || attachments.any(|network| network.aliases.iter().any(is_alias))
    }

    /// Returns whether a label of the definer has a name in its list.
    fn is_listed(&self, label: &str, name: &str) -> bool {
        let list = self.definer.spec.annotations.labels.get(label);
        list.is_some_and(|list| list.split(',').any(|known| known == name))
    }

    /// Returns the specs of the release that is under way in the definer's stack.
    fn released_specs(&self) -> impl Iterator<Item = &'a ServiceSpec> {
        let releases = self.definer.stack().map(|stack| self.state.releases_of(stack));
        let active = releases.into_iter().flatten().find(|release| Release::is_active(release));
        active.into_iter().flat_map(|release| &release.members).filter_map(|m| m.spec.as_deref())
    }

    /// Returns what a host means or has meant for the stack's services. One may have been renamed.
    fn bound_in_stack(&self, host: &str) -> impl Iterator<Item = &str> {
        let stack = self.definer.stack();
        let services = self.state.services().iter();
        let current = services
            .filter(move |service| stack.is_some() && Scope::of(service).stack() == stack)
            .filter_map(move |service| service.guards.bindings.get(host)?.bound());
        let former = former::all(self.state)
            .filter(move |binding| Some(&binding.stack) == stack && binding.host == host);
        current.chain(former.map(|binding| binding.service.as_str()))
    }
}

/// Returns whether a host has the form `STACK_NAME`, and is the name of this service.
pub(super) fn is_full_name(host: &str, name: &str) -> bool {
    host.contains('_') && name.eq_ignore_ascii_case(host)
}
