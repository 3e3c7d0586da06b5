//! Allocates the subnets and the VXLAN network identifier (VNI) of a new network.

use std::net::{IpAddr, Ipv6Addr};

use cluster_state::State;
use types::dual_stack::{DualStack, MESH_PREFIX};
use types::network::{IpFamily, IpamConfig, IpamOptions, MTU_OPTION, OVERLAY, VNI_OPTION};
use types::subnet::number;
use types::{Driver, Entropy, Meta, Network, NetworkId, NetworkSpec, Subnet, network_status};

/// The default address pool, as in SwarmKit.
pub const POOL_DEFAULT: &str = "10.0.0.0/8";
/// The default prefix length of subnets from the pool.
pub const SUBNET_SIZE_DEFAULT: u8 = 24;

/// The lowest VNI, as in Docker.
const VNI_MIN: u32 = 4_096;

/// A VNI has 24 bits (RFC 7348).
const VNI_COUNT: u32 = (1 << 24) - VNI_MIN;

/// The reason why a subnet cannot be allocated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubnetError {
    /// The requested subnet overlaps with another network.
    #[error("subnet {subnet} overlaps with {other} of network {network}, choose another")]
    Taken {
        /// The requested subnet.
        subnet: Subnet,
        /// What it overlaps with.
        other: Subnet,
        /// The name of the other network.
        network: String,
    },
    /// The IPv6 subnet is reserved, or incompatible with the IPv4 subnet.
    #[error("cannot use subnet {subnet}: {why}")]
    Unfit {
        /// The requested subnet.
        subnet: Subnet,
        /// What is wrong, and what to do.
        why: String,
    },
    /// Every subnet of the pools is in use.
    #[error("no subnet is left in {pools}, remove networks or choose one with --subnet")]
    Exhausted {
        /// The pools.
        pools: String,
    },
}

/// Creates a network object with its subnets and driver options. A requested subnet is used as
/// given. An automatic one contains no node address and, if possible, overlaps with no node's
/// routes.
///
/// # Errors
/// If the subnet is taken, or none is left.
pub fn allocate_network(
    view: &State,
    spec: NetworkSpec,
    entropy: &mut dyn Entropy,
) -> Result<Network, SubnetError> {
    let requested = || spec.ipam.iter().flat_map(|ipam| &ipam.configs);
    let (requested_ipv6, requested) =
        (requested().find(|c| c.is_ipv6()), requested().find(|c| !c.is_ipv6()));
    let requested_subnet = requested.and_then(|config| config.subnet.parse::<Subnet>().ok());
    let subnet = match requested_subnet {
        Some(subnet) => check_free(view, subnet)?,
        None => choose(view)?,
    };
    debug_assert!(check_free(view, subnet).is_ok(), "subnets never overlap");
    let gateway = subnet.hosts().map(|hosts| subnet.address(*hosts.start()));
    let mut config = IpamConfig {
        family: IpFamily::V4,
        subnet: subnet.to_string(),
        gateway: gateway.map_or_else(String::new, |gateway| gateway.to_string()),
        ..requested.cloned().unwrap_or_default()
    };
    if let Some(requested) = requested.filter(|requested| !requested.gateway.is_empty()) {
        config.gateway.clone_from(&requested.gateway);
    }
    let ipv6 = || allocate_ipv6(view, (subnet, &config.gateway), requested_ipv6, entropy);
    let ipv6 = spec.ipv6_enabled.then(ipv6).transpose()?;
    let mut options = spec.driver.clone().unwrap_or_default().options;
    if let Some(mtu) = crate::mtu::reduced(view, &spec) {
        let option = options.entry(MTU_OPTION.to_owned());
        option.or_insert_with(|| mtu.to_string());
    }
    options.insert(VNI_OPTION.to_owned(), choose_vni(view, entropy).to_string());
    let driver = Driver { name: OVERLAY.to_owned(), options };
    let ipam = IpamOptions {
        driver: Some(Driver { name: "default".to_owned(), ..Driver::default() }),
        configs: [config].into_iter().chain(ipv6).collect(),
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

/// The IPv6 subnet of a network with this IPv4 subnet and gateway.
fn allocate_ipv6(
    view: &State,
    (ipv4, gateway): (Subnet, &str),
    requested: Option<&IpamConfig>,
    entropy: &mut dyn Entropy,
) -> Result<IpamConfig, SubnetError> {
    let subnet = match requested.and_then(|config| config.subnet.parse().ok()) {
        Some(subnet) => check_free(view, subnet)?,
        None => choose_ipv6(view, entropy),
    };
    let unfit = |why: String| SubnetError::Unfit { subnet, why };
    if Subnet::of(MESH_PREFIX.into(), 96).is_some_and(|mesh| mesh.overlaps(subnet)) {
        return Err(unfit(format!("the routing mesh uses {MESH_PREFIX}/96")));
    }
    let dual = DualStack::new(ipv4, subnet);
    let dual = dual.ok_or_else(|| unfit(format!("it is smaller than {ipv4}; use a /64")))?;
    let gateway = gateway.parse().ok().and_then(|ipv4| dual.ipv6_of(ipv4));
    let requested_gateway = requested.and_then(|config| config.gateway.parse::<Ipv6Addr>().ok());
    let (is_other, gateway) = (
        requested_gateway.is_some() && requested_gateway != gateway,
        gateway.map(|ip| ip.to_string()).unwrap_or_default(),
    );
    if is_other {
        let why = format!("its gateway follows from the IPv4 gateway, and is {gateway}");
        return Err(unfit(why));
    }
    Ok(IpamConfig {
        family: IpFamily::V6,
        subnet: subnet.to_string(),
        gateway,
        ..IpamConfig::default()
    })
}

/// A /64 of unique local addresses with a random global ID (RFC 4193).
fn choose_ipv6(view: &State, entropy: &mut dyn Entropy) -> Subnet {
    loop {
        let bits = (0xfd << 120) | (u128::from(entropy.below(1 << 40)) << 80);
        let drawn = Subnet::of(Ipv6Addr::from_bits(bits).into(), 64);
        // Existing subnets are at most a /32 of this /8, so a collision is rare and the loop ends.
        if let Some(Ok(subnet)) = drawn.map(|subnet| check_free(view, subnet)) {
            return subnet;
        }
    }
}

/// The subnets that networks have.
fn taken(view: &State) -> impl Iterator<Item = (Subnet, &Network)> {
    view.networks().iter().flat_map(|network| {
        let configs = network.ipam.iter().flat_map(|ipam| &ipam.configs);
        configs.filter_map(|config| Some((config.subnet.parse().ok()?, &**network)))
    })
}

fn check_free(view: &State, subnet: Subnet) -> Result<Subnet, SubnetError> {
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
    let mut routes: Vec<_> = view.nodes().iter().flat_map(|n| network_status::routes(n)).collect();
    routes.sort_by_key(|route| (route.base(), route.prefix_len()));
    let parsed = || pools.iter().filter_map(|pool| pool.parse::<Subnet>().ok());
    // A route that covers a whole pool does not help to choose among its subnets.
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
        .ok_or_else(|| SubnetError::Exhausted { pools: pools.join(", ") })
}

/// Picks a random VNI, so that a node that missed a network's removal does not confuse it with the
/// next network.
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
