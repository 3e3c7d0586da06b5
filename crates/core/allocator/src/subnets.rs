//! Allocates the subnets and the VXLAN network identifier (VNI) of a new network.

use std::net::{IpAddr, Ipv6Addr};

use cluster_state::State;
use types::conditions::GatewayBridge;
use types::dual_stack::{DualStack, MESH_PREFIX};
use types::network::{IpFamily, IpamConfig, IpamOptions, MTU_OPTION, VNI_OPTION};
use types::subnet::number;
use types::{Driver, Entropy, Meta, Network, NetworkId, NetworkSpec, Subnet};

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
    /// The subnet is reserved, or the IPv6 subnet is incompatible with the IPv4 subnet.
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
    mut spec: NetworkSpec,
    entropy: &mut dyn Entropy,
) -> Result<Network, SubnetError> {
    if spec.ingress {
        spec.ipam = Some(crate::mesh::ipam());
    }

    let has_subnet = spec.ipam.iter().any(|ipam| !ipam.configs.is_empty());
    let is_left_to_engines = spec.is_local() && !has_subnet;
    let ipam = IpamOptions {
        driver: Some(Driver { name: "default".to_owned(), ..Driver::default() }),
        configs: if is_left_to_engines { Vec::new() } else { subnets(view, &spec, entropy)? },
    };

    let mut options = spec.driver.clone().unwrap_or_default().options;
    if !spec.is_local() {
        if let Some(mtu) = crate::mtu::reduced(view, &spec) {
            options.entry(MTU_OPTION.to_owned()).or_insert_with(|| mtu.to_string());
        }
        options.insert(VNI_OPTION.to_owned(), choose_vni(view, entropy).to_string());
    }

    Ok(Network {
        id: NetworkId::random(entropy),
        meta: Meta::default(),
        driver_state: Some(Driver { name: spec.driver_name().to_owned(), options }),
        spec,
        ipam: Some(ipam),
        pending_delete: false,
    })
}

/// Returns the IPv4 subnet of a new network, and then its IPv6 subnet if it is dual-stack.
fn subnets(
    view: &State,
    spec: &NetworkSpec,
    entropy: &mut dyn Entropy,
) -> Result<Vec<IpamConfig>, SubnetError> {
    let requested = || spec.ipam.iter().flat_map(|ipam| &ipam.configs);
    let requested_ipv4 = requested().find(|config| !config.is_ipv6());
    let requested_ipv6 = requested().find(|config| config.is_ipv6());

    let subnet = match requested_ipv4.and_then(|config| config.subnet.parse::<Subnet>().ok()) {
        // A task that has only internal networks has no interface on a gateway bridge.
        Some(subnet) if spec.is_local() || spec.ingress || spec.internal => {
            check_free(view, subnet)?
        }
        Some(subnet) => check_gateway_bridges(view, check_free(view, subnet)?)?,
        None => choose_ipv4(view)?,
    };
    debug_assert!(check_free(view, subnet).is_ok(), "subnets never overlap");
    let ipv4 = ipv4_config(subnet, requested_ipv4);
    let ipv6 = if spec.ipv6_enabled {
        Some(allocate_ipv6(view, subnet, &ipv4.gateway, requested_ipv6, entropy)?)
    } else {
        None
    };
    Ok([ipv4].into_iter().chain(ipv6).collect())
}

/// Completes the requested IPv4 settings. The default gateway is the subnet's first host address.
fn ipv4_config(subnet: Subnet, requested: Option<&IpamConfig>) -> IpamConfig {
    let mut config = IpamConfig {
        family: IpFamily::V4,
        subnet: subnet.to_string(),
        ..requested.cloned().unwrap_or_default()
    };
    if config.gateway.is_empty()
        && let Some(hosts) = subnet.hosts()
    {
        config.gateway = subnet.address(*hosts.start()).to_string();
    }
    config
}

/// The IPv6 subnet of a network with this IPv4 subnet and gateway.
fn allocate_ipv6(
    view: &State,
    ipv4: Subnet,
    ipv4_gateway: &str,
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
    let dual_stack = DualStack::new(ipv4, subnet)
        .ok_or_else(|| unfit(format!("it is smaller than {ipv4}; use a /64")))?;

    let derived_gateway = ipv4_gateway.parse().ok().and_then(|address| dual_stack.ipv6_of(address));
    let requested_gateway = requested.and_then(|config| config.gateway.parse::<Ipv6Addr>().ok());
    let gateway = derived_gateway.map(|address| address.to_string()).unwrap_or_default();
    if requested_gateway.is_some() && requested_gateway != derived_gateway {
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
fn subnets_in_use(view: &State) -> impl Iterator<Item = (Subnet, &Network)> {
    view.networks().iter().flat_map(|network| {
        let configs = network.ipam.iter().flat_map(|ipam| &ipam.configs);
        configs.filter_map(|config| Some((config.subnet.parse().ok()?, &**network)))
    })
}

fn check_free(view: &State, subnet: Subnet) -> Result<Subnet, SubnetError> {
    match subnets_in_use(view).find(|(other, _)| other.overlaps(subnet)) {
        None => Ok(subnet),
        Some((other, network)) => Err(SubnetError::Taken {
            subnet,
            other,
            network: network.spec.annotations.name.clone(),
        }),
    }
}

/// Refuses a subnet on which some node could start no task. That would otherwise show only when a
/// task gets there, perhaps at a failover.
fn check_gateway_bridges(view: &State, subnet: Subnet) -> Result<Subnet, SubnetError> {
    for node in view.nodes().iter() {
        for bridge in GatewayBridge::ALL {
            if let Some(taken) = node.conditions().subnet_of(bridge)
                && taken.overlaps(subnet)
            {
                let why = format!(
                    "node {} has {taken} on {}; choose another subnet, or drain the node and \
                     remove that bridge",
                    node.hostname(),
                    bridge.name
                );
                return Err(SubnetError::Unfit { subnet, why });
            }
        }
    }
    Ok(subnet)
}

/// Returns the first free subnet of the address pools, preferably one that no node has a route to.
fn choose_ipv4(view: &State) -> Result<Subnet, SubnetError> {
    let cluster = view.cluster();
    let mut pools = cluster.map_or_else(Vec::new, |cluster| cluster.default_address_pool.clone());
    if pools.is_empty() {
        pools.push(POOL_DEFAULT.to_owned());
    }
    let parsed_pools = || pools.iter().filter_map(|pool| pool.parse::<Subnet>().ok());
    let size = cluster
        .and_then(|cluster| u8::try_from(cluster.subnet_size).ok())
        .filter(|size| *size > 0)
        .unwrap_or(SUBNET_SIZE_DEFAULT);

    // Sort the routes and drop the nested ones, so that a binary search finds an overlap.
    let mut routes: Vec<_> =
        view.nodes().iter().flat_map(|node| node.conditions().routes()).collect();
    routes.sort_by_key(|route| (route.base(), route.prefix_len()));
    // A route that covers a whole pool does not help to choose among its subnets.
    routes.retain(|route| !parsed_pools().any(|pool| route.includes(pool)));
    routes.dedup_by(|inner, outer| outer.includes(*inner));
    let is_routed = |subnet: &Subnet| {
        let next = routes.partition_point(|route| route.last() < number(subnet.base()));
        routes.get(next).is_some_and(|route| route.overlaps(*subnet))
    };

    let taken: Vec<Subnet> = subnets_in_use(view).map(|(subnet, _)| subnet).collect();
    let node_addresses: Vec<IpAddr> =
        view.nodes().iter().filter_map(|node| node.status.ip()).collect();
    let is_free = |subnet: &Subnet| {
        !taken.iter().any(|other| other.overlaps(*subnet))
            && !node_addresses.iter().any(|address| subnet.contains(*address))
            && check_gateway_bridges(view, *subnet).is_ok()
    };

    let candidates = || parsed_pools().flat_map(|pool| pool.parts(size));
    let unrouted = candidates().filter(|subnet| !is_routed(subnet));
    unrouted
        .chain(candidates())
        .find(is_free)
        .ok_or_else(|| SubnetError::Exhausted { pools: pools.join(", ") })
}

/// Picks a random VNI, so that a node that missed a network's removal does not confuse it with the
/// next network.
fn choose_vni(view: &State, entropy: &mut dyn Entropy) -> u32 {
    let is_taken = |vni: u32| view.networks().iter().any(|network| network.vni() == Some(vni));
    loop {
        let drawn = entropy.below(VNI_COUNT.into());
        let vni = VNI_MIN + u32::try_from(drawn).unwrap_or_default();
        debug_assert!(vni < 1 << 24, "it fits into the header of a tunnel");
        if !is_taken(vni) {
            return vni;
        }
    }
}
