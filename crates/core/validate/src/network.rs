//! Networks and cluster volumes.

use std::ops::RangeInclusive;

use types::network::{
    ENCRYPTED_OPTION, INGRESS, IpamConfig, IpamOptions, MTU_OPTION, NODE_NETWORKS, OVERLAY,
};
use types::{Driver, NetworkSpec, Subnet, VolumeSpec};

use crate::names::check_name;
use crate::problem::{Check, Invalid};

/// Marks the networks that every node has; users may not set it.
const PREDEFINED_LABEL: &str = "com.docker.swarm.predefined";

/// Sizes of a network's largest packet in bytes: what every host must take (RFC 791), up to the
/// largest packet without the 50 bytes of VXLAN.
const MTU_RANGE: RangeInclusive<u16> = 576..=65_485;

/// Checks a network.
///
/// # Errors
/// If a field is wrong.
pub fn network(spec: &NetworkSpec) -> Result<(), Invalid> {
    let mut check = Check::default();
    check_name(&mut check, &spec.annotations);
    let name = spec.annotations.name.as_str();
    check.require(
        !NODE_NETWORKS.contains(&name) && name != INGRESS,
        "annotations.name",
        format_args!("{name} means another network already, choose another name"),
    );
    check.require(
        !spec.annotations.labels.contains_key(PREDEFINED_LABEL),
        "annotations.labels",
        format_args!("{PREDEFINED_LABEL} is set by the cluster only"),
    );
    check_driver(&mut check, spec.driver.as_ref());
    for (asked, field, text) in [
        (
            spec.ingress,
            "ingress",
            "that of the routing mesh is made by itself when a service needs it",
        ),
        (spec.ipv6_enabled, "ipv6_enabled", "only IPv4 is supported"),
        (
            spec.config_from.is_some(),
            "config_from",
            "a network takes its settings from this command only",
        ),
    ] {
        check.require(!asked, field, text);
    }
    check_ipam(&mut check, spec.ipam.as_ref());
    check.finish()
}

fn check_driver(check: &mut Check, driver: Option<&Driver>) {
    let Some(driver) = driver else { return };
    let name = driver.name.as_str();
    check.require(
        matches!(name, "" | OVERLAY),
        "driver.name",
        format_args!(
            "{name:?} does not reach across nodes, use overlay (each node has {} by itself)",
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
    check.require(
        !spec.driver.name.is_empty(),
        "driver.name",
        "a driver is required",
    );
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
    check.require(
        ipam.configs.len() <= 1,
        "ipam.configs",
        "a network has one subnet",
    );
    for (at, config) in ipam.configs.iter().enumerate() {
        check_subnet(check, &format!("ipam.configs[{at}]"), config);
    }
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
            format_args!(
                "{:?} is not a part of subnet {}",
                config.range, config.subnet
            ),
        );
    }
    let reserved = config.reserved.iter();
    let reserved = reserved.map(|(name, addr)| (format!("reserved[{name}]"), addr));
    let gateway = Some(("gateway".to_owned(), &config.gateway));
    let gateway = gateway.filter(|(_, addr)| !addr.is_empty());
    for (field, addr) in gateway.into_iter().chain(reserved) {
        check.require(
            addr.parse().is_ok_and(|addr| subnet.has_host(addr)),
            format_args!("{path}.{field}"),
            format_args!(
                "{addr:?} is not the address of a host in subnet {}",
                config.subnet
            ),
        );
    }
}
