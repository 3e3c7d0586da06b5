//! Chooses the subnet of a gateway bridge.
//!
//! The engine would take its first free range, which is usually 172.18.0.0/16. Compose files name
//! that range and its neighbors, and no task can be on two networks that overlap.

use bollard::models::{Ipam, IpamConfig};
use types::{Network, Subnet};

use crate::engine::Engine;

/// Rarely used parts of the engine's default pools. All are in 172.16.0.0/12, which applications
/// trust as the range of their proxy.
const CANDIDATES: [&str; 6] = [
    "172.31.240.0/20",
    "172.31.224.0/20",
    "172.29.240.0/20",
    "172.29.224.0/20",
    "172.26.240.0/20",
    "172.26.224.0/20",
];

/// Returns the addresses of a new bridge for the tasks of `network`. With `None`, the engine
/// chooses, as it does if its administrator has configured the pools.
pub(crate) async fn choose(engine: &Engine, network: &Network) -> Option<Ipam> {
    let subnet = free(engine, network).await?;
    let config = IpamConfig { subnet: Some(subnet.to_string()), ..IpamConfig::default() };
    Some(Ipam { config: Some(vec![config]), ..Ipam::default() })
}

/// Returns a free candidate, unless the engine's administrator has configured other pools.
pub(crate) async fn free(engine: &Engine, network: &Network) -> Option<Subnet> {
    let info = engine.docker().info().await.ok()?;
    if info.default_address_pools.is_some_and(|pools| !pools.is_empty()) {
        return None;
    }

    let mut taken = dataplane::routes();
    taken.extend(network.subnet().and_then(|config| config.subnet.parse::<Subnet>().ok()));
    first_free(&taken)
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

        assert_eq!(chosen("172.31.16.0/20").as_deref(), Some("172.31.240.0/20"));
        assert_eq!(chosen("172.31.0.0/16").as_deref(), Some("172.29.240.0/20"));
    }

    #[test]
    fn stays_in_the_range_that_applications_trust_as_their_proxy() {
        assert_eq!(first_free(&["172.16.0.0/12".parse().unwrap()]), None);
    }
}
