//! The addresses that a service with one replica chooses for its task.
//!
//! A *required* address is in the field `addresses` of an attachment. The leader rejects a spec
//! whose task cannot have it. A *preferred* one is in the driver option [`PREFERRED_OPTION`]. If it
//! is unusable, the leader warns and allocates another. Stack files only prefer their addresses,
//! because `docker stack deploy` ignores them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::network::NetworkAttachmentConfig;
use crate::service::UpdateOrder;
use crate::{Network, ServiceMode, ServiceSpec};

/// The driver option of an attachment that lists its preferred addresses, separated by spaces.
pub const PREFERRED_OPTION: &str = "swarmd.preferred-address";

impl NetworkAttachmentConfig {
    /// Returns the required addresses and then the preferred ones, as they were written.
    pub fn static_addresses(&self) -> impl Iterator<Item = &str> {
        let preferred = self.driver_attachment_opts.get(PREFERRED_OPTION).into_iter();
        let required = self.addresses.iter().map(String::as_str);
        required.chain(preferred.flat_map(|list| list.split_whitespace()))
    }

    /// Whether the task must not start with another address. That is always so on a local network,
    /// where clients have no name to connect to.
    pub fn requires_address(&self, network: &Network) -> bool {
        !self.addresses.is_empty() || network.spec.is_local()
    }

    /// Returns the chosen IPv4 address. A chosen IPv6 address alone stands for the IPv4 address
    /// that it [follows from](crate::dual_stack).
    pub fn static_ipv4(&self, network: &Network) -> Option<Ipv4Addr> {
        let given = self.static_addresses().find_map(|text| text.parse().ok());
        given.or_else(|| network.dual_stack()?.ipv4_of(self.static_ipv6()?))
    }

    /// Returns the chosen IPv6 address.
    pub fn static_ipv6(&self) -> Option<Ipv6Addr> {
        self.static_addresses().find_map(|text| text.parse().ok())
    }

    /// Returns the chosen addresses, and the IPv4 address that a chosen IPv6 address follows from.
    /// No other task may have any of them.
    pub fn occupied_addresses(&self, network: &Network) -> Vec<IpAddr> {
        let implied = self.static_ipv6().and_then(|ipv6| network.dual_stack()?.ipv4_of(ipv6));
        let chosen = self.static_addresses().filter_map(|text| text.parse().ok());
        chosen.chain(implied.map(IpAddr::V4)).collect()
    }

    /// Lets the cluster choose the addresses.
    pub fn clear_static_addresses(&mut self) {
        self.addresses.clear();
        self.driver_attachment_opts.remove(PREFERRED_OPTION);
    }
}

/// Whether a spec chooses an address on any network.
pub fn has_any(spec: &ServiceSpec) -> bool {
    spec.attachments().iter().any(|attachment| attachment.static_addresses().next().is_some())
}

/// Returns why two tasks of a spec may run at once, which rules out a static address.
pub fn obstacle(spec: &ServiceSpec) -> Option<&'static str> {
    let is_single = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas <= 1 && spec.options.autoscale.is_none(),
        ServiceMode::ReplicatedJob { total_completions, .. } => total_completions <= 1,
        ServiceMode::Global | ServiceMode::GlobalJob => false,
    };
    if !is_single {
        return Some(
            "only a single replica can have a static address; run one, or remove the address",
        );
    }

    let mut policies = spec.update.iter().chain(&spec.rollback);
    policies
        .any(|policy| policy.order == UpdateOrder::StartFirst)
        .then_some("start-first needs a second address; use stop-first, or remove the address")
}
