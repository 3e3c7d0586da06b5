//! Service discovery: resolves DNS names on overlay networks.
//!
//! | Name | Resolves to |
//! |---|---|
//! | `web`, or an alias | the service's virtual IP, or all tasks that serve |
//! | `tasks.web`, also with an alias | all tasks that serve |
//! | `web.1` | the task in that slot, whether it serves or not |
//! | `shop-web-1` | the task in slot 1 of service `shop_web` of stack `shop` |
//! | `web.1.9glogtc6m7sb…` | that task |
//! | a host name, a short container id | the tasks that have it and serve; if none does, all |
//! | the name or alias of a standalone container | all containers that have it |
//!
//! A task *serves* while it is running, is not asked to stop, and its node is not down. While no
//! task of a service serves, its name may lead to its starting tasks; see
//! [`DirectoryEntry::is_fallback`].
//!
//! Names are case-insensitive, and may be qualified with the network: `web.front`. An ambiguous
//! name prefers the client's own stack, then anything other than a host name, then the client's own
//! kind (task or container), then the network of the query. A service name in the client's stack
//! never resolves to another stack, even while that service has no task.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use types::NetworkId;
use types::dual_stack::DualStack;

use crate::directory::{Directory, DirectoryEntry, NameKind};
use crate::node_networks::NodeNetworks;

/// An endpoint that has the queried name.
struct Match<'a> {
    address: Ipv4Addr,
    entry: &'a DirectoryEntry,
    kind: NameKind,
}

/// The DNS servers that resolve external names for a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Upstream {
    /// The name servers of its node.
    Node,
    /// The name servers in its spec.
    Task,
    /// None, because the task has no external access.
    Blocked,
}

impl NodeNetworks {
    /// Resolves a name on all networks of the task that has the address `client` on `network`.
    ///
    /// Returns `None` for an unknown name, and no addresses for a service without serving tasks. A
    /// task of that service gets its own address instead, so that its health check can pass.
    pub fn resolve(
        &self,
        network: NetworkId,
        client: Ipv4Addr,
        name: &str,
    ) -> Option<Vec<Ipv4Addr>> {
        let name = name.trim_end_matches('.').to_lowercase();
        let own = self.networks.get(&network)?.entries.get(&client);
        let stack = own.map(|own| &own.stack).filter(|stack| !stack.is_empty());
        let is_attached = own.is_some_and(DirectoryEntry::is_attachment);
        let mut ranked = Vec::new();
        for (order, directory) in self.networks_of(network, client).enumerate() {
            ranked.extend(directory.lookup(&name).map(|found| {
                let is_foreign = Some(&found.entry.stack) != stack;
                let is_host = found.kind == NameKind::Host;
                let is_idle_host = is_host && !found.entry.serves;
                let is_other_kind = found.entry.is_attachment() != is_attached;
                let rank = (is_foreign, is_host, is_idle_host, is_other_kind, order);
                let is_client = own.is_some_and(|own| own.task == found.entry.task);
                let fallback = found.fallback(is_client);
                (rank, (found.answer(), fallback))
            }));
        }
        let best = ranked.iter().map(|(rank, _)| *rank).min();
        let is_foreign = best.is_none_or(|(is_foreign, ..)| is_foreign);
        let reserves = |stack| self.networks_of(network, client).any(|d| d.reserves(stack, &name));
        if is_foreign && stack.map(String::as_str).is_some_and(reserves) {
            return Some(Vec::new());
        }
        let best = best?;
        let meant = ranked.into_iter().filter(|(rank, _)| *rank == best);
        let (serving, fallbacks): (Vec<_>, Vec<_>) = meant.map(|(_, answers)| answers).unzip();
        let serving: BTreeSet<_> = serving.into_iter().flatten().collect();
        let fallbacks: Vec<_> = fallbacks.into_iter().flatten().collect();
        let has_client = fallbacks.iter().any(|(is_client, _)| *is_client);
        let fallbacks = fallbacks.into_iter();
        let fallbacks = fallbacks.filter(|(is_client, _)| *is_client == has_client);
        Some(if serving.is_empty() {
            fallbacks.map(|(_, address)| address).collect()
        } else {
            serving.into_iter().collect()
        })
    }

    /// Returns the upstream servers of a client. An unknown address on an internal network gets
    /// none, because a container can spoof its address.
    pub fn upstream(&self, network: NetworkId, client: Ipv4Addr) -> Upstream {
        let Some(here) = self.networks.get(&network) else {
            return Upstream::Blocked;
        };
        let entry = here.entries.get(&client);
        let mut networks = self.networks_of(network, client);
        let is_inside = networks.all(|directory| directory.network.spec.internal);
        match entry {
            _ if is_inside => Upstream::Blocked,
            Some(entry) if entry.has_nameservers => Upstream::Task,
            _ => Upstream::Node,
        }
    }

    /// Resolves an address to a name. The name matches the one that the engine returns for local
    /// containers, for which it does not query the cluster.
    pub fn name_of(
        &self,
        network: NetworkId,
        client: Ipv4Addr,
        address: Ipv4Addr,
    ) -> Option<String> {
        self.networks_of(network, client).find_map(|directory| {
            let entry = directory.entries.get(&address)?;
            Some(entry.reverse_name(&directory.network))
        })
    }

    /// Maps the addresses on dual-stack networks to IPv6, and drops the others.
    pub fn ipv6_of(&self, addresses: &[Ipv4Addr]) -> Vec<Ipv6Addr> {
        let networks: Vec<_> = self.dual_stacks().collect();
        let ipv6 = |address: &Ipv4Addr| networks.iter().find_map(|dual| dual.ipv6_of(*address));
        addresses.iter().filter_map(ipv6).collect()
    }

    /// Maps an address on a dual-stack network to IPv4.
    pub fn ipv4_of(&self, address: Ipv6Addr) -> Option<Ipv4Addr> {
        self.dual_stacks().find_map(|dual| dual.ipv4_of(address))
    }

    fn dual_stacks(&self) -> impl Iterator<Item = DualStack> {
        self.networks.values().filter_map(|d| d.network.dual_stack())
    }

    /// Returns `network`, then the client's other networks.
    fn networks_of(
        &self,
        network: NetworkId,
        client: Ipv4Addr,
    ) -> impl Iterator<Item = &Directory> {
        let here = self.networks.get(&network);
        let own = here.and_then(|here| here.entries.get(&client));
        let others = self.networks.values().filter(move |other| {
            other.network.id != network && own.is_some_and(|own| other.has_task_of(own))
        });
        here.into_iter().chain(others).map(|directory| &**directory)
    }
}

impl Directory {
    /// Whether a service of `stack` reserves a lowercase name on this network.
    fn reserves(&self, stack: &str, name: &str) -> bool {
        let name = name.strip_prefix("tasks.").unwrap_or(name);
        let mut own = self.reserved.values().filter(|names| names.stack == stack);
        own.any(|reserved| reserved.names.iter().any(|known| known == name))
    }

    fn has_task_of(&self, entry: &DirectoryEntry) -> bool {
        if entry.is_attachment() {
            let mut found = self.lookup(&entry.container);
            return found
                .any(|m| m.entry.node == entry.node && m.entry.container == entry.container);
        }
        let name = entry.name.to_lowercase();
        self.lookup(&name).any(|m| m.entry.task == entry.task)
    }

    /// Returns the endpoints that have a lowercase name.
    fn lookup(&self, name: &str) -> impl Iterator<Item = Match<'_>> {
        let network = self.network.spec.annotations.name.to_lowercase();
        let bare = || name.strip_suffix(&network)?.strip_suffix('.');
        let known = self.names.get(name).or_else(|| self.names.get(bare()?));
        known.into_iter().flatten().filter_map(|(address, kind)| {
            Some(Match { address: *address, entry: self.entries.get(address)?, kind: *kind })
        })
    }
}

impl Match<'_> {
    /// Returns the address that this endpoint offers while no task serves, and whether it replaces
    /// the others because it is the client's own.
    fn fallback(&self, is_client: bool) -> Option<(bool, Ipv4Addr)> {
        let is_own = is_client && self.kind == NameKind::Service;
        (is_own || self.entry.is_fallback).then_some((is_own, self.address))
    }

    /// Returns the address that this endpoint adds to the answer.
    fn answer(&self) -> Option<Ipv4Addr> {
        let serving = Some(self.address).filter(|_| self.entry.serves);
        match self.kind {
            NameKind::Task | NameKind::Host => Some(self.address),
            NameKind::AllTasks => serving,
            NameKind::Service => serving.map(|own| self.entry.virtual_ip.unwrap_or(own)),
        }
    }
}
