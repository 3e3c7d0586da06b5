//! An index of the specs with [static addresses](types::static_address), which the allocator gives
//! to nobody else.
//!
//! A release creates its services one after another. Its specs count from its start, so that an
//! early service does not get the address of a later one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use cluster_state::{Change, State};
use types::id::ReleaseId;
use types::release::Release;
use types::{Network, Service, ServiceId, ServiceSpec, static_address};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Service(ServiceId),
    Release(ReleaseId),
}

/// The attachments with static addresses, by the object that has them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StaticAddresses(BTreeMap<Source, Vec<types::network::NetworkAttachmentConfig>>);

impl StaticAddresses {
    /// Builds the index from the cluster state.
    pub(crate) fn of(view: &State) -> Self {
        let mut index = Self::default();
        for service in view.services().iter() {
            index.set_service(service.id, Some(service));
        }
        for release in view.releases().iter() {
            index.set_release(release.id, Some(release));
        }
        index
    }

    /// Applies a change.
    pub(crate) fn observe(&mut self, change: &Change) {
        match change {
            Change::Service(diff) => self.set_service(diff.latest().id, diff.new.as_deref()),
            Change::Release(diff) => self.set_release(diff.latest().id, diff.new.as_deref()),
            _ => {}
        }
    }

    /// Returns the static addresses on a network.
    pub(crate) fn on(&self, view: &State, network: &Network) -> BTreeSet<IpAddr> {
        let is_network =
            |target: &str| view.attached_network(target).is_some_and(|to| to.id == network.id);
        self.0
            .values()
            .flatten()
            .filter(|attachment| is_network(&attachment.target))
            .flat_map(|attachment| attachment.occupied_addresses(network))
            .collect()
    }

    fn set_service(&mut self, id: ServiceId, service: Option<&Service>) {
        self.set(Source::Service(id), service.into_iter().map(|service| &service.spec));
    }

    fn set_release(&mut self, id: ReleaseId, release: Option<&Release>) {
        let active = release.into_iter().filter(|release| release.is_active());
        self.set(Source::Release(id), active.flat_map(Release::specs));
    }

    fn set<'a>(&mut self, source: Source, specs: impl Iterator<Item = &'a Arc<ServiceSpec>>) {
        let attachments: Vec<_> = specs
            .filter(|spec| static_address::has_any(spec))
            .flat_map(|spec| spec.attachments().iter().cloned())
            .collect();
        if attachments.is_empty() {
            self.0.remove(&source);
        } else {
            self.0.insert(source, attachments);
        }
    }
}
