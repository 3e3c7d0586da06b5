//! Creates the VXLAN device of the link, and reconciles its settings and peers.

use std::collections::BTreeMap;

use types::mtu::{ETHERNET, Encapsulation, WIREGUARD_BYTES};
use types::{NodeId, dual_stack};

use super::address::{INDEX, ip, mac};
use super::{Ends, Routes, filter};
use crate::host::{self, set_sysctl, word_after};
use crate::namespace::{
    CommandError, Tool, ensure_wireguard_namespace, on_own_thread, wireguard_namespace,
};
use crate::reserved::{REPLICATION_LINK as NAME, WIREGUARD};

/// What this process remembers of the device.
#[derive(Debug, Default)]
pub(super) struct Device {
    /// The rules that it has installed.
    filter: String,
}

impl Device {
    /// Creates or adopts the device. Without `routes`, the peers keep the routes that they have.
    pub(super) async fn apply(
        &mut self,
        ends: Ends,
        routes: Option<Routes>,
    ) -> Result<(), CommandError> {
        let local_node = ends.local_node;
        let namespace = ensure_wireguard_namespace().await?;

        // The MAC address shows whether an existing device was created for this node.
        let shown = on_own_thread(|| Ok(show().unwrap_or_default())).await?;
        if word_after(&shown, "link/ether") != Some(&mac(local_node)) {
            let _not_there = on_own_thread(delete).await;
            namespace.within(move || create(local_node)).await?;
            self.filter.clear();
        }

        let read = || Tool::Bridge.run(&["fdb", "show", "dev", NAME]);
        let forwarding = on_own_thread(read).await?;
        let routes = routes.unwrap_or_else(|| present_routes(&ends, &forwarding));

        // Update the filter before the peers, so that the device is never open without it.
        let rules = filter::rules(&routes);
        if rules != self.filter {
            let script = rules.clone();
            namespace.within(move || Tool::Nft.script(&script)).await?;
            self.filter = rules;
        }

        let tunnel_mtu = namespace.within(|| Ok(host::mtu_of(WIREGUARD))).await?;
        on_own_thread(move || {
            Tool::Bridge.script(&forwarding_changes(&forwarding, &routes))?;
            tune(local_node, mtu(tunnel_mtu))?;
            let neighbors = Tool::Ip6.run(&["neigh", "show", "dev", NAME])?;
            Tool::Ip6.script(&neighbor_changes(&neighbors, &ends))
        })
        .await
    }
}

fn show() -> Result<String, CommandError> {
    Tool::Ip.run(&["-o", "link", "show", "dev", NAME])
}

fn delete() -> Result<String, CommandError> {
    Tool::Ip.run(&["link", "del", NAME])
}

/// Whether the machine has the device.
pub(crate) async fn exists() -> bool {
    on_own_thread(show).await.is_ok()
}

/// Creates the device in the machine's namespace, with its socket in the current one.
fn create(local_node: NodeId) -> Result<(), CommandError> {
    Tool::Ip.script(&format!(
        "link add {NAME} index {INDEX} netns {} address {} \
         type vxlan id 1 dstport {} nolearning\n",
        std::process::id(),
        mac(local_node),
        filter::VXLAN_PORT
    ))
}

/// Returns the MTU that fits WireGuard's. The kernel removes IPv6 from a device below the minimum,
/// so on a very small link, the VXLAN packets are fragmented inside WireGuard instead.
fn mtu(tunnel_mtu: Option<u16>) -> u16 {
    let tunnel_mtu = tunnel_mtu.unwrap_or(ETHERNET - WIREGUARD_BYTES);
    let fitting = Encapsulation::Ipv4.path_mtu(tunnel_mtu);
    fitting.max(dual_stack::MTU_MIN)
}

/// Brings the device up with its MTU and its address.
fn tune(local_node: NodeId, mtu: u16) -> Result<(), CommandError> {
    let shown = show()?;
    if !shown.contains(&format!(" mtu {mtu} ")) || !shown.contains(",UP") {
        Tool::Ip.script(&format!(
            "link set {NAME} mtu {mtu}\nlink set {NAME} addrgenmode none\nlink set {NAME} up\n"
        ))?;
    }

    let address = format!("{}/64", ip(local_node));
    let addresses = Tool::Ip6.run(&["-o", "addr", "show", "dev", NAME])?;
    if !addresses.contains(&address) {
        // The machine may have IPv6 switched off for new interfaces.
        set_sysctl(&format!("ipv6/conf/{NAME}/disable_ipv6"), "0")?;
        Tool::Ip6.script(&format!("addr add {address} dev {NAME} nodad\n"))?;
    }
    Ok(())
}

/// Maps the first word of each line to the word after `key`.
fn parse_entries<'a>(shown: &'a str, key: &str) -> BTreeMap<&'a str, &'a str> {
    let entry = |line: &'a str| Some((line.split(' ').next()?, word_after(line, key)?));
    shown.lines().filter_map(entry).collect()
}

/// Returns the routes to the peers that the output of `bridge fdb show` contains.
fn present_routes(ends: &Ends, forwarding: &str) -> Routes {
    let applied = parse_entries(forwarding, "dst");
    let route = |node: &NodeId| Some((*node, applied.get(mac(*node).as_str())?.parse().ok()?));
    ends.peers.iter().filter_map(route).collect()
}

/// Returns the `bridge` script that turns the shown forwarding entries into `routes`.
fn forwarding_changes(shown: &str, routes: &Routes) -> String {
    let wanted = routes.iter().map(|(node, to)| (mac(*node), to.to_string()));
    diff_script(
        &parse_entries(shown, "dst"),
        &wanted.collect(),
        |mac| format!("fdb del {mac} dev {NAME}\n"),
        |mac, to| format!("fdb replace {mac} dev {NAME} dst {to}\n"),
    )
}

/// Returns the `ip` script that makes the peers the only neighbors.
fn neighbor_changes(shown: &str, ends: &Ends) -> String {
    let neighbor = |node: &NodeId| (ip(*node).to_string(), mac(*node));
    diff_script(
        &parse_entries(shown, "lladdr"),
        &ends.peers.iter().map(neighbor).collect(),
        |ip| format!("neigh del {ip} dev {NAME}\n"),
        |ip, mac| format!("neigh replace {ip} lladdr {mac} dev {NAME} nud permanent\n"),
    )
}

/// Returns the commands that turn `applied` into `wanted`, with the removals first.
fn diff_script(
    applied: &BTreeMap<&str, &str>,
    wanted: &BTreeMap<String, String>,
    remove: impl Fn(&str) -> String,
    replace: impl Fn(&str, &str) -> String,
) -> String {
    let removals = applied.keys().filter(|key| !wanted.contains_key(**key)).map(|key| remove(key));
    let replacements = wanted
        .iter()
        .filter(|(key, value)| applied.get(key.as_str()) != Some(&value.as_str()))
        .map(|(key, value)| replace(key, value));
    removals.chain(replacements).collect()
}

/// Removes the device and its rules.
pub(super) async fn remove() {
    let _not_there = on_own_thread(delete).await;
    let clear = || Tool::Nft.script(&filter::no_rules());
    let _not_there = wireguard_namespace().within(clear).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(n: u128) -> NodeId {
        NodeId::from_u128(n).unwrap()
    }

    const FORWARDING: &str = "06:00:00:00:00:02 dst 100.64.0.2 link-netnsid 0 self permanent\n\
                              06:00:00:00:00:03 dst 100.64.0.3 link-netnsid 0 self permanent\n";

    #[test]
    fn without_routes_from_the_managers_only_former_peers_are_removed() {
        let ends = Ends { local_node: node(1), peers: [node(2), node(4)].into() };
        let routes = present_routes(&ends, FORWARDING);
        assert_eq!(
            forwarding_changes(FORWARDING, &routes),
            "fdb del 06:00:00:00:00:03 dev swarmd-mirror\n"
        );
    }

    #[test]
    fn only_a_changed_route_is_replaced() {
        let route = |n, last| (node(n), [100, 64, 0, last].into());
        assert_eq!(
            forwarding_changes(FORWARDING, &[route(2, 2), route(3, 9)].into()),
            "fdb replace 06:00:00:00:00:03 dev swarmd-mirror dst 100.64.0.9\n"
        );
    }

    #[test]
    fn the_mtu_fits_wireguard_down_to_the_minimum_of_ipv6() {
        let mtus = [None, Some(8_920), Some(1_370), Some(1_200)].map(mtu);
        assert_eq!(mtus, [1_370, 8_870, 1_320, 1_280]);
    }
}
