//! What files say about a bridge, and an overlay network can do without.

use std::net::Ipv6Addr;

use types::Subnet;
use types::dual_stack::DualStack;

use super::context::Context;
use crate::error::Result;
use crate::field::Field;

/// Whether a network can ignore a driver option without becoming more open than the file says.
/// Options that isolate containers, or that bind their ports to an address, are not harmless.
pub(super) fn is_harmless(option: &str, value: &str) -> bool {
    let is_true = matches!(value.to_ascii_lowercase().as_str(), "true" | "t" | "1");
    match option.strip_prefix("com.docker.network.").unwrap_or_default() {
        "bridge.name" | "bridge.default_bridge" | "enable_ipv6" | "container_iface_prefix" => true,
        "bridge.enable_icc" | "bridge.enable_ip_masquerade" | "enable_ipv4" => is_true,
        "bridge.host_binding_ipv4" => value == "0.0.0.0",
        "bridge.gateway_mode_ipv4" | "bridge.gateway_mode_ipv6" => value == "nat",
        _ => false,
    }
}

pub(super) fn warn_of_ignored(context: &Context<'_>, option: &str) {
    context.warn_together(
        format_args!("driver option {option}"),
        "ignored, because the network is not a bridge; check firewall rules that rely on it, and \
         remove it",
    );
}

/// Returns the IPv6 address that a task with this IPv4 address has on a declared overlay network,
/// if the file gives both subnets.
pub(super) fn derived_ipv6(network: &Field<'_>, ipv4: &str) -> Result<Option<Ipv6Addr>> {
    let Some(ipam) = network.get("ipam")? else {
        return Ok(None);
    };
    let subnets: Vec<Subnet> = ipam
        .items_of("config")?
        .iter()
        .filter_map(|config| config.value["subnet"].as_str()?.parse().ok())
        .collect();
    let [first, second] = subnets[..] else {
        return Ok(None);
    };

    let dual_stack = DualStack::new(first, second).or_else(|| DualStack::new(second, first));
    Ok(dual_stack.and_then(|dual_stack| dual_stack.ipv6_of(ipv4.parse().ok()?)))
}
