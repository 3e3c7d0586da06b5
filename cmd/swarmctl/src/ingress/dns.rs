//! `ingress dns …`: the zones in which the cluster writes address records and answers DNS-01.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use wire::swarm::v1::{
    AdoptDnsNameRequest, DnsName, DnsZone, IngressStatus, RemoveDnsZoneRequest, SetDnsZoneRequest,
};

use super::status;
use crate::client::{Client, call, call_within};
use crate::error::{CliError, Result};
use crate::listing::{table, time};
use crate::out;
use crate::out::listing::ListArgs;
use crate::wait::Wait;

const POLL_PERIOD: Duration = Duration::from_millis(500);

/// How long a command waits for the DNS provider.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(60);

/// How long `add` waits to show the first records.
const FIRST_RECORDS_TIMEOUT: Duration = Duration::from_secs(15);

/// Commands for DNS zones.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a DNS zone, or change its settings; omitted settings are kept
    Add(AddArgs),
    /// List the zones, and the records that the cluster manages
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove a zone from the cluster; its records stay at the provider
    #[command(alias = "remove")]
    Rm {
        /// Name of the zone
        zone: String,
    },
    /// Replace the existing A, AAAA and CNAME records of a routed host with managed ones
    Adopt {
        /// Host of a route
        host: String,
    },
}

/// The settings of a zone.
#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// Name of the zone at the provider, such as example.com
    zone: String,
    /// DNS provider: cloudflare, hetzner or rfc2136
    #[arg(long, value_name = "PROVIDER")]
    provider: Option<String>,
    /// Secret with the API token or the TSIG key; from then on, only managers can read it
    #[arg(long, value_name = "SECRET")]
    credentials: Option<String>,
    /// Primary name server for rfc2136, as HOST or HOST:PORT; for the others, another API URL
    #[arg(long, value_name = "ADDRESS")]
    server: Option<String>,
    /// Keep the A and AAAA records of routed hosts pointed at the working entry nodes
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    manage_records: Option<bool>,
    /// ACME challenge for the zone's hosts, unless a route names one (default http)
    #[arg(long, value_name = "TYPE", value_parser = ["http", "dns"])]
    challenge: Option<String>,
}

/// Runs an `ingress dns` subcommand.
pub(super) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Add(args) => add(client, args).await,
        Command::Ls(list) => show(&status(client).await?, &list),
        Command::Rm { zone } => {
            let request = RemoveDnsZoneRequest { zone: zone.clone() };
            call("remove the zone", client.ingress().remove_dns_zone(request)).await?;
            out::print(&format!("removed the zone {zone}; its records stay as they are"))
        }
        Command::Adopt { host } => adopt(client, host).await,
    }
}

/// Reads the zones until `is_done` accepts them or the time is up, and returns the last ones.
async fn wait(
    client: &Client,
    limit: Duration,
    is_done: impl Fn(&[DnsZone]) -> bool,
) -> Result<Vec<DnsZone>> {
    let mut wait = Wait::for_work("the update of the records").every(POLL_PERIOD).at_most(limit);
    loop {
        wait.pause().await;
        let zones = wait.ask(|| status(client)).await?.dns_zones;
        if is_done(&zones) || wait.is_over() {
            return Ok(zones);
        }
    }
}

async fn add(client: &Client, args: AddArgs) -> Result<()> {
    let request = SetDnsZoneRequest {
        zone: args.zone,
        provider: args.provider,
        server: args.server,
        credentials: args.credentials,
        manage_records: args.manage_records,
        prefer_dns_challenge: args.challenge.map(|kind| kind == "dns"),
    };
    let mut ingress = client.ingress();
    let added = call_within(PROVIDER_TIMEOUT, "add the zone", ingress.set_dns_zone(request));
    let name = added.await?.zone;
    out::print(&format!("the cluster can write to the zone {name}"))?;

    let is_pending = |name: &DnsName| name.addresses.is_empty() && name.problem.is_empty();
    let is_busy = |zone: &DnsZone| {
        zone.name == name && zone.problem.is_empty() && zone.names.iter().any(is_pending)
    };
    let zones = wait(client, FIRST_RECORDS_TIMEOUT, |zones| !zones.iter().any(is_busy)).await?;

    for zone in zones.iter().filter(|zone| zone.name == name) {
        for name in &zone.names {
            if !name.problem.is_empty() {
                out::note(&format!("warning: {}: {}", name.host, name.problem));
            } else if !name.addresses.is_empty() {
                out::print(&located(name))?;
            }
        }
        if !zone.problem.is_empty() {
            out::note(&format!("warning: {}", zone.problem));
        }
    }
    Ok(())
}

fn located(name: &DnsName) -> String {
    format!("{} is at {}", name.host, name.addresses.join(", "))
}

fn find<'a>(zones: &'a [DnsZone], host: &str) -> Option<(&'a DnsZone, &'a DnsName)> {
    let in_zone = |zone: &'a DnsZone| Some((zone, zone.names.iter().find(|n| n.host == host)?));
    zones.iter().find_map(in_zone)
}

async fn adopt(client: &Client, host: String) -> Result<()> {
    let mut ingress = client.ingress();
    let request = AdoptDnsNameRequest { host };
    let adopted =
        call_within(PROVIDER_TIMEOUT, "adopt the name", ingress.adopt_dns_name(request)).await?;

    let host = adopted.host;
    for record in adopted.records {
        out::print(&format!("replacing {host} {record}"))?;
    }

    let is_done = |zones: &[DnsZone]| {
        find(zones, &host).is_none_or(|(_, name)| !name.adopting || !name.problem.is_empty())
    };
    let zones = wait(client, PROVIDER_TIMEOUT, is_done).await?;

    let cause = match find(&zones, &host) {
        Some((_, name)) if !name.problem.is_empty() => name.problem.as_str(),
        Some((_, name)) if !name.adopting => return out::print(&located(name)),
        Some((zone, _)) if !zone.problem.is_empty() => zone.problem.as_str(),
        Some(_) => "the provider has not answered",
        None => "its route or its zone was removed",
    };
    Err(CliError::Failed(format!(
        "{host} is not adopted yet: {cause}\nhint: `swarmctl ingress dns ls` shows further attempts"
    )))
}

fn show(status: &IngressStatus, list: &ListArgs) -> Result<()> {
    let row = |zone: &DnsZone, name: &DnsName| -> Value {
        let problems: Vec<_> = [zone.problem.as_str(), name.problem.as_str()]
            .into_iter()
            .filter(|problem| !problem.is_empty())
            .collect();
        let reason = if !zone.manages_records {
            "records are not managed"
        } else if name.unrouted_at_ns == 0 {
            name.reason.as_str()
        } else {
            "it has no route, and is deleted after a day"
        };

        json!({
            "ID": zone.name,
            "Provider": zone.provider,
            "Server": zone.server,
            "Credentials": zone.credentials,
            "Challenge": if zone.prefers_dns_challenge { "dns" } else { "http" },
            "Host": name.host,
            "Addresses": name.addresses.join(", "),
            "Changed": match name.changed_at_ns {
                0 => String::new(),
                at => time(at),
            },
            "Reason": reason,
            "Problem": problems.join("; "),
        })
    };

    let mut rows = Vec::new();
    for zone in &status.dns_zones {
        rows.extend(zone.names.iter().map(|name| row(zone, name)));
        if zone.names.is_empty() {
            rows.push(row(zone, &DnsName::default()));
        }
    }

    let columns = &[
        ("ID", "ZONE"),
        ("Provider", "PROVIDER"),
        ("Host", "HOST"),
        ("Addresses", "ADDRESSES"),
        ("Changed", "CHANGED"),
        ("Reason", "REASON"),
        ("Problem", "PROBLEM"),
    ];
    table(columns, rows.into_iter(), list)
}

/// Adds a line for each zone to `ingress status`.
pub(super) fn summarize(status: &IngressStatus) {
    for zone in &status.dns_zones {
        let own = || zone.names.iter().filter(|name| !name.addresses.is_empty());
        let name = &zone.name;
        let provider = &zone.provider;
        let records = match own().max_by_key(|name| name.changed_at_ns) {
            None => String::new(),
            Some(last) => format!(
                "; managed names: {}; last change: {} ({}, {})",
                own().count(),
                located(last),
                time(last.changed_at_ns),
                last.reason
            ),
        };
        out::note(&format!("DNS zone: {name} at {provider}{records}"));
    }
    problems(status).for_each(|text| out::note(&format!("warning: {text}")));
}

/// Returns the first problem of each zone, other than a foreign name.
pub(super) fn problems(status: &IngressStatus) -> impl Iterator<Item = String> {
    status.dns_zones.iter().filter_map(|zone| {
        if !zone.problem.is_empty() {
            return Some(format!("DNS zone {}: {}", zone.name, zone.problem));
        }
        let mut managed = zone.names.iter().filter(|name| !name.addresses.is_empty());
        let name = managed.find(|name| !name.problem.is_empty())?;
        Some(format!("DNS name {}: {}", name.host, name.problem))
    })
}
