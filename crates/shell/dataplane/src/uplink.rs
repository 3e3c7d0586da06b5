//! External IPv6 connectivity for tasks on dual-stack networks.
//!
//! The engine's bridges have only IPv4, and cannot be changed while in use. Each task therefore
//! gets a routed veth pair, which disappears with its container. Its IPv6 address is mapped from
//! its IPv4 address on the engine's bridge, which is unique on the node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv4Addr;

use overlay::NodeNetworks;
use types::TaskId;

use crate::family::{Family, mapped};
use crate::host::{address_of, set_sysctl, word_after};
use crate::namespace::{CommandError, Namespace, Tool, on_own_thread};
use crate::process::Running;
use crate::reserved::{TUNNEL, UPLINK_PREFIX, connection_mark};

/// The name of the uplink's interface in the container.
const INNER: &str = "gw6";

/// The machine's address on each pair.
const ROUTER: &str = "fe80::1";

const TABLE: &str = "swarmd_uplink";

/// The uplinks of this node.
#[derive(Debug, Default)]
pub(crate) struct Uplinks {
    /// The tasks that have an uplink, with their process IDs.
    connected: BTreeMap<TaskId, i32>,
    is_prepared: bool,
}

impl Uplinks {
    /// Returns the tasks that have an uplink.
    pub(crate) fn tasks(&self) -> BTreeSet<TaskId> {
        self.connected.keys().copied().collect()
    }

    /// Creates the missing uplinks. One failure does not block the others.
    pub(crate) async fn apply(
        &mut self,
        attached: &NodeNetworks,
        running: &Running,
    ) -> Result<(), CommandError> {
        let wanted = tasks_needing_uplink(attached, running);
        self.connected.retain(|task, pid| wanted.get(task) == Some(pid));
        if !wanted.is_empty() && !self.is_prepared {
            on_own_thread(prepare_machine).await?;
            self.is_prepared = true;
        }

        let mut result = Ok(());
        for (task, pid) in wanted {
            if self.connected.contains_key(&task) {
                continue;
            }
            // A container without an address has exited.
            let Some(address) = address_of(pid).await else {
                continue;
            };

            match connect(pid, address).await {
                Ok(()) => {
                    self.connected.insert(task, pid);
                }
                Err(error) if address_of(pid).await.is_some() => result = Err(error),
                Err(_it_has_ended) => {}
            }
        }
        result
    }

    /// Makes the next [`Self::apply`] restore the rules, which a firewall may have removed.
    pub(crate) fn invalidate(&mut self) {
        self.is_prepared = false;
    }
}

/// Returns the process ID of each running task on a network with external IPv6.
fn tasks_needing_uplink(attached: &NodeNetworks, running: &Running) -> BTreeMap<TaskId, i32> {
    attached
        .networks
        .values()
        .filter(|directory| directory.network.has_external_ipv6())
        .flat_map(|directory| directory.entries().values())
        .filter_map(|entry| Some((entry.task, running.get(&entry.task)?.pid)))
        .collect()
}

/// Creates a container's veth pair, unless an earlier process completed it.
async fn connect(pid: i32, address: Ipv4Addr) -> Result<(), CommandError> {
    let container = Namespace::of_process(pid);
    let routes = || Tool::Ip6.run(&["route", "show", "default"]);
    if word_after(&container.within(routes).await?, "dev") == Some(INNER) {
        return Ok(());
    }

    let ipv6 = mapped(address);
    let outer = format!("{UPLINK_PREFIX}{:08x}", address.to_bits());
    on_own_thread(move || {
        // Remove an incomplete pair, or that of a container whose namespace is still being removed.
        Tool::Ip.try_script(&format!("link del {outer}\n"));
        let pair = format!("link add {outer} type veth peer name {INNER} netns {pid}\n");
        Tool::Ip.script(&pair)?;

        set_sysctl(&format!("ipv6/conf/{outer}/accept_ra"), "0")?;
        set_sysctl(&format!("ipv6/conf/{outer}/disable_ipv6"), "0")?;
        Tool::Ip6.script(&format!(
            "addr add {ROUTER}/64 dev {outer} nodad\n\
             link set {outer} up\n\
             route replace {ipv6}/128 dev {outer}\n"
        ))
    })
    .await?;

    let configure_container = move || {
        set_sysctl(&format!("ipv6/conf/{INNER}/disable_ipv6"), "0")?;
        Tool::Ip6.script(&format!(
            "addr add {ipv6}/128 dev {INNER} nodad\n\
             link set {INNER} up\n\
             route replace default via {ROUTER} dev {INNER}\n"
        ))
    };
    container.within(configure_container).await
}

/// Enables IPv6 forwarding for tasks and the routing mesh. Idempotent.
pub(crate) fn prepare_machine() -> Result<(), CommandError> {
    Tool::Nft.script(&rules())?;
    for rule in forward_matches() {
        // Append the rule, so that the engine's earlier rules still protect its own networks.
        if let Err(CommandError::Failed { .. }) = Tool::Ip6tables.run(&iptables_args("-C", &rule)) {
            Tool::Ip6tables.run(&iptables_args("-A", &rule))?;
        }
    }

    let forwarding = fs::read_to_string("/proc/sys/net/ipv6/conf/all/forwarding")?;
    if forwarding.trim() == "0" { start_forwarding() } else { Ok(()) }
}

/// Returns the nftables rules of the uplinks. They masquerade traffic from tasks, and forward to a
/// task only packets of established connections and of published ports.
fn rules() -> String {
    let tasks = Family::V6.subnet(Ipv4Addr::UNSPECIFIED, 0);
    let tunnels = Family::V6.subnet(Ipv4Addr::new(169, 254, 0, 0), 16);

    format!(
        "table ip6 {TABLE}\ndelete table ip6 {TABLE}\ntable ip6 {TABLE} {{\n\
         chain forward {{ type filter hook forward priority -1; \
         iifname \"{UPLINK_PREFIX}*\" fib saddr . iif oif missing drop; \
         oifname != \"{UPLINK_PREFIX}*\" accept; ct state established,related accept; \
         ct status dnat accept; drop; }}\n\
         chain leaving {{ type nat hook postrouting priority 100; \
         ip6 saddr {tasks} ip6 saddr != {tunnels} masquerade; }}\n\
         chain redirects {{ type filter hook output priority 0; \
         oifname \"{UPLINK_PREFIX}*\" icmpv6 type nd-redirect drop; }}\n\
         }}\n"
    )
}

/// Returns the matches that must be accepted if the `FORWARD` policy is `DROP`.
fn forward_matches() -> [String; 3] {
    [
        format!("-i {UPLINK_PREFIX}+"),
        format!("-o {UPLINK_PREFIX}+"),
        format!("-m connmark --mark {}", connection_mark()),
    ]
}

fn iptables_args<'a>(verb: &'a str, rule: &'a str) -> Vec<&'a str> {
    let words = ["-w", verb, "FORWARD"].into_iter().chain(rule.split(' '));
    words.chain(["-j", "ACCEPT"]).collect()
}

/// Turns forwarding on without making the machine a router between its own links, and without
/// costing it the default route that it has from router advertisements.
fn start_forwarding() -> Result<(), CommandError> {
    let interfaces = [&format!("{UPLINK_PREFIX}*"), TUNNEL, "docker*", "br-*"];
    let exemptions =
        interfaces.map(|name| format!("iifname \"{name}\" accept; oifname \"{name}\" accept;"));
    Tool::Nft.script(&format!(
        "table ip6 swarmd_no_router\ndelete table ip6 swarmd_no_router\n\
         table ip6 swarmd_no_router {{ chain forward {{ type filter hook forward priority 0; \
         {} drop; }}; }}\n",
        exemptions.join(" ")
    ))?;

    // A forwarding machine accepts router advertisements only with `accept_ra` set to 2.
    let routes = Tool::Ip6.run(&["route", "show", "default"])?;
    for device in routes.lines().filter_map(|line| word_after(line, "dev")) {
        let setting = format!("ipv6/conf/{device}/accept_ra");
        if fs::read_to_string(format!("/proc/sys/net/{setting}"))
            .is_ok_and(|value| value.trim() == "1")
        {
            set_sysctl(&setting, "2")?;
        }
    }

    set_sysctl("ipv6/conf/all/forwarding", "1")
}

/// Removes the uplink rules. IPv6 forwarding and the `swarmd_no_router` table that restricts it
/// remain, because other programs may rely on forwarding by now.
pub(crate) async fn remove() {
    let remove = || {
        Tool::Nft.run(&["delete", "table", "ip6", TABLE])?;
        for rule in forward_matches() {
            Tool::Ip6tables.run(&iptables_args("-D", &rule))?;
        }
        Ok(())
    };
    let _they_were_not_there = on_own_thread(remove).await;
}
