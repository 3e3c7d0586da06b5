//! Lets the node reach the tasks of sealed previews, which can then only answer it.
//!
//! Such a task starts with nothing but internal networks. [`connect`] puts a filter into its
//! network namespace, and only then adds a link to the node:
//!
//! ```text
//! proxy ── BRIDGE ── veth pair ── filter: only replies leave ── task
//! ```
//!
//! No packet can precede the filter, no firewall of the node can flush it, and it lasts as long as
//! the link. The engine knows nothing of the bridge, because it would resolve host names to
//! addresses on it. See `design/copies.md`.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use types::Subnet;
use types::conditions::GatewayBridge;
use types::network::ipv4_without_prefix;

use crate::host::{set_sysctl, word_after};
use crate::namespace::{CommandError, Namespace, Tool, on_own_thread};
use crate::script::mac;

const BRIDGE: &str = GatewayBridge::SEALED.name;

/// The container's end of its link.
const INNER: &str = "sealed0";

/// The node's address on the bridge, and its prefix length, if no private range is free.
const FALLBACK: (Ipv4Addr, u8) = (Ipv4Addr::new(169, 254, 32, 1), 20);

/// Returns the rules of a container. This hook also sees what the container would forward.
fn filter() -> String {
    format!(
        "table inet swarmd_sealed\ndelete table inet swarmd_sealed\n\
         table inet swarmd_sealed {{ chain replies {{ \
         type filter hook postrouting priority 0; \
         oifname \"{INNER}\" ct direction reply accept; oifname \"{INNER}\" drop; }}; }}\n"
    )
}

/// Returns the name of the bridge's end of a link. The link ends with its container, so the names
/// that exist tell which addresses are taken.
fn outer_name(address: Ipv4Addr) -> String {
    format!("veths{:08x}", address.to_bits())
}

/// Whether the node has the bridge. Unlike `/sys`, this directory follows the network namespace.
pub fn exists() -> bool {
    Path::new("/proc/sys/net/ipv4/conf").join(BRIDGE).exists()
}

/// Connects the container of a process to the node, unless it is connected. A new bridge gets the
/// subnet `free`. Calls must not overlap.
///
/// # Errors
/// If the kernel refuses. The container then has no link, or one behind the filter.
pub async fn connect(pid: i32, free: Option<Subnet>) -> Result<(), CommandError> {
    let bridge = on_own_thread(move || ensure_bridge(free)).await?;
    let container = Namespace::of_process(pid);
    if container.within(|| Ok(cidr_of(INNER).is_some())).await? {
        return Ok(());
    }

    let links = on_own_thread(|| Tool::Ip.run(&["-o", "link", "show", "type", "veth"])).await?;
    let full = || io::Error::other(format!("{BRIDGE} has no free address"));
    let address = free_address(bridge, &links).ok_or_else(full)?;
    let outer = outer_name(address);

    container.within(move || add_filtered_link(address)).await?;
    on_own_thread(move || Tool::Ip.script(&format!("link set {outer} master {BRIDGE} up\n")))
        .await?;

    // The address comes last, because it marks the link as complete.
    let prefix_len = bridge.prefix_len();
    let script = format!("link set {INNER} up\naddr add {address}/{prefix_len} dev {INNER}\n");
    container.within(move || Tool::Ip.script(&script)).await
}

/// Creates or completes the bridge, and returns its subnet.
fn ensure_bridge(free: Option<Subnet>) -> Result<Subnet, CommandError> {
    if !exists() {
        Tool::Ip.run(&["link", "add", BRIDGE, "type", "bridge"])?;
    }

    // Otherwise the containers of other stacks could connect to a preview, and skip its login.
    set_sysctl(&format!("ipv4/conf/{BRIDGE}/forwarding"), "0")?;

    let cidr = cidr_of(BRIDGE).map_or_else(|| add_node_address(free), Ok)?;
    let prefix_len = cidr.split_once('/').and_then(|(_, bits)| bits.parse().ok());
    let parts = ipv4_without_prefix(&cidr).zip(prefix_len);
    let subnet = parts.and_then(|(address, bits)| Subnet::of(address.into(), bits));
    subnet.ok_or_else(|| io::Error::other(format!("{BRIDGE} has the address {cidr}")).into())
}

/// Gives the bridge the first address of a subnet, and returns it with the prefix length.
fn add_node_address(free: Option<Subnet>) -> Result<String, CommandError> {
    let first = free.and_then(|subnet| Some((hosts(subnet).next()?, subnet.prefix_len())));
    let (address, prefix_len) = first.unwrap_or(FALLBACK);
    let cidr = format!("{address}/{prefix_len}");

    // Without a fixed hardware address, a bridge would take that of one of its ports.
    let mac = mac(address);
    let script = format!("link set {BRIDGE} address {mac} up\naddr add {cidr} dev {BRIDGE}\n");
    Tool::Ip.script(&script).map(|()| cidr)
}

/// Installs the filter in the current namespace, and then creates a link to the node's.
fn add_filtered_link(address: Ipv4Addr) -> Result<(), CommandError> {
    // The ID of a container that has just ended may already belong to a process of the node.
    let namespace_of = |process| Path::new("/proc").join(process).join("ns/net").metadata();
    if namespace_of("thread-self")?.ino() == namespace_of("self")?.ino() {
        return Err(io::Error::other("the container has no network namespace of its own").into());
    }

    Tool::Nft.script(&filter())?;
    Tool::Ip.try_script(&format!("link del {INNER}\n"));
    Tool::Ip.script(&format!(
        "link add {INNER} address {} type veth peer name {} netns {}\n",
        mac(address),
        outer_name(address),
        std::process::id()
    ))
}

fn hosts(subnet: Subnet) -> impl Iterator<Item = Ipv4Addr> {
    subnet.hosts().into_iter().flatten().filter_map(move |number| match subnet.address(number) {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    })
}

/// Returns the first address after the node's for which `links` has no name.
fn free_address(subnet: Subnet, links: &str) -> Option<Ipv4Addr> {
    hosts(subnet).skip(1).find(|address| !links.contains(&outer_name(*address)))
}

/// Returns the address of a device in the current namespace, with its prefix length.
fn cidr_of(device: &str) -> Option<String> {
    let shown = Tool::Ip.run(&["-4", "-o", "address", "show", "dev", device]).ok()?;
    word_after(&shown, "inet").map(str::to_owned)
}

/// Returns the address of a container on the bridge.
pub(crate) async fn address_of(pid: i32) -> Option<Ipv4Addr> {
    if !exists() {
        return None;
    }

    let cidr = Namespace::of_process(pid).within(|| Ok(cidr_of(INNER))).await.ok()??;
    ipv4_without_prefix(&cidr)
}

/// Removes the bridge, if the node has it.
pub(crate) async fn remove() {
    if exists() {
        let _best_effort = on_own_thread(|| Tool::Ip.run(&["link", "del", BRIDGE])).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_gets_an_address_that_neither_the_node_nor_a_link_has() {
        let subnet = "172.31.224.0/29".parse().unwrap();
        let links = "7: vethsac1fe002@if3: <UP>\n9: vethsac1fe004@if3: <UP>\n";
        assert_eq!(free_address(subnet, links), Some(Ipv4Addr::new(172, 31, 224, 3)));

        let all: String = hosts(subnet).skip(1).map(outer_name).collect();
        assert_eq!(free_address(subnet, &all), None);
    }
}
