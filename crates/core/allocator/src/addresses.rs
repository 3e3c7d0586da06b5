//! IP address management (IPAM) for one overlay network. Each slot of a service keeps its address.
//!
//! Allocations are derived from the tasks, services and nodes in the cluster state, so they survive
//! a leader change. An address belongs to a slot while any task of that slot lists it. The next
//! task inherits it, even if its predecessor is still stopping or its node is down; a standby
//! inherits it while the predecessor runs. Only a task that runs alongside another (start-first
//! updates, job runs) gets a second address.
//!
//! An address is released when every task that lists it is deleted, or has ended and is marked for
//! removal. A service keeps its virtual IP for as long as it is on the network.
//!
//! The pool calculates with addresses as integers, which it calls *numbers*. See
//! `design/networks.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use cluster_state::State;
use types::network::IpamConfig;
use types::subnet::number;
use types::{
    Network, NetworkId, NodeId, NodeState, ServiceId, SlotKey, Subnet, Task, TaskId, TaskState,
};

use crate::claims::{Claim, Claims, parse_address};

/// The reason why an address cannot be allocated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The network's subnet is malformed, or has no host addresses.
    #[error("network {network} has no subnet to take addresses from: {subnet:?}")]
    NoSubnet {
        /// Name of the network.
        network: String,
        /// The unusable subnet.
        subnet: String,
    },
    /// The network is gone.
    #[error("network {network} was removed from the cluster")]
    Removed {
        /// The network's name or ID in the spec.
        network: String,
    },
    /// Every address is in use.
    #[error("no address is left in {subnet} of network {network}, remove tasks or make it larger")]
    Exhausted {
        /// Name of the network.
        network: String,
        /// The subnet.
        subnet: String,
    },
    /// The requested address is not a host address of the subnet.
    #[error("{address} is not a host address in {subnet} of network {network}")]
    Outside {
        /// The requested address.
        address: IpAddr,
        /// Name of the network.
        network: String,
        /// The subnet.
        subnet: String,
    },
    /// The requested address is in use.
    #[error("address {address} is already in use on network {network}")]
    Taken {
        /// The requested address.
        address: IpAddr,
        /// Name of the network.
        network: String,
    },
}

/// The owner of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// The network itself: its gateway or a reserved address.
    Network,
    /// A node, in the mesh.
    Node(NodeId),
    /// A service, as its virtual IP.
    Service(ServiceId),
    /// A slot of a service.
    Slot(ServiceId, SlotKey),
    /// A task without a service.
    Task(TaskId),
}

impl Holder {
    fn is_of_tasks(self) -> bool {
        matches!(self, Self::Slot(..) | Self::Task(_))
    }

    /// Returns the owner of a task's addresses.
    pub fn of(task: &Task) -> Self {
        match task.service_id {
            Some(service) => Self::Slot(service, SlotKey::of(task)),
            None => Self::Task(task.id),
        }
    }
}

/// A task that has an address and has not ended.
#[derive(Debug, Clone, Copy)]
struct User {
    task: TaskId,
    holder: Holder,
    /// Whether the task is stopping or being replaced, and two tasks may list one address.
    hands_over: bool,
    /// Whether the task is stopping or being replaced, on a node that is down, removed or stuck.
    is_node_lost: bool,
}

impl User {
    /// Describes a task that gets its address in this plan.
    fn new(task: &Task) -> Self {
        Self { task: task.id, holder: Holder::of(task), hands_over: false, is_node_lost: false }
    }

    fn read(view: &State, task: &Task) -> Self {
        let is_stopping = task.desired_state >= TaskState::Shutdown;
        let is_unreachable = is_node_lost(view, task) || view.is_left_on_stuck_engine(task);
        let is_absent = (is_stopping || task.status.is_unconfirmed()) && is_unreachable;
        Self { hands_over: is_stopping || is_absent, is_node_lost: is_absent, ..Self::new(task) }
    }

    /// Whether `next` may inherit the address. A successor may if it waits for this task to end, or
    /// if this task's node is lost.
    fn yields_to(&self, next: &Task) -> bool {
        let is_successor = self.hands_over && self.holder == Holder::of(next);
        let waits = next.desired_state < TaskState::Running;
        self.task == next.id || (is_successor && (waits || self.is_node_lost))
    }
}

fn is_node_lost(view: &State, task: &Task) -> bool {
    let Some(id) = task.node_id else {
        return false;
    };
    view.nodes().get(id).is_none_or(|node| node.status.state == NodeState::Down)
}

/// The addresses of one network during one plan: the stored claims and the plan's allocations.
#[derive(Debug)]
pub(crate) struct AddressPool {
    view: State,
    claims: Arc<Claims>,
    id: NetworkId,
    network: String,
    subnet: Subnet,
    hosts: RangeInclusive<u128>,
    /// The gateway and the reserved addresses that are within the allocation range.
    reserved_numbers: BTreeSet<u128>,
    /// The gateway and all reserved addresses.
    reserved: Vec<IpAddr>,
    /// The static addresses of services, and on a local network the addresses of nodes. They are
    /// never allocated automatically.
    withheld: BTreeSet<IpAddr>,
    allocated: BTreeMap<u128, Holder>,
    /// This plan's allocations to services and nodes.
    allocated_to: BTreeMap<Holder, u128>,
    /// The tasks that were given an address.
    users: BTreeMap<u128, Vec<User>>,
    /// Where the search for a free address resumes. All lower addresses are taken.
    search_start: u128,
    /// Whether a search found the pool exhausted, so that later ones can be skipped.
    is_full: bool,
}

impl AddressPool {
    /// Creates the pool of a network from the stored claims.
    ///
    /// # Errors
    /// If the network has no subnet.
    pub(crate) fn new(
        view: &State,
        claims: &Arc<Claims>,
        network: &Network,
    ) -> Result<Self, AddressError> {
        let ipam = network.ipam.as_ref().or(network.spec.ipam.as_ref());
        let config = ipam.and_then(|ipam| ipam.configs.first()).cloned().unwrap_or_default();
        let name = network.spec.annotations.name.clone();
        let subnet = config.subnet.parse::<Subnet>();
        let (Ok(subnet), Some(hosts)) = (subnet, allocation_range(&config)) else {
            return Err(AddressError::NoSubnet { network: name, subnet: config.subnet });
        };

        let mut withheld = claims.static_addresses.on(view, network);
        if network.spec.is_local() {
            for node in view.nodes().iter() {
                let links = node.data_path.links.iter();
                withheld.extend(links.flat_map(|links| links.addresses.iter().copied()));
                withheld.extend(node.status.ip());
            }
        }

        let reserved = config.reserved.values().chain([&config.gateway]);
        let mut pool = Self {
            view: view.clone(),
            claims: claims.clone(),
            id: network.id,
            network: name,
            subnet,
            search_start: *hosts.start(),
            hosts,
            reserved_numbers: BTreeSet::new(),
            reserved: reserved.filter_map(|address| parse_address(address)).collect(),
            withheld,
            allocated: BTreeMap::new(),
            allocated_to: BTreeMap::new(),
            users: BTreeMap::new(),
            is_full: false,
        };
        pool.reserved_numbers =
            pool.reserved.iter().filter_map(|address| pool.number_in_range(*address)).collect();
        Ok(pool)
    }

    fn number_in_range(&self, addr: IpAddr) -> Option<u128> {
        let number = number(addr);
        (self.subnet.contains(addr) && self.hosts.contains(&number)).then_some(number)
    }

    fn claims_to(&self, number: u128) -> impl DoubleEndedIterator<Item = Claim> {
        self.claims.of_address(self.id, self.subnet.address(number))
    }

    /// Returns the claimed addresses, starting at `from`.
    fn claimed(&self, from: u128) -> impl DoubleEndedIterator<Item = u128> {
        let addresses = self.subnet.address(from)..=self.subnet.address(*self.hosts.end());
        self.claims.within(self.id, addresses).map(number)
    }

    /// Returns the addresses that a holder claims.
    fn claimed_by(&self, holder: Holder) -> impl Iterator<Item = u128> {
        self.claims.of_holder(self.id, holder).filter_map(|address| self.number_in_range(address))
    }

    /// Returns the owner of an address: its current user, or else the first claimant.
    fn holder_of(&self, number: u128) -> Option<Holder> {
        if let Some(holder) = self.allocated.get(&number) {
            return Some(*holder);
        }
        // The claims of live tasks are sorted last.
        if let Some(Claim::Live(_, holder)) = self.claims_to(number).next_back() {
            return Some(holder);
        }
        if self.reserved_numbers.contains(&number) {
            return Some(Holder::Network);
        }
        self.claims_to(number).next().map(Claim::holder)
    }

    /// The tasks that may still be using an address.
    fn users_of(&self, number: u128) -> impl Iterator<Item = User> {
        let live = self.claims_to(number).filter_map(|claim| match claim {
            Claim::Live(task, _) => Some(User::read(&self.view, self.view.tasks().get(task)?)),
            _ => None,
        });
        live.chain(self.users.get(&number).into_iter().flatten().copied())
    }

    /// Allocates a task's address, in CIDR notation: the lowest available address of its slot, or
    /// else a free one. Addresses are allocated in ascending order, so the lowest is the slot's
    /// first.
    ///
    /// # Errors
    /// If every address is held.
    pub(crate) fn choose(&mut self, task: &Task) -> Result<String, AddressError> {
        let holder = Holder::of(task);
        let reused = self
            .claimed_by(holder)
            .find(|number| self.is_reusable(task, *number) && !self.was_ceded(holder, *number));
        let number = self.allocate(holder, reused)?;
        debug_assert!(self.is_reusable(task, number), "no other task goes on using it");
        self.users.entry(number).or_default().push(User::new(task));
        Ok(self.to_cidr(number))
    }

    /// Allocates a requested address, in CIDR notation. It may be outside the allocation range,
    /// which users narrow to keep static addresses free.
    ///
    /// # Errors
    /// If it is not in the subnet, or is held.
    pub(crate) fn grant(&mut self, task: &Task, address: IpAddr) -> Result<String, AddressError> {
        let network = self.network.clone();
        let number = number(address);
        let is_host = self.subnet.hosts().is_some_and(|hosts| hosts.contains(&number));
        if !self.subnet.contains(address) || !is_host {
            let subnet = self.subnet.to_string();
            return Err(AddressError::Outside { address, network, subnet });
        }

        if self.reserved.contains(&address) || !self.may_take(task, number) {
            return Err(AddressError::Taken { address, network });
        }

        if self.hosts.contains(&number) {
            self.allocated.insert(number, Holder::of(task));
        }
        self.users.entry(number).or_default().push(User::new(task));
        Ok(self.to_cidr(number))
    }

    /// Whether a task can have an address that it asks for.
    fn may_take(&self, task: &Task, number: u128) -> bool {
        if task.service_id.is_some() {
            return self.is_reusable(task, number) && !self.is_kept_by_other_slot(task, number);
        }

        // Only a task without a service gives up its address as soon as it ends.
        !self.is_withheld(number)
            && self.holder_of(number).is_none_or(|holder| matches!(holder, Holder::Task(_)))
            && self.users_of(number).next().is_none()
    }

    /// Whether the slot of another service had an address last, and its next task will inherit it.
    fn is_kept_by_other_slot(&self, task: &Task, number: u128) -> bool {
        self.claims_to(number).any(|claim| match claim {
            Claim::Ended(ended, Holder::Slot(service, slot))
                if Some(service) != task.service_id =>
            {
                let Some(ended) = self.view.tasks().get(ended) else { return false };
                // A successor that has an address already does not need this one.
                self.view.tasks().of_slot(service, ended.slot).any(|next| {
                    SlotKey::of(next) == slot
                        && next.is_runnable()
                        && (next.id == ended.id || next.status.state == TaskState::New)
                })
            }
            _ => false,
        })
    }

    /// Whether only stopping tasks of the same slot keep a task from an address.
    pub(crate) fn is_being_handed_over(&self, task: &Task, address: IpAddr) -> bool {
        let mut users = self.users_of(number(address)).peekable();
        users.peek().is_some()
            && users.all(|user| user.hands_over && user.holder == Holder::of(task))
    }

    fn is_withheld(&self, number: u128) -> bool {
        self.withheld.contains(&self.subnet.address(number))
    }

    /// Whether an earlier address of a slot has become the static address of another.
    fn was_ceded(&self, holder: Holder, number: u128) -> bool {
        self.is_withheld(number) && self.claims_to(number).any(|claim| claim.holder() != holder)
    }

    /// Whether a task can reuse an earlier address of its slot.
    fn is_reusable(&self, task: &Task, number: u128) -> bool {
        let predecessor = self.view.predecessor(task).map(|old| old.id);
        let yields = |user: User| user.yields_to(task) || Some(user.task) == predecessor;
        let is_idle = self.users_of(number).all(yields);
        is_idle && self.holder_of(number).is_none_or(Holder::is_of_tasks)
    }

    /// Returns the address of a service or node in CIDR notation, and allocates one if necessary.
    ///
    /// # Errors
    /// If every address is held.
    pub(crate) fn choose_for(&mut self, holder: Holder) -> Result<String, AddressError> {
        let stored = self.claimed_by(holder).find(|number| self.holder_of(*number) == Some(holder));
        let number = self.allocate(holder, stored.or(self.allocated_to.get(&holder).copied()))?;
        self.allocated_to.insert(holder, number);
        Ok(self.to_cidr(number))
    }

    /// Reverts an allocation of this plan.
    pub(crate) fn release(&mut self, task: &Task, address: &str) {
        let Some(number) = parse_address(address).and_then(|address| self.number_in_range(address))
        else {
            return;
        };

        let users = self.users.entry(number).or_default();
        users.retain(|user| user.task != task.id);
        if users.is_empty() {
            self.allocated.remove(&number);
        }

        self.search_start = self.search_start.min(number);
        self.is_full = false;
    }

    /// Gives a holder the address that it reuses, or else a free one.
    fn allocate(&mut self, holder: Holder, reused: Option<u128>) -> Result<u128, AddressError> {
        let Some(number) = reused.or_else(|| self.find_free()) else {
            self.is_full = true;
            return Err(AddressError::Exhausted {
                network: self.network.clone(),
                subnet: self.subnet.to_string(),
            });
        };

        debug_assert!(self.hosts.contains(&number), "addresses come from the range");
        debug_assert!(
            self.holder_of(number).is_none_or(|owner| owner == holder || owner.is_of_tasks()),
            "the address of a gateway, node or service goes to nobody else"
        );
        self.allocated.insert(number, holder);
        Ok(number)
    }

    /// Picks the address after the highest one in use, which delays the reuse of released
    /// addresses. Falls back to the lowest free address, then to that of an idle slot.
    fn find_free(&mut self) -> Option<u128> {
        if self.is_full {
            return None;
        }

        let first = *self.hosts.start();
        let last = *self.hosts.end();
        let highest_reserved = self.reserved_numbers.last().copied();
        let highest_allocated = self.allocated.keys().next_back().copied();
        let highest = highest_reserved.max(highest_allocated).max(self.claimed(first).next_back());

        let next = highest.map_or(first, |highest| highest + 1);
        (next..=last).find(|number| !self.is_withheld(*number)).or_else(|| {
            let gap = self.lowest_free();
            self.search_start = gap.unwrap_or(last);
            gap.or_else(|| self.lowest_idle())
        })
    }

    /// Returns the lowest free address.
    fn lowest_free(&self) -> Option<u128> {
        let mut claimed = self.claimed(self.search_start).peekable();
        (self.search_start..=*self.hosts.end()).find(|number| {
            claimed.next_if_eq(number).is_none()
                && !self.reserved_numbers.contains(number)
                && !self.allocated.contains_key(number)
                && !self.is_withheld(*number)
        })
    }

    /// Returns the address of a slot whose tasks have all ended.
    fn lowest_idle(&self) -> Option<u128> {
        self.claimed(*self.hosts.start()).find(|number| {
            self.holder_of(*number).is_some_and(Holder::is_of_tasks)
                && self.users_of(*number).next().is_none()
                && !self.is_withheld(*number)
        })
    }

    fn to_cidr(&self, number: u128) -> String {
        let addr = self.subnet.address(number);
        format!("{addr}/{}", self.subnet.prefix_len())
    }
}

/// Returns the allocation range as numbers: the configured IP range, or all host addresses.
fn allocation_range(config: &IpamConfig) -> Option<RangeInclusive<u128>> {
    let all_hosts = config.subnet.parse::<Subnet>().ok()?.hosts()?;
    let Ok(range) = config.range.parse::<Subnet>() else {
        return Some(all_hosts);
    };

    let first = number(range.base());
    let last = range.last();
    let overlap = first.max(*all_hosts.start())..=last.min(*all_hosts.end());
    (!overlap.is_empty()).then_some(overlap)
}

#[cfg(test)]
mod tests;
