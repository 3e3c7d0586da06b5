//! An index of the addresses that services, nodes and tasks name in their records.
//!
//! A cache that follows the changes of the tables, so that giving out one address costs the same
//! however many there are. What a claim is worth is decided in [`crate::addresses`].

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::sync::Arc;

use store::{Change, Diff, State};
use types::network::NetworkAttachment;
use types::service::Endpoint;
use types::{NetworkId, Node, NodeId, Service, ServiceId, Task, TaskId, TaskState};

use crate::addresses::Holder;

/// Why a record names an address. Where several do, they are kept in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claim {
    /// It is the virtual address of a service.
    Service(ServiceId),
    /// It is that of a node, in the mesh.
    Node(NodeId),
    /// Tasks of a service are known by it, which the service may have given up.
    KnownBy(ServiceId),
    /// A task had it that has ended and is not on its way out.
    Ended(TaskId, Holder),
    /// A task has it that has not ended.
    Live(TaskId, Holder),
}

impl Claim {
    /// For whom it is made.
    pub(crate) fn holder(self) -> Holder {
        match self {
            Self::Service(id) | Self::KnownBy(id) => Holder::Service(id),
            Self::Node(id) => Holder::Node(id),
            Self::Ended(_, holder) | Self::Live(_, holder) => holder,
        }
    }
}

/// What one record names: network, address as it is written, and why.
type Named<'a> = Vec<(NetworkId, &'a str, Claim)>;

/// All claims, each with the number of records that make it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Claims {
    by_address: BTreeMap<(NetworkId, IpAddr), Vec<(Claim, usize)>>,
    by_holder: BTreeMap<(NetworkId, Holder, IpAddr), usize>,
}

impl Claims {
    /// Reads the tables.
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

    /// Follows a change. All must be shown, in order.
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

    /// Those of these addresses that are claimed, lowest first.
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

    fn follow<T>(&mut self, diff: &Diff<T>, named: fn(&T) -> Named<'_>) {
        let [old, new] = [&diff.old, &diff.new].map(|row| row.as_deref().map(named));
        if old != new {
            old.into_iter().flatten().for_each(|old| self.take(old));
            new.into_iter().flatten().for_each(|new| self.add(new));
        }
    }

    fn add(&mut self, (network, text, claim): (NetworkId, &str, Claim)) {
        let Some(address) = parse(text) else { return };
        let claims = self.by_address.entry((network, address));
        // Nearly every address has one.
        let claims = claims.or_insert_with(|| Vec::with_capacity(1));
        match claims.binary_search_by_key(&claim, |(claim, _)| *claim) {
            Ok(at) => claims[at].1 += 1,
            Err(at) => claims.insert(at, (claim, 1)),
        }
        let key = (network, claim.holder(), address);
        *self.by_holder.entry(key).or_default() += 1;
    }

    fn take(&mut self, (network, text, claim): (NetworkId, &str, Claim)) {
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

/// An address that is written with or without its prefix.
pub(crate) fn parse(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.parse().ok()
}

fn of_service(service: &Service) -> Named<'_> {
    virtual_ips(service.endpoint.as_ref(), Claim::Service(service.id)).collect()
}

fn of_node(node: &Node) -> Named<'_> {
    attached(&node.attachments, Claim::Node(node.id)).collect()
}

fn of_task(task: &Task) -> Named<'_> {
    let has_ended = task.status.state.is_terminal();
    if task.networks.is_empty() || (has_ended && task.desired_state == TaskState::Remove) {
        return Named::new();
    }
    if has_ended {
        return attached(&task.networks, Claim::Ended(task.id, Holder::of(task))).collect();
    }
    let service = task.service_id.into_iter();
    let known_by = service.flat_map(|id| virtual_ips(task.endpoint.as_ref(), Claim::KnownBy(id)));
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
