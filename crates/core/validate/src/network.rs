//! Validates network and CSI volume specs.

use std::net::{IpAddr, Ipv6Addr};
use std::ops::RangeInclusive;

use types::dual_stack::MTU_MIN;
use types::network::{
    ENCRYPTED_OPTION, INGRESS, IpamConfig, IpamOptions, MTU_OPTION, NODE_NETWORKS, OVERLAY,
};
use types::{Driver, NetworkSpec, Subnet, VolumeSpec};

use crate::names::check_name;
use crate::problem::{Check, Invalid};

/// Marks the networks that every node has; users may not set it.
const PREDEFINED_LABEL: &str = "com.docker.swarm.predefined";

/// The valid MTUs: from the minimum of RFC 791 to the largest IP packet less 50 bytes for VXLAN.
const MTU_RANGE: RangeInclusive<u16> = 576..=65_485;

/// Limits the size of an IPv6 subnet, so that the cluster can still allocate others.
const IPV6_PREFIX_LEN_MIN: u8 = 32;

/// Checks a network.
///
/// # Errors
/// If a field is wrong.
pub fn network(spec: &NetworkSpec) -> Result<(), Invalid> {
    let mut check = Check::default();
    check_name(&mut check, &spec.annotations);
    let name = spec.annotations.name.as_str();
    check.require(
        !NODE_NETWORKS.contains(&name) && (name != INGRESS || spec.ingress),
        "annotations.name",
        format_args!("{name} means another network already, choose another name"),
    );
    check.require(
        !spec.annotations.labels.contains_key(PREDEFINED_LABEL),
        "annotations.labels",
        format_args!("{PREDEFINED_LABEL} is set by the cluster only"),
    );

    if spec.is_local() {
        crate::local_network::check_spec(&mut check, spec);
    } else {
        check_driver(&mut check, spec.driver.as_ref());
        check.require(
            spec.config_from.is_none(),
            "config_from",
            "an overlay network has one configuration for all nodes; use macvlan, ipvlan or bridge",
        );
    }
    if spec.ingress {
        check_ingress(&mut check, spec);
    }

    check_ipam(&mut check, spec.ipam.as_ref());
    check_ipv6(&mut check, spec);
    check.finish()
}

fn check_ingress(check: &mut Check, spec: &NetworkSpec) {
    let has_options = spec.driver.iter().any(|driver| !driver.options.is_empty());
    let has_flags = spec.internal || spec.attachable || spec.ipv6_enabled;
    check.require(
        !(spec.is_local() || spec.ipam.is_some() || has_options || has_flags),
        "ingress",
        "the network of the routing mesh is an overlay network with only a name and labels; it is \
         encrypted if the cluster encrypts all traffic",
    );
}

fn check_driver(check: &mut Check, driver: Option<&Driver>) {
    let Some(driver) = driver else { return };
    let name = driver.name.as_str();
    check.require(
        matches!(name, "" | OVERLAY),
        "driver.name",
        format_args!(
            "{name:?} is not supported, use overlay, macvlan, ipvlan or bridge (each node has {} \
             by itself)",
            NODE_NETWORKS.join(", ")
        ),
    );

    for (key, value) in &driver.options {
        let path = format!("driver.options[{key}]");
        match key.as_str() {
            MTU_OPTION => check.require(
                value.parse().is_ok_and(|mtu| MTU_RANGE.contains(&mtu)),
                path,
                format_args!("{value:?} is not a size between 576 and 65485 bytes"),
            ),
            ENCRYPTED_OPTION => {}
            _ => check.fail(
                path,
                format_args!("unknown; {ENCRYPTED_OPTION} and {MTU_OPTION} can be set"),
            ),
        }
    }
}

/// Checks a cluster volume.
///
/// # Errors
/// If a field is wrong.
pub fn volume(spec: &VolumeSpec) -> Result<(), Invalid> {
    let mut check = Check::default();
    check_name(&mut check, &spec.annotations);
    check.require(!spec.driver.name.is_empty(), "driver.name", "a driver is required");
    let (least, most) = (spec.required_bytes, spec.limit_bytes);
    check.require(
        least >= 0 && most >= 0 && (most == 0 || least <= most),
        "required_bytes",
        format_args!("{least} to {most} bytes is not a range of sizes"),
    );
    check.finish()
}

fn check_ipam(check: &mut Check, ipam: Option<&IpamOptions>) {
    let Some(ipam) = ipam else { return };
    let driver = ipam.driver.as_ref().map_or("", |driver| &driver.name);
    check.require(
        matches!(driver, "" | "default"),
        "ipam.driver.name",
        format_args!("{driver:?} is not supported, leave it out"),
    );

    let ipv6_count = ipam.configs.iter().filter(|config| config.is_ipv6()).count();
    check.require(
        ipv6_count <= 1 && ipam.configs.len() - ipv6_count <= 1,
        "ipam.configs",
        "a network has one subnet of each IP version",
    );

    for (index, config) in ipam.configs.iter().enumerate() {
        let path = format!("ipam.configs[{index}]");
        if config.is_ipv6() {
            check_ipv6_subnet(check, &path, config)
        } else {
            check_subnet(check, &path, config)
        }
    }
}

fn check_ipv6(check: &mut Check, spec: &NetworkSpec) {
    let mut configs = spec.ipam.iter().flat_map(|ipam| &ipam.configs);
    check.require(
        spec.ipv6_enabled || !configs.any(IpamConfig::is_ipv6),
        "ipv6_enabled",
        "it is required for an IPv6 subnet; add --ipv6",
    );
    let mtu = spec.driver.as_ref().and_then(|d| d.options.get(MTU_OPTION));
    let is_small = mtu.is_some_and(|mtu| mtu.parse().is_ok_and(|mtu: u16| mtu < MTU_MIN));
    check.require(
        !(spec.ipv6_enabled && is_small),
        format_args!("driver.options[{MTU_OPTION}]"),
        format_args!("IPv6 needs at least {MTU_MIN} bytes"),
    );
}

fn check_ipv6_subnet(check: &mut Check, path: &str, config: &IpamConfig) {
    let is_unicast = |subnet: &Subnet| match subnet.base() {
        // Excludes 0000::/8 (loopback and IPv4-mapped), link-local and multicast addresses.
        IpAddr::V6(base) => (0x0100..0xfe00).contains(&base.segments()[0]),
        IpAddr::V4(_) => false,
    };
    let subnet = config.subnet.parse::<Subnet>().ok();
    check.require(
        subnet.is_some_and(|s| is_unicast(&s) && s.prefix_len() >= IPV6_PREFIX_LEN_MIN),
        format_args!("{path}.subnet"),
        format_args!(
            "{:?} is not a unicast IPv6 subnet of /{IPV6_PREFIX_LEN_MIN} or less, such as \
             fd00:1::/64",
            config.subnet
        ),
    );

    check.require(
        config.gateway.is_empty() || config.gateway.parse::<Ipv6Addr>().is_ok(),
        format_args!("{path}.gateway"),
        format_args!("{:?} is not an IPv6 address", config.gateway),
    );
    check.require(
        config.range.is_empty() && config.reserved.is_empty(),
        path,
        "IPv6 addresses follow from the IPv4 addresses; set ranges and exclusions for those",
    );
}

fn check_subnet(check: &mut Check, path: &str, config: &IpamConfig) {
    let subnet = config.subnet.parse::<Subnet>().ok();
    let Some(subnet) = subnet.filter(|s| s.base().is_ipv4() && s.hosts().is_some()) else {
        return check.fail(
            format_args!("{path}.subnet"),
            format_args!(
                "{:?} is not an IPv4 subnet with room for hosts, such as 10.0.0.0/24",
                config.subnet
            ),
        );
    };

    if !config.range.is_empty() {
        let range = config.range.parse();
        check.require(
            range.is_ok_and(|range| subnet.includes(range)),
            format_args!("{path}.range"),
            format_args!("{:?} is not a part of subnet {}", config.range, config.subnet),
        );
    }

    let reserved = config.reserved.iter().map(|(name, addr)| (format!("reserved[{name}]"), addr));
    let gateway = (!config.gateway.is_empty()).then(|| ("gateway".to_owned(), &config.gateway));
    for (field, addr) in gateway.into_iter().chain(reserved) {
        check.require(
            addr.parse().is_ok_and(|addr| subnet.has_host(addr)),
            format_args!("{path}.{field}"),
            format_args!("{addr:?} is not the address of a host in subnet {}", config.subnet),
        );
    }
}
