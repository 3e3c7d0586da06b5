//! `ingress address …`: addresses that move to another entry node when their holder fails.

use std::net::IpAddr;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use types::Timestamp;
use types::ingress::address::Health;
use types::ingress::address::parse;
use wire::swarm::v1::{
    AddAddressRequest, AddressProvider, AddressStatus, IngressStatus, RemoveAddressRequest,
};

use super::status;
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::listing::{self, table};
use crate::out::listing::ListArgs;
use crate::out::{self, human};
use crate::wait::Wait;

/// How long `add` waits. The leader ends each of its two checks after 30 s.
const ADD_TIMEOUT: Duration = Duration::from_secs(90);

/// The number of hosts that a warning names.
const HOSTS_NAMED_MAX: usize = 3;

/// The hint for a host that depends on one machine.
pub(crate) const PROTECT_HOSTS: &str = "run `swarmctl ingress address add ADDRESS`, or let the \
    cluster manage the DNS records (`ingress dns add`)";

/// Commands for floating addresses.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Serve the ingress and published ports on an address that survives the loss of a node
    Add(AddArgs),
    /// List floating addresses with their holders
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove a floating address from the cluster and from its holder
    #[command(alias = "remove")]
    Rm {
        /// The floating address
        #[arg(value_parser = parse)]
        address: IpAddr,
    },
}

/// Flags of `ingress address add`.
#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// An unused IPv4 or IPv6 address in the subnet of the entry nodes, or one of the provider
    #[arg(value_parser = parse)]
    address: IpAddr,
    /// Let a provider route the address instead of announcing it on the link
    #[arg(long, value_parser = ["hetzner-cloud", "webhook"], ignore_case = true)]
    provider: Option<String>,
    /// Name of the secret with the provider's API token, or with a bearer token for the webhook
    #[arg(long, value_name = "SECRET", requires = "provider")]
    credentials: Option<String>,
    /// URL of the webhook, or of the provider's API if it is not the usual one
    #[arg(long, value_name = "URL", requires = "provider")]
    url: Option<String>,
}

pub(super) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Add(args) => add(client, args).await,
        Command::Ls(list) => show(&status(client).await?, &list),
        Command::Rm { address } => {
            remove(client, address).await?;
            out::print(&address.to_string())
        }
    }
}

async fn remove(client: &Client, address: IpAddr) -> Result<()> {
    let request = RemoveAddressRequest { address: address.to_string() };
    let mut ingress = client.ingress();
    call("remove the address", ingress.remove_address(request)).await.map(drop)
}

async fn find(client: &Client, address: IpAddr) -> Result<Option<AddressStatus>> {
    let mut all = status(client).await?.addresses.into_iter();
    Ok(all.find(|one| one.address == address.to_string()))
}

async fn add(client: &Client, args: AddArgs) -> Result<()> {
    let address = args.address;
    let is_new = find(client, address).await?.is_none();
    let request = AddAddressRequest {
        address: address.to_string(),
        provider: args.provider.map(|name| AddressProvider {
            name,
            credentials: args.credentials.unwrap_or_default(),
            url: args.url.unwrap_or_default(),
        }),
    };
    call("add the address", client.ingress().add_address(request)).await?;

    let status = wait(client, address).await?;
    let mut why = match status.problem.as_str() {
        "" => format!("it is still {}", status.state),
        problem => problem.to_owned(),
    };
    if !status.hint.is_empty() {
        why += &format!("\nhint: {}", status.hint);
    }

    match Health::from_name(&status.state) {
        Some(Health::Active) => {
            if !status.problem.is_empty() {
                out::note_with_hints(&format!("warning: {why}"));
            }
            out::print(&format!("{address} is on node {}", status.holder))
        }
        Some(Health::Paused) => Err(CliError::Failed(format!(
            "cannot resume {address}: {}\nhint: {}",
            status.reason, status.hint
        ))),
        Some(Health::Refused) => {
            if is_new {
                remove(client, address).await?;
            }
            Err(CliError::Failed(format!("cannot add {address}: {why}")))
        }
        _ => Err(CliError::Failed(format!("{address} was added, but does not answer yet: {why}"))),
    }
}

/// Waits until an address is in service or refused. Otherwise returns its last status.
async fn wait(client: &Client, address: IpAddr) -> Result<AddressStatus> {
    let mut wait = Wait::for_work(format!("the check of {address}")).at_most(ADD_TIMEOUT);
    loop {
        let Some(found) = wait.ask(|| find(client, address)).await? else {
            return Err(CliError::Failed(format!("{address} was removed meanwhile")));
        };
        // After a resume, "unavailable" lasts until the leader has chosen a holder.
        if matches!(
            Health::from_name(&found.state),
            Some(Health::Active | Health::Refused | Health::Paused | Health::Disabled)
        ) || !wait.try_again().await
        {
            return Ok(found);
        }
    }
}

fn last_change(address: &AddressStatus) -> String {
    let ago = human::ago(Timestamp(address.changed_at_ns), human::now());
    format!("{}: {}", ago.to_lowercase(), address.reason)
}

fn show(status: &IngressStatus, list: &ListArgs) -> Result<()> {
    let row = |address: &AddressStatus| {
        json!({
            "ID": address.address,
            "Provider": address.provider,
            "State": address.state,
            "Holder": address.holder,
            "Standby": address.standby.join(","),
            "LastChange": last_change(address),
            "ChangedAt": listing::time(address.changed_at_ns),
            "Problem": address.problem,
        })
    };

    let columns = &[
        ("ID", "ADDRESS"),
        ("Provider", "PROVIDER"),
        ("State", "STATE"),
        ("Holder", "HOLDER"),
        ("Standby", "STANDBY"),
        ("LastChange", "LAST CHANGE"),
    ];
    table(columns, status.addresses.iter().map(row), list)?;
    warn(problems(status));
    Ok(())
}

/// Describes each address in one line.
pub(crate) fn summaries(status: &IngressStatus) -> impl Iterator<Item = String> {
    status.addresses.iter().map(|address| {
        let place = match (address.state.as_str(), address.holder.as_str()) {
            (state, "") => state.to_owned(),
            (state, holder) if Health::from_name(state) == Some(Health::Active) => {
                format!("on {holder}")
            }
            (state, holder) => format!("{state}, holder {holder}"),
        };
        let change = last_change(address);
        format!("Floating address {}: {place} ({change})", address.address)
    })
}

/// Something that puts the site's address at risk.
pub(crate) struct Risk {
    /// Whether visitors are affected now.
    pub(crate) is_outage: bool,
    pub(crate) problem: String,
    pub(crate) hint: String,
}

fn problems(status: &IngressStatus) -> impl Iterator<Item = Risk> {
    let troubled = status.addresses.iter().filter(|a| !a.problem.is_empty());
    troubled.map(|address| Risk {
        is_outage: address.state == "unavailable",
        problem: format!("floating address {}: {}", address.address, address.problem),
        hint: address.hint.clone(),
    })
}

/// Returns the problems of the addresses, and the hosts that depend on one machine.
pub(crate) fn risks(status: &IngressStatus) -> impl Iterator<Item = Risk> {
    let hosts = &status.unprotected_hosts;
    let named = &hosts[..hosts.len().min(HOSTS_NAMED_MAX)];
    let subject = match (named, (status.unprotected_count as usize).saturating_sub(named.len())) {
        ([], _) => None,
        ([only], _) => Some(format!("{only} depends")),
        (_, 0) => Some(format!("{} depend", named.join(", "))),
        (_, more) => Some(format!("{} and {more} more depend", named.join(", "))),
    };
    let unprotected = subject.map(|subject| Risk {
        is_outage: false,
        problem: format!("{subject} on the one machine that DNS points at"),
        hint: PROTECT_HOSTS.to_owned(),
    });
    problems(status).chain(unprotected)
}

/// Prints each risk as a warning with its hint.
pub(super) fn warn(risks: impl Iterator<Item = Risk>) {
    for risk in risks {
        out::note(&format!("warning: {}", risk.problem));
        if !risk.hint.is_empty() {
            out::note(&format!("hint: {}", risk.hint));
        }
    }
}
