//! An index of the addresses that services, nodes and tasks list.
//!
//! It is updated incrementally, so that an allocation needs no scan of the cluster state.
//! [`crate::addresses`] interprets the claims.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::sync::Arc;

use cluster_state::{Change, Diff, State};
use types::network::NetworkAttachment;
use types::service::Endpoint;
use types::{NetworkId, Node, NodeId, Service, ServiceId, Task, TaskId, TaskState};

use crate::addresses::Holder;

/// A reference to an address. Several claims to one address are sorted in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claim {
    /// The virtual IP of a service.
    Service(ServiceId),
    /// The address of a node on the ingress network.
    Node(NodeId),
    /// A virtual IP that live tasks still list, even if their service has released it.
    ListedByTask(ServiceId),
    /// The address of a task that has ended and is not marked for removal.
    Ended(TaskId, Holder),
    /// The address of a task that has not ended.
    Live(TaskId, Holder),
}

impl Claim {
    /// Returns the owner of the claim.
    pub(crate) fn holder(self) -> Holder {
        match self {
            Self::Service(id) | Self::ListedByTask(id) => Holder::Service(id),
            Self::Node(id) => Holder::Node(id),
            Self::Ended(_, holder) | Self::Live(_, holder) => holder,
        }
    }
}

/// The claims of one object, each with its network and unparsed address.
type ObjectClaims<'a> = Vec<(NetworkId, &'a str, Claim)>;

/// All claims, with reference counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Claims {
    by_address: BTreeMap<(NetworkId, IpAddr), Vec<(Claim, usize)>>,
    by_holder: BTreeMap<(NetworkId, Holder, IpAddr), usize>,
}

impl Claims {
    /// Builds the index from the cluster state.
    pub(crate) fn of(view: &State) -> Self {
        let services = view.services().iter().flat_map(|s| of_service(s));
        let nodes = view.nodes().iter().flat_map(|n| of_node(n));
        let tasks = view.tasks().iter().flat_map(|t| of_task(t));
        let mut claims = Self::default();
        for named in services.chain(nodes).chain(tasks) {
            claims.add(named);
        }
        claims
    }

    /// Applies a change. The caller must pass all changes, in order.
    pub(crate) fn observe(&mut self, change: &Change) {
        match change {
            Change::Service(diff) => self.follow(diff, of_service),
            Change::Node(diff) => self.follow(diff, of_node),
            Change::Task(diff) => self.follow(diff, of_task),
            _ => {}
        }
    }

    /// The claims to an address, in their order.
    pub(crate) fn to(
        &self,
        network: NetworkId,
        address: IpAddr,
    ) -> impl DoubleEndedIterator<Item = Claim> {
        let claims = self.by_address.get(&(network, address)).into_iter();
        claims.flatten().map(|(claim, _)| *claim)
    }

    /// Returns the claimed addresses in a range, in ascending order.
    pub(crate) fn within(
        &self,
        network: NetworkId,
        addresses: RangeInclusive<IpAddr>,
    ) -> impl DoubleEndedIterator<Item = IpAddr> {
        let range = (network, *addresses.start())..=(network, *addresses.end());
        self.by_address.range(range).map(|(key, _)| key.1)
    }

    /// The addresses that are claimed for a holder, lowest first.
    pub(crate) fn of_holder(
        &self,
        network: NetworkId,
        holder: Holder,
    ) -> impl Iterator<Item = IpAddr> {
        let lowest = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        let from = self.by_holder.range((network, holder, lowest)..);
        from.map_while(move |(key, _)| ((key.0, key.1) == (network, holder)).then_some(key.2))
    }

    fn follow<T>(&mut self, diff: &Diff<T>, named: fn(&T) -> ObjectClaims<'_>) {
        let [old, new] = [&diff.old, &diff.new].map(|row| row.as_deref().map(named));
        if old != new {
            old.into_iter().flatten().for_each(|old| self.remove(old));
            new.into_iter().flatten().for_each(|new| self.add(new));
        }
    }

    fn add(&mut self, (network, text, claim): (NetworkId, &str, Claim)) {
        let Some(address) = parse(text) else { return };
        let claims = self.by_address.entry((network, address));
        // Most addresses have exactly one claim.
        let claims = claims.or_insert_with(|| Vec::with_capacity(1));
        match claims.binary_search_by_key(&claim, |(claim, _)| *claim) {
            Ok(at) => claims[at].1 += 1,
            Err(at) => claims.insert(at, (claim, 1)),
        }
        let key = (network, claim.holder(), address);
        *self.by_holder.entry(key).or_default() += 1;
    }

    fn remove(&mut self, (network, text, claim): (NetworkId, &str, Claim)) {
        let Some(address) = parse(text) else { return };
        debug_assert!(self.to(network, address).any(|known| known == claim));
        if let Entry::Occupied(mut claims) = self.by_address.entry((network, address)) {
            claims.get_mut().retain_mut(|(known, count)| {
                *count -= usize::from(*known == claim);
                *count > 0
            });
            if claims.get().is_empty() {
                claims.remove();
            }
        }
        let key = (network, claim.holder(), address);
        if let Entry::Occupied(mut count) = self.by_holder.entry(key) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// Parses an address, with or without a prefix length.
pub(crate) fn parse(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.parse().ok()
}

fn of_service(service: &Service) -> ObjectClaims<'_> {
    virtual_ips(service.endpoint.as_ref(), Claim::Service(service.id)).collect()
}

fn of_node(node: &Node) -> ObjectClaims<'_> {
    attached(&node.attachments, Claim::Node(node.id)).collect()
}

fn of_task(task: &Task) -> ObjectClaims<'_> {
    let has_ended = task.status.state.is_terminal();
    if task.networks.is_empty() || (has_ended && task.desired_state == TaskState::Remove) {
        return ObjectClaims::new();
    }
    if has_ended {
        return attached(&task.networks, Claim::Ended(task.id, Holder::of(task))).collect();
    }
    let service = task.service_id.into_iter();
    let known_by =
        service.flat_map(|id| virtual_ips(task.endpoint.as_ref(), Claim::ListedByTask(id)));
    let own = attached(&task.networks, Claim::Live(task.id, Holder::of(task)));
    own.chain(known_by).collect()
}

fn virtual_ips(
    endpoint: Option<&Arc<Endpoint>>,
    claim: Claim,
) -> impl Iterator<Item = (NetworkId, &str, Claim)> {
    let ips = endpoint.into_iter().flat_map(|e| &e.virtual_ips);
    ips.map(move |ip| (ip.network_id, ip.addr.as_str(), claim))
}

fn attached(
    attachments: &[NetworkAttachment],
    claim: Claim,
) -> impl Iterator<Item = (NetworkId, &str, Claim)> {
    attachments.iter().flat_map(move |attached| {
        let addresses = attached.addresses.iter();
        addresses.map(move |address| (attached.network.id, address.as_str(), claim))
    })
}
