//! Lets the link's traffic pass the machine's firewall. No configuration file is changed.
//!
//! The firewall can trust the whole device, because [`super::filter`] has already checked each
//! packet.

use std::path::Path;

use crate::namespace::{CommandError, Tool};
use crate::reserved::REPLICATION_LINK as NAME;

/// The chains of `ip6tables`, with the option that names the device. If ufw is configured without
/// IPv6, it also drops outgoing packets.
const CHAINS: [(&str, &str); 2] = [("INPUT", "-i"), ("OUTPUT", "-o")];

const ZONE: &str = "--zone=trusted";

/// Opens ufw, other users of `ip6tables`, and firewalld, unless they are open.
pub(super) fn open() -> Result<(), CommandError> {
    let opened = CHAINS.into_iter().try_for_each(|(chain, option)| open_chain(chain, option));
    opened.and(open_firewalld())
}

fn open_chain(chain: &str, option: &str) -> Result<(), CommandError> {
    // A machine on which `ip6tables` does not work has no such rules.
    let Ok(rules) = Tool::Ip6tables.run(&["-w", "-S", chain]) else {
        return Ok(());
    };
    if is_open(&rules) {
        return Ok(());
    }

    let insert = ["-w", "-I", chain, option, NAME, "-j", "ACCEPT"];
    Tool::Ip6tables.run(&insert).map(drop)
}

/// Whether a chain has the link's rule, or accepts everything.
fn is_open(rules: &str) -> bool {
    let is_empty = rules.lines().count() == 1 && rules.trim_end().ends_with(" ACCEPT");
    is_empty || rules.contains(&format!(" {NAME} -j ACCEPT"))
}

/// The runtime directory of firewalld's systemd unit exists only while firewalld runs.
fn has_firewalld() -> bool {
    Path::new("/run/firewalld").exists()
}

fn open_firewalld() -> Result<(), CommandError> {
    if !has_firewalld() {
        return Ok(());
    }

    // `firewall-cmd` is slow to start, so look at its result first.
    let table = Tool::Nft.run(&["list", "table", "inet", "firewalld"]);
    if table.is_ok_and(|rules| rules.contains(NAME)) {
        return Ok(());
    }

    let Err(error) = Tool::FirewallCmd.run(&[ZONE, &format!("--change-interface={NAME}")]) else {
        return Ok(());
    };
    let is_running = Tool::FirewallCmd.run(&["--state"]).is_ok();
    if is_running { Err(error) } else { Ok(()) }
}

/// Reverts [`open`].
pub(super) fn close() {
    for (chain, option) in CHAINS {
        let _not_there = Tool::Ip6tables.run(&["-w", "-D", chain, option, NAME, "-j", "ACCEPT"]);
    }
    if has_firewalld() {
        let _not_there = Tool::FirewallCmd.run(&[ZONE, &format!("--remove-interface={NAME}")]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_chain_that_may_drop_packets_gets_a_rule() {
        assert!(is_open("-P INPUT ACCEPT\n"));
        assert!(is_open("-P INPUT DROP\n-A INPUT -i swarmd-mirror -j ACCEPT\n"));
        assert!(!is_open("-P INPUT DROP\n"));
        assert!(!is_open("-P INPUT ACCEPT\n-A INPUT -j REJECT\n"));
    }
}
