//! The flags of `git add` and `git update` that concern builds.

use std::net::Ipv4Addr;
use std::time::Duration;

use clap::Args;
use types::Subnet;
use wire::swarm::v1 as pb;

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out::human;
use crate::parse::scalar;

const NANO_CPUS_PER_MILLI: u64 = 1_000_000;

/// Where a source builds, and within which limits.
#[derive(Debug, Default, PartialEq, Args)]
pub(super) struct BuilderArgs {
    /// Build the images of services with a build section on this node; '' ends that
    #[arg(long, value_name = "NODE")]
    build_on: Option<String>,
    /// Time limit of a build (default: 30m)
    #[arg(long, value_name = "DURATION", value_parser = crate::compose::seconds)]
    build_timeout: Option<Duration>,
    /// Memory limit of a build (default: 2GiB)
    #[arg(long, value_name = "SIZE", value_parser = scalar::size)]
    build_memory: Option<i64>,
    /// CPU limit of a build (default: 2)
    #[arg(long, value_name = "CPUS", value_parser = scalar::cpus)]
    build_cpus: Option<i64>,
    /// Disk space for the stack's builds, and for those of each branch (default: 20GiB)
    #[arg(long, value_name = "SIZE", value_parser = scalar::size)]
    build_disk: Option<i64>,
    /// Let builds reach a private address or subnet, such as that of a package mirror (may be
    /// repeated)
    #[arg(long, value_name = "SUBNET", value_parser = subnet)]
    build_allow: Vec<String>,
}

/// An empty value clears the list.
fn subnet(text: &str) -> Result<String, &'static str> {
    if text.is_empty() {
        return Ok(String::new());
    }
    let single = text.parse::<Ipv4Addr>().map(|address| Subnet::single(address.into()));
    let subnet = single.or_else(|_| text.parse());
    subnet.map(|subnet| subnet.to_string()).map_err(|_| "expected a subnet such as 10.1.0.0/16")
}

impl BuilderArgs {
    /// Returns the build node with the values of the flags, or `None` if none of them was given.
    pub(super) async fn apply_to(
        &self,
        client: &Client,
        current: Option<pb::GitBuilder>,
    ) -> Result<Option<pb::GitBuilder>> {
        if *self == Self::default() {
            return Ok(None);
        }

        let mut builder = current.unwrap_or_default();
        match self.build_on.as_deref() {
            Some("") => return Ok(Some(pb::GitBuilder::default())),
            Some(node) => builder.node_id = crate::resolve::node(client, node).await?.id,
            None if builder.node_id.is_empty() => {
                let text = "the source has no build node\nhint: add --build-on NODE";
                return Err(CliError::Usage(text.to_owned()));
            }
            None => {}
        }

        // Zero would mean the default, whereas the leader refuses 1.
        let amount = |given: Option<i64>| given.map(i64::unsigned_abs);
        for (given, limit) in [
            (self.build_timeout.map(|timeout| timeout.as_secs()), &mut builder.timeout_secs),
            (amount(self.build_memory), &mut builder.memory_bytes),
            (amount(self.build_cpus).map(|n| n / NANO_CPUS_PER_MILLI), &mut builder.milli_cpus),
            (amount(self.build_disk), &mut builder.disk_bytes),
        ] {
            *limit = given.map_or(*limit, |value| value.max(1));
        }
        if !self.build_allow.is_empty() {
            let subnets = self.build_allow.iter().filter(|subnet| !subnet.is_empty());
            builder.allowed_subnets = subnets.cloned().collect();
        }
        Ok(Some(builder))
    }
}

/// Describes a build node in one line.
pub(super) fn describe(builder: &pb::GitBuilder) -> String {
    let cpus = human::cpus((builder.milli_cpus * NANO_CPUS_PER_MILLI).cast_signed());
    let mut text = format!(
        "{} ({}, {} of memory, {cpus} CPUs, {} of disk)",
        builder.node_name,
        human::go_duration(Duration::from_secs(builder.timeout_secs)),
        human::bytes(builder.memory_bytes),
        human::bytes(builder.disk_bytes),
    );
    if !builder.allowed_subnets.is_empty() {
        text += &format!(", may reach {}", builder.allowed_subnets.join(", "));
    }
    text
}
