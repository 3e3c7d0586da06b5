//! Service discovery: resolves DNS names on overlay networks.
//!
//! | Name | Resolves to |
//! |---|---|
//! | `web`, or an alias | the service's virtual IP, or all tasks that serve |
//! | `tasks.web`, also with an alias | all tasks that serve |
//! | `web.1` | the task in that slot, whether it serves or not |
//! | `shop-web-1` | the task in slot 1 of service `shop_web` of stack `shop` |
//! | `db-2`, `etcd2` | that member of a set, whether it serves or not |
//! | `web.1.9glogtc6m7sb…` | that task |
//! | a host name, a short container id | the tasks that have it and serve; if none does, all |
//! | the name or alias of a standalone container | all containers that have it |
//!
//! A task *serves* while it is running, is not asked to stop, and is either healthy on a node that
//! is not down or a last endpoint. While no task of a service serves, its name may lead to its
//! starting tasks; see [`DirectoryEntry::is_fallback`].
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

/// How well a match fits the client. The lowest rank wins, and the fields count in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Whether it is outside the stack of the client.
    is_foreign: bool,
    is_host: bool,
    is_idle_host: bool,
    /// Whether one of the two is a task, and the other a standalone container.
    is_other_kind: bool,
    network_order: usize,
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
        let client_entry = self.networks.get(&network)?.entries.get(&client);
        let stack = client_entry.map(|entry| &entry.stack).filter(|stack| !stack.is_empty());
        let is_attached = client_entry.is_some_and(DirectoryEntry::is_attachment);

        let mut candidates = Vec::new();
        for (network_order, directory) in self.networks_of(network, client).enumerate() {
            candidates.extend(directory.lookup(&name).map(|found| {
                let is_host = found.kind == NameKind::Host;
                let rank = Rank {
                    is_foreign: Some(&found.entry.stack) != stack,
                    is_host,
                    is_idle_host: is_host && !found.entry.serves,
                    is_other_kind: found.entry.is_attachment() != is_attached,
                    network_order,
                };
                (rank, found)
            }));
        }
        let best_rank = candidates.iter().map(|(rank, _)| *rank).min();

        // A name that the client's stack has reserved never leads to another stack.
        if best_rank.is_none_or(|rank| rank.is_foreign)
            && let Some(stack) = stack
            && self.networks_of(network, client).any(|directory| directory.reserves(stack, &name))
        {
            return Some(Vec::new());
        }

        let best_rank = best_rank?;
        candidates.retain(|(rank, _)| *rank == best_rank);
        let serving: BTreeSet<_> =
            candidates.iter().filter_map(|(_, found)| found.answer()).collect();
        if !serving.is_empty() && !is_own_failing_service(&candidates, client_entry) {
            return Some(serving.into_iter().collect());
        }

        // Among the fallbacks, the client itself is preferred.
        let mut fallbacks: Vec<_> = candidates
            .iter()
            .filter_map(|(_, found)| {
                found.fallback(client_entry.is_some_and(|entry| entry.task == found.entry.task))
            })
            .collect();
        if fallbacks.iter().any(|(is_client, _)| *is_client) {
            fallbacks.retain(|(is_client, _)| *is_client);
        }
        Some(fallbacks.into_iter().map(|(_, address)| address).collect())
    }

    /// Returns the upstream servers of a client. An unknown address on an internal network gets
    /// none, because a container can spoof its address.
    pub fn upstream(&self, network: NetworkId, client: Ipv4Addr) -> Upstream {
        let Some(here) = self.networks.get(&network) else {
            return Upstream::Blocked;
        };
        if self.networks_of(network, client).all(|directory| directory.network.spec.internal) {
            return Upstream::Blocked;
        }

        match here.entries.get(&client) {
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
    pub(crate) fn networks_of(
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
        self.owners(stack, name.strip_prefix("tasks.").unwrap_or(name)) > 0
    }

    /// Counts the services of `stack` that have a lowercase name on this network.
    fn owners(&self, stack: &str, name: &str) -> usize {
        let own = self.reserved.values().filter(|names| names.stack == stack);
        own.filter(|reserved| reserved.names.iter().any(|known| known == name)).count()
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
        let known = self.names.get_key_value(name).or_else(|| self.names.get_key_value(bare()?));
        known.into_iter().flat_map(move |(name, endpoints)| {
            endpoints.iter().filter_map(move |(address, kind)| {
                let entry = self.entries.get(address)?;
                let kind = if self.is_member_alias(entry, name) { NameKind::Task } else { *kind };
                Some(Match { address: *address, entry, kind })
            })
        })
    }

    /// Whether `name` is an alias of one member alone, such as its `hostname` or `container_name`.
    /// Its peers need that name while it does not serve.
    fn is_member_alias(&self, entry: &DirectoryEntry, name: &str) -> bool {
        let is_whole_service = entry.aliases.contains(&entry.member);
        is_whole_service && self.owners(&entry.stack, name) == 1
    }
}

/// Returns whether a name is that of the client's own service, and leads only to last endpoints. A
/// replacement whose check uses that name could otherwise never become healthy.
fn is_own_failing_service(
    candidates: &[(Rank, Match<'_>)],
    client: Option<&DirectoryEntry>,
) -> bool {
    let matches = || candidates.iter().map(|(_, found)| found);
    let is_client = |found: &Match<'_>| client.is_some_and(|entry| entry.task == found.entry.task);

    matches().any(|found| found.kind == NameKind::Service && is_client(found))
        && matches().any(|found| found.entry.serves)
        && matches().all(|found| !found.entry.serves || found.entry.is_fallback)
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
        let serving = self.entry.serves.then_some(self.address);
        match self.kind {
            NameKind::Task | NameKind::Host => Some(self.address),
            NameKind::AllTasks => serving,
            NameKind::Service => serving.map(|address| self.entry.virtual_ip.unwrap_or(address)),
        }
    }
}
