//! Decides which service the host of a login URL means for its definer.
//!
//! In order of precedence, that is:
//!
//! 1. The service that the user has *stated* in a label.
//! 2. The bound service, also if a former service with the definer's name had the binding.
//! 3. The *certain* one: a service of the definer's own file, or one with this full name.
//!
//! Any other service with that name or alias is only a *candidate*. It may be unrelated, and let
//! everybody in, so it is never chosen for the user.

use std::collections::BTreeSet;

use cluster_state::Record;
use types::ServiceSpec;
use types::ingress::guards::{AWAITED_LOGINS_LABEL, Binding, LOGIN_LABEL_PREFIX};
use types::release::Release;

use super::lookup::Lookup;
use super::{Scope, former, hosts_of, is_service_name};

impl<'a> Lookup<'a> {
    /// Returns the name of the service that a host means. It may not exist.
    pub(super) fn resolve(&self, host: &str) -> Option<String> {
        if let Some(name) = self.stated(host) {
            return self.permitted(name, name);
        }
        if let Some(name) = self.chosen(host) {
            return self.permitted(name, host);
        }

        if self.definer.binding(self.state, host).is_none() && self.predates_bindings(host) {
            return self.awaited(host).or_else(|| Some(self.find(host)?.name().to_owned()));
        }
        self.certain(host)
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

    /// Returns whether a binding returns that an earlier release has guessed, and nobody has
    /// confirmed.
    pub(super) fn is_former_guess(&self, host: &str, name: &str) -> bool {
        let former = former::find(self.state, self.definer, host);
        self.is_guess(host, name)
            && former.is_some_and(|former| former.service == name && former.is_guess)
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

        let left_out = self.definer.spec.annotations.labels.get(AWAITED_LOGINS_LABEL);
        let is_in_file = left_out.is_some_and(|hosts| hosts.split(',').any(|known| known == host))
            || self.released_specs().any(|spec| spec.annotations.name.eq_ignore_ascii_case(&name));
        is_in_file.then_some(name)
    }

    /// Returns the specs of the release that is under way in the definer's stack.
    fn released_specs(&self) -> impl Iterator<Item = &'a ServiceSpec> {
        let releases = self.definer.stack().map(|stack| self.state.releases_of(stack));
        let active = releases.into_iter().flatten().find(|release| Release::is_active(release));
        active.into_iter().flat_map(|release| &release.members).filter_map(|m| m.spec.as_deref())
    }
}

/// Returns whether a host has the form `STACK_NAME`, and is the name of this service.
pub(super) fn is_full_name(host: &str, name: &str) -> bool {
    host.contains('_') && name.eq_ignore_ascii_case(host)
}
