//! Chooses the subnet of the gateway bridge.
//!
//! The engine would take its first free range, which is usually 172.18.0.0/16. Compose files name
//! that range and its neighbors, and no task can be on two networks that overlap.

use bollard::models::{Ipam, IpamConfig};
use types::{Network, Subnet};

use crate::engine::Engine;

/// The end of the engine's default pools, so that no range is used which Docker would not use.
const CANDIDATES: [&str; 4] =
    ["192.168.208.0/20", "192.168.224.0/20", "192.168.144.0/20", "192.168.240.0/20"];

/// Returns the addresses of a new bridge for the tasks of `network`. With `None`, the engine
/// chooses, as it does if its administrator has configured the pools.
pub(crate) async fn choose(engine: &Engine, network: &Network) -> Option<Ipam> {
    let info = engine.docker().info().await.ok()?;
    if info.default_address_pools.is_some_and(|pools| !pools.is_empty()) {
        return None;
    }

    let mut taken = dataplane::routes();
    taken.extend(network.subnet().and_then(|config| config.subnet.parse::<Subnet>().ok()));

    let config =
        IpamConfig { subnet: Some(first_free(&taken)?.to_string()), ..IpamConfig::default() };
    Some(Ipam { config: Some(vec![config]), ..Ipam::default() })
}

fn first_free(taken: &[Subnet]) -> Option<Subnet> {
    CANDIDATES
        .iter()
        .filter_map(|text| text.parse::<Subnet>().ok())
        .find(|candidate| !taken.iter().any(|other| other.overlaps(*candidate)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn avoids_the_ranges_that_the_machine_uses() {
        let chosen = |taken: &str| first_free(&[taken.parse().unwrap()]).map(|s| s.to_string());

        assert_eq!(chosen("192.168.1.0/24").as_deref(), Some("192.168.208.0/20"));
        assert_eq!(chosen("192.168.210.0/24").as_deref(), Some("192.168.224.0/20"));
        assert_eq!(chosen("192.168.0.0/16"), None);
    }
}
