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
use crate::static_addresses::StaticAddresses;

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

/// An address as an object lists it.
#[derive(Clone, Copy, PartialEq)]
struct ListedAddress<'a> {
    network: NetworkId,
    /// The address, which is parsed only if the object's list has changed.
    text: &'a str,
    claim: Claim,
}

/// A claim, and how often it is listed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct CountedClaim {
    claim: Claim,
    count: usize,
}

/// All claims, with reference counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Claims {
    by_address: BTreeMap<(NetworkId, IpAddr), Vec<CountedClaim>>,
    by_holder: BTreeMap<(NetworkId, Holder, IpAddr), usize>,
    pub(crate) static_addresses: StaticAddresses,
}

impl Claims {
    /// Builds the index from the cluster state.
    pub(crate) fn of(view: &State) -> Self {
        let services = view.services().iter().flat_map(|service| service_addresses(service));
        let nodes = view.nodes().iter().flat_map(|node| node_addresses(node));
        let tasks = view.tasks().iter().flat_map(|task| task_addresses(task));

        let mut claims = Self { static_addresses: StaticAddresses::of(view), ..Self::default() };
        for listed in services.chain(nodes).chain(tasks) {
            claims.add(listed);
        }
        claims
    }

    /// Applies a change. The caller must pass all changes, in order.
    pub(crate) fn observe(&mut self, change: &Change) {
        self.static_addresses.observe(change);
        match change {
            Change::Service(diff) => self.apply_diff(diff, service_addresses),
            Change::Node(diff) => self.apply_diff(diff, node_addresses),
            Change::Task(diff) => self.apply_diff(diff, task_addresses),
            _ => {}
        }
    }

    /// The claims to an address, in their order.
    pub(crate) fn of_address(
        &self,
        network: NetworkId,
        address: IpAddr,
    ) -> impl DoubleEndedIterator<Item = Claim> {
        let claims = self.by_address.get(&(network, address)).into_iter();
        claims.flatten().map(|counted| counted.claim)
    }

    /// Returns the claimed addresses in a range, in ascending order.
    pub(crate) fn within(
        &self,
        network: NetworkId,
        addresses: RangeInclusive<IpAddr>,
    ) -> impl DoubleEndedIterator<Item = IpAddr> {
        let range = (network, *addresses.start())..=(network, *addresses.end());
        self.by_address.range(range).map(|((_, address), _)| *address)
    }

    /// The addresses that are claimed for a holder, lowest first.
    pub(crate) fn of_holder(
        &self,
        network: NetworkId,
        holder: Holder,
    ) -> impl Iterator<Item = IpAddr> {
        let lowest = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        self.by_holder.range((network, holder, lowest)..).map_while(move |(key, _)| {
            let &(key_network, key_holder, address) = key;
            (key_network == network && key_holder == holder).then_some(address)
        })
    }

    fn apply_diff<T>(&mut self, diff: &Diff<T>, addresses_of: fn(&T) -> Vec<ListedAddress<'_>>) {
        let old = diff.old.as_deref().map(addresses_of);
        let new = diff.new.as_deref().map(addresses_of);
        if old == new {
            return;
        }

        for listed in old.into_iter().flatten() {
            self.remove(listed);
        }
        for listed in new.into_iter().flatten() {
            self.add(listed);
        }
    }

    fn add(&mut self, listed: ListedAddress<'_>) {
        let ListedAddress { network, text, claim } = listed;
        let Some(address) = parse_address(text) else { return };

        // Most addresses have exactly one claim.
        let claims =
            self.by_address.entry((network, address)).or_insert_with(|| Vec::with_capacity(1));
        match claims.binary_search_by_key(&claim, |counted| counted.claim) {
            Ok(index) => claims[index].count += 1,
            Err(index) => claims.insert(index, CountedClaim { claim, count: 1 }),
        }

        let key = (network, claim.holder(), address);
        *self.by_holder.entry(key).or_default() += 1;
    }

    fn remove(&mut self, listed: ListedAddress<'_>) {
        let ListedAddress { network, text, claim } = listed;
        let Some(address) = parse_address(text) else { return };
        debug_assert!(self.of_address(network, address).any(|known| known == claim));

        if let Entry::Occupied(mut claims) = self.by_address.entry((network, address)) {
            claims.get_mut().retain_mut(|counted| {
                if counted.claim == claim {
                    counted.count -= 1;
                }
                counted.count > 0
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
pub(crate) fn parse_address(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.parse().ok()
}

fn service_addresses(service: &Service) -> Vec<ListedAddress<'_>> {
    virtual_ips(service.endpoint.as_ref(), Claim::Service(service.id)).collect()
}

fn node_addresses(node: &Node) -> Vec<ListedAddress<'_>> {
    attachment_addresses(&node.attachments, Claim::Node(node.id)).collect()
}

fn task_addresses(task: &Task) -> Vec<ListedAddress<'_>> {
    let has_ended = task.status.state.is_terminal();
    if task.networks.is_empty() || (has_ended && task.desired_state == TaskState::Remove) {
        return Vec::new();
    }
    if has_ended {
        return attachment_addresses(&task.networks, Claim::Ended(task.id, Holder::of(task)))
            .collect();
    }

    let mut addresses: Vec<_> =
        attachment_addresses(&task.networks, Claim::Live(task.id, Holder::of(task))).collect();
    if let Some(service) = task.service_id {
        addresses.extend(virtual_ips(task.endpoint.as_ref(), Claim::ListedByTask(service)));
    }
    addresses
}

fn virtual_ips(
    endpoint: Option<&Arc<Endpoint>>,
    claim: Claim,
) -> impl Iterator<Item = ListedAddress<'_>> {
    let ips = endpoint.into_iter().flat_map(|endpoint| &endpoint.virtual_ips);
    ips.map(move |ip| ListedAddress { network: ip.network_id, text: &ip.addr, claim })
}

fn attachment_addresses(
    attachments: &[NetworkAttachment],
    claim: Claim,
) -> impl Iterator<Item = ListedAddress<'_>> {
    attachments.iter().flat_map(move |attachment| {
        let network = attachment.network.id;
        attachment.addresses.iter().map(move |text| ListedAddress { network, text, claim })
    })
}
