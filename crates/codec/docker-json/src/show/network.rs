//! A network as JSON, in the form that the attachments of tasks have.

use serde_json::{Value, json};
use wire::api::network_spec::ConfigFrom;
use wire::api::{IpamConfig, IpamOptions, Network, NetworkSpec};

use super::{Fields, annotations, begin, driver, each};

/// Renders a network.
pub fn network(network: &Network) -> Value {
    let whole = |given: &NetworkSpec| {
        spec(given)
            .with("IPAMOptions", ipam(&given.ipam.clone().unwrap_or_default()))
            .with("Scope", "swarm")
            .done()
    };
    begin(&network.id, network.meta.as_ref())
        .maybe("Spec", network.spec.as_ref().map(whole))
        .maybe("DriverState", network.driver_state.as_ref().map(driver))
        .maybe("IPAMOptions", network.ipam.as_ref().map(ipam))
        .done()
}

/// A spec without its addresses.
pub fn spec(spec: &NetworkSpec) -> Fields {
    let config_from =
        spec.config_from.as_ref().map(|ConfigFrom::Network(name)| json!({"Network": name}));
    annotations(spec.annotations.as_ref())
        .maybe("DriverConfiguration", spec.driver_config.as_ref().map(driver))
        .unless_empty("IPv6Enabled", spec.ipv6_enabled)
        .unless_empty("Internal", spec.internal)
        .unless_empty("Attachable", spec.attachable)
        .unless_empty("Ingress", spec.ingress)
        .maybe("ConfigFrom", config_from)
}

fn ipam(ipam: &IpamOptions) -> Value {
    let subnet = |config: &IpamConfig| {
        Fields::default()
            .unless_empty("Subnet", config.subnet.as_str())
            .unless_empty("Range", config.range.as_str())
            .unless_empty("Gateway", config.gateway.as_str())
            .done()
    };
    Fields::default()
        .with("Driver", driver(&ipam.driver.clone().unwrap_or_default()))
        .unless_empty("Configs", each(&ipam.configs, subnet))
        .done()
}
