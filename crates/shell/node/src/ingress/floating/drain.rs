//! Delays new connections to a floating address just before a planned move.
//!
//! A move breaks the connections that are open. So the holder first ignores connection requests,
//! while the requests in progress finish. Clients repeat theirs, and then reach the successor.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ingress_entry::floating::DRAIN_TIME;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::sleep;
use types::ingress::address::{AddressAssignment, Duty};

/// The addresses that are being drained.
#[derive(Default)]
pub(super) struct Drains {
    begun: BTreeSet<IpAddr>,
    running: JoinSet<()>,
}

impl Drains {
    /// Drains an address once, when that becomes the node's duty.
    pub(super) fn follow(&mut self, assignments: &[AddressAssignment]) {
        while self.running.try_join_next().is_some() {}

        let draining = assignments.iter().filter(|assignment| assignment.duty == Duty::Drain);
        let wanted: BTreeSet<_> = draining.map(|assignment| assignment.address).collect();
        for address in wanted.difference(&self.begun) {
            self.running.spawn(delay_connections(*address));
        }
        self.begun = wanted;
    }
}

/// The kernel itself ends the delay, so the address also works again if the daemon dies.
async fn delay_connections(address: IpAddr) {
    let limit = DRAIN_TIME * 3;
    let seconds = limit.as_secs();
    let (family, kind) = if address.is_ipv4() { ("ip", "ipv4_addr") } else { ("ip6", "ipv6_addr") };
    let table = format!("{family} swarmd_drain_{}", address.to_string().replace(['.', ':'], "_"));

    nft(&format!(
        "add table {table}
         add set {table} delayed {{ type {kind}; flags timeout; }}
         add element {table} delayed {{ {address} timeout {seconds}s }}
         add chain {table} arriving {{ type filter hook prerouting priority raw; }}
         add rule {table} arriving {family} daddr @delayed tcp flags & (syn | ack) == syn drop"
    ))
    .await;
    sleep(limit).await;
    nft(&format!("delete table {table}")).await;
}

/// A failure only means that the move breaks more connections.
async fn nft(commands: &str) {
    tracing::debug!(program = "nft", commands, "running a program");

    let error = match Command::new("nft").arg(commands).output().await {
        Ok(output) if output.status.success() => return,
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(error, "cannot drain a floating address");
}
