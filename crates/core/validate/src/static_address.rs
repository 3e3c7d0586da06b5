//! Validates [static addresses](types::static_address). The same problems are errors for a required
//! address, and warnings for a preferred one.

use std::net::IpAddr;

use cluster_state::{Record, State};
use types::local_network::reported_subnets;
use types::network::{NetworkAttachmentConfig, ipv4_without_prefix};
use types::{Network, ServiceId, ServiceSpec, Subnet, Task, static_address};

use crate::problem::Check;

/// Rejects the required addresses that a service cannot have.
pub(crate) fn check(check: &mut Check, view: &State, id: Option<ServiceId>, spec: &ServiceSpec) {
    for request in requests(view, id, spec).filter(Request::is_required) {
        if let Err(why) = request.check() {
            check.fail(format_args!("task.networks[{}].addresses", request.index), why);
        }
    }
}

/// Warns of the preferred addresses that a service will not get.
pub(crate) fn warn(check: &mut Check, view: &State, id: Option<ServiceId>, spec: &ServiceSpec) {
    for request in requests(view, id, spec).filter(|request| !request.is_required()) {
        if let Err(why) = request.check() {
            check.fail(
                format_args!("task.networks[{}].addresses", request.index),
                format_args!("the cluster chooses another address, because {why}"),
            );
        }
    }
}

/// The addresses that a service asks for on one network.
struct Request<'a> {
    view: &'a State,
    service: Option<ServiceId>,
    spec: &'a ServiceSpec,
    index: usize,
    attachment: &'a NetworkAttachmentConfig,
    network: &'a Network,
}

fn requests<'a>(
    view: &'a State,
    service: Option<ServiceId>,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = Request<'a>> {
    spec.attachments().iter().enumerate().filter_map(move |(index, attachment)| {
        attachment.static_addresses().next()?;
        let network = view.attached_network(&attachment.target)?;
        Some(Request { view, service, spec, index, attachment, network })
    })
}

impl Request<'_> {
    fn is_required(&self) -> bool {
        self.attachment.requires_address(self.network)
    }

    fn check(&self) -> Result<(), String> {
        if let Some(obstacle) = static_address::obstacle(self.spec) {
            return Err(obstacle.to_owned());
        }

        for address in self.parse()? {
            self.check_subnet(address)?;
        }
        self.check_dual_stack()?;

        for address in self.attachment.occupied_addresses(self.network) {
            if let Some(holder) = self.holder_of(address) {
                let network = self.network.name();
                return Err(format!(
                    "{address} on network {network} is taken by {holder}; choose another address"
                ));
            }
        }
        Ok(())
    }

    fn parse(&self) -> Result<Vec<IpAddr>, String> {
        let mut addresses: Vec<IpAddr> = Vec::new();
        for text in self.attachment.static_addresses() {
            let address: IpAddr = text
                .parse()
                .map_err(|_| format!("{text:?} is not an IP address; write it like 10.0.0.5"))?;
            if addresses.iter().any(|earlier| earlier.is_ipv6() == address.is_ipv6()) {
                return Err(format!("a task has one address of each IP version; remove {text}"));
            }
            addresses.push(address);
        }
        Ok(addresses)
    }

    fn check_subnet(&self, address: IpAddr) -> Result<(), String> {
        if let Some(config) = &self.network.spec.config_from {
            let nodes = self.view.nodes().iter();
            let subnets: Vec<_> = nodes.flat_map(|node| reported_subnets(node, config)).collect();
            return match subnets.first() {
                Some(example) if !subnets.iter().any(|subnet| subnet.has_host(address)) => {
                    Err(format!(
                        "{address} is in no subnet of the config-only network {config}; choose an \
                     address in {example}"
                    ))
                }
                _ => Ok(()),
            };
        }

        let name = self.network.name();
        let mut configs = self.network.ipam.iter().flat_map(|ipam| &ipam.configs);
        let config = configs.find(|config| config.is_ipv6() == address.is_ipv6());
        match config.and_then(|config| config.subnet.parse::<Subnet>().ok()) {
            Some(subnet) if subnet.has_host(address) => Ok(()),
            Some(subnet) => Err(format!(
                "{address} is not a host address in subnet {subnet} of network {name}; choose one \
                 that is, or create the network with another subnet"
            )),
            None => Err(format!("network {name} has no subnet for {address}; create it with one")),
        }
    }

    /// On an overlay network, the IPv6 address of a task follows from its IPv4 address.
    fn check_dual_stack(&self) -> Result<(), String> {
        let (Some(chosen), Some(dual_stack), Some(config)) =
            (self.attachment.static_ipv6(), self.network.dual_stack(), self.network.subnet())
        else {
            return Ok(());
        };
        if self.network.spec.is_local() {
            return Ok(());
        }

        let Some(ipv4) = self.attachment.static_ipv4(self.network) else {
            return Err(format!(
                "{chosen} has no IPv4 address at the same offset in {}; choose a lower address",
                config.subnet
            ));
        };
        match dual_stack.ipv6_of(ipv4) {
            Some(derived) if derived != chosen => Err(format!(
                "the IPv6 address of {ipv4} is {derived}, not {chosen}; use that, or give only one \
                 of the two addresses"
            )),
            _ => self.check_subnet(ipv4.into()),
        }
    }

    /// Names what else has an address, or has chosen it.
    fn holder_of(&self, address: IpAddr) -> Option<String> {
        let Self { view, network, .. } = *self;
        let is_address = |text: &String| ipv4_without_prefix(text).map(IpAddr::V4) == Some(address);

        if let Some(config) = network.subnet() {
            if is_address(&config.gateway) {
                return Some("the gateway".to_owned());
            }
            if let Some((name, _)) = config.reserved.iter().find(|(_, text)| is_address(text)) {
                return Some(format!("the auxiliary address {name}"));
            }
        }
        if network.spec.is_local()
            && let Some(node) = view.nodes().iter().find(|node| node.status.ip() == Some(address))
        {
            return Some(format!("node {}", node.hostname()));
        }

        let has_address = |task: &Task| {
            let mut attachments = task.networks.iter().filter(|on| on.network.id == network.id);
            attachments.any(|attachment| attachment.addresses.iter().any(is_address))
        };
        let users = view.tasks().iter().filter(|task| has_address(task) && self.stays(task));
        if let Some(task) = users.min_by_key(|task| !self.is_own(task.service_id)) {
            let name = types::naming::task_name(task);
            return (!self.is_own(task.service_id)).then(|| format!("task {name}"));
        }

        view.services_using_network(network.id).find_map(|service| {
            let mut virtual_ips = service.endpoint.iter().flat_map(|end| &end.virtual_ips);
            if virtual_ips.any(|ip| ip.network_id == network.id && is_address(&ip.addr)) {
                return Some(format!("the virtual IP of service {}", service.name()));
            }
            let is_rival =
                !self.is_own(Some(service.id)) && self.chosen_by(&service.spec).contains(&address);
            is_rival.then(|| format!("service {}", service.name()))
        })
    }

    fn is_own(&self, service: Option<ServiceId>) -> bool {
        service.is_some() && service == self.service
    }

    /// Whether a task keeps its address: its service is neither removed nor moving to another one.
    fn stays(&self, task: &Task) -> bool {
        let is_wanted = task.service_id.is_none_or(|id| {
            self.view.services().get(id).is_some_and(|service| {
                let chosen = self.chosen_by(&service.spec);
                chosen.is_empty() || chosen == self.chosen_by(&task.service_spec)
            })
        });
        is_wanted && task.is_runnable() && !task.status.state.is_terminal()
    }

    fn chosen_by(&self, spec: &ServiceSpec) -> Vec<IpAddr> {
        requests(self.view, None, spec)
            .filter(|request| request.network.id == self.network.id)
            .flat_map(|request| request.attachment.occupied_addresses(self.network))
            .collect()
    }
}
