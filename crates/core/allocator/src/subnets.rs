//! What a new network gets: a subnet that no other has, and a number of its own on the wire.

use std::net::IpAddr;

use store::State;
use types::data_path::{ENCRYPTED_MTU, TrafficEncryption};
use types::network::{IpFamily, IpamConfig, IpamOptions, OVERLAY, VNI_OPTION};
use types::subnet::number;
use types::{Driver, Entropy, Meta, Network, NetworkId, NetworkSpec, Subnet, network_status};

/// Where subnets are cut from, and how long their prefix is, where the cluster says nothing
/// (SwarmKit's).
pub const POOL_DEFAULT: &str = "10.0.0.0/8";
/// Prefix length of those subnets.
pub const SUBNET_SIZE_DEFAULT: u8 = 24;

/// The first number that a network may have on the wire; Docker's own networks begin there too.
const VNI_MIN: u32 = 4_096;

/// Numbers have 24 bits (RFC 7348).
const VNI_COUNT: u32 = (1 << 24) - VNI_MIN;

/// Why a network cannot be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubnetError {
    /// Another network has addresses of the subnet that was asked for.
    #[error("subnet {subnet} overlaps with {other} of network {network}, choose another")]
    Taken {
        /// As asked for.
        subnet: Subnet,
        /// What it overlaps with.
        other: Subnet,
        /// Who has that.
        network: String,
    },
    /// Every subnet of the pools is in use.
    #[error("no subnet is left in {pools}, remove networks or choose one with --subnet")]
    Exhausted {
        /// The pools.
        pools: String,
    },
}

/// A new network, with what its driver needs and its addresses. What is asked for is taken as it
/// is; a subnet that is chosen holds no node and, while there is such a one, nothing that a node
/// has a route to.
///
/// # Errors
/// If the subnet is taken, or none is left.
pub fn settle(
    view: &State,
    spec: NetworkSpec,
    entropy: &mut dyn Entropy,
) -> Result<Network, SubnetError> {
    let asked = spec.ipam.iter().flat_map(|ipam| &ipam.configs).next();
    let asked_subnet = asked.and_then(|config| config.subnet.parse::<Subnet>().ok());
    let subnet = match asked_subnet {
        Some(subnet) => free(view, subnet)?,
        None => choose(view)?,
    };
    debug_assert!(free(view, subnet).is_ok(), "subnets never overlap");
    let gateway = subnet.hosts().map(|hosts| subnet.address(*hosts.start()));
    let mut config = IpamConfig {
        family: IpFamily::V4,
        subnet: subnet.to_string(),
        gateway: gateway.map_or_else(String::new, |gateway| gateway.to_string()),
        ..asked.cloned().unwrap_or_default()
    };
    if let Some(asked) = asked.filter(|asked| !asked.gateway.is_empty()) {
        config.gateway.clone_from(&asked.gateway);
    }
    let mut options = spec.driver.clone().unwrap_or_default().options;
    let mode = view.cluster().map(|cluster| cluster.traffic_encryption);
    // The mesh outlasts the setting, and fits its MTU to the tunnel by itself.
    if spec.is_encrypted() || (mode == Some(TrafficEncryption::On) && !spec.ingress) {
        let mtu = options.entry(types::network::MTU_OPTION.to_owned());
        mtu.or_insert_with(|| ENCRYPTED_MTU.to_string());
    }
    options.insert(VNI_OPTION.to_owned(), choose_vni(view, entropy).to_string());
    let driver = Driver {
        name: OVERLAY.to_owned(),
        options,
    };
    let ipam = IpamOptions {
        driver: Some(Driver {
            name: "default".to_owned(),
            ..Driver::default()
        }),
        configs: vec![config],
    };
    Ok(Network {
        id: NetworkId::random(entropy),
        meta: Meta::default(),
        spec,
        driver_state: Some(driver),
        ipam: Some(ipam),
        pending_delete: false,
    })
}

/// The subnets that networks have.
fn taken(view: &State) -> impl Iterator<Item = (Subnet, &Network)> {
    let networks = view.networks().iter();
    networks.filter_map(|n| Some((n.subnet()?.subnet.parse().ok()?, &**n)))
}

fn free(view: &State, subnet: Subnet) -> Result<Subnet, SubnetError> {
    match taken(view).find(|(other, _)| other.overlaps(subnet)) {
        None => Ok(subnet),
        Some((other, network)) => Err(SubnetError::Taken {
            subnet,
            other,
            network: network.spec.annotations.name.clone(),
        }),
    }
}

fn choose(view: &State) -> Result<Subnet, SubnetError> {
    let cluster = view.cluster();
    let mut pools = cluster.map_or_else(Vec::new, |c| c.default_address_pool.clone());
    if pools.is_empty() {
        pools.push(POOL_DEFAULT.to_owned());
    }
    let size = cluster.and_then(|c| u8::try_from(c.subnet_size).ok());
    let size = size.filter(|size| *size > 0).unwrap_or(SUBNET_SIZE_DEFAULT);
    let taken: Vec<Subnet> = taken(view).map(|(subnet, _)| subnet).collect();
    let nodes: Vec<IpAddr> = view.nodes().iter().filter_map(|n| n.status.ip()).collect();
    let mut routes: Vec<_> = view
        .nodes()
        .iter()
        .flat_map(|n| network_status::routes(n))
        .collect();
    routes.sort_by_key(|route| (route.base(), route.prefix_len()));
    let parsed = || pools.iter().filter_map(|pool| pool.parse::<Subnet>().ok());
    // A route to a whole pool speaks against none of its parts more than against another.
    routes.retain(|route| !parsed().any(|pool| route.includes(pool)));
    routes.dedup_by(|inner, outer| outer.includes(*inner));
    let is_routed = |part: &Subnet| {
        let next = routes.partition_point(|route| route.last() < number(part.base()));
        routes.get(next).is_some_and(|route| route.overlaps(*part))
    };
    let parts = || parsed().flat_map(|pool| pool.parts(size));
    let is_free = |part: &Subnet| {
        !taken.iter().any(|other| other.overlaps(*part))
            && !nodes.iter().any(|node| part.contains(*node))
    };
    let unrouted = parts().filter(|part| !is_routed(part));
    unrouted
        .chain(parts())
        .find(is_free)
        .ok_or_else(|| SubnetError::Exhausted {
            pools: pools.join(", "),
        })
}

/// Drawn at random, so that a node that did not hear of a network's end does not take the next one
/// for it.
fn choose_vni(view: &State, entropy: &mut dyn Entropy) -> u32 {
    let is_taken = |vni: u32| view.networks().iter().any(|n| n.vni() == Some(vni));
    loop {
        let drawn = entropy.below(VNI_COUNT.into());
        let vni = VNI_MIN + u32::try_from(drawn).unwrap_or_default();
        debug_assert!(vni < 1 << 24, "it fits into the header of a tunnel");
        if !is_taken(vni) {
            return vni;
        }
    }
}
