//! `network …`: the networks of the cluster.

use clap::{Args, Subcommand};
use manager_client::network::{self, remove};
use rpc::Refusal;
use serde_json::{Value, json};
use tonic::Code;
use types::network::OVERLAY;
use wire::api;

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out::inspect::{self, InspectArgs, combine_errors};
use crate::out::listing::{ListArgs, Listing, Row};
use crate::parse::filter::Filters;
use crate::parse::keyed;
use crate::resolve::Named;
use crate::show::rows::short;
use crate::{list, out, resolve, show};

/// Commands about networks.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a network
    Create(CreateArgs),
    /// List networks
    #[command(alias = "list")]
    Ls(LsArgs),
    /// Show details of networks
    Inspect {
        /// Names or IDs
        #[arg(required = true, value_name = "NETWORK")]
        networks: Vec<String>,
        #[command(flatten)]
        args: InspectArgs,
    },
    /// Remove networks that no service uses
    #[command(alias = "remove")]
    Rm {
        /// Names or IDs
        #[arg(required = true, value_name = "NETWORK")]
        networks: Vec<String>,
    },
    /// Remove all networks that no service uses
    Prune(PruneArgs),
}

/// Flags of `network prune`.
#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    /// Remove only networks with this label: label=KEY[=VALUE] (may be repeated)
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
}

/// Flags of `network create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Network driver: overlay, macvlan, ipvlan or bridge
    #[arg(short, long, default_value = OVERLAY)]
    driver: String,
    /// Take the subnet and the options from this config-only network of each node
    #[arg(long, value_name = "NETWORK")]
    config_from: Option<String>,
    /// Scope; accepted for compatibility with Docker
    #[arg(long = "scope", value_name = "SCOPE", value_parser = ["swarm"])]
    _scope: Option<String>,
    /// Subnet, such as 10.1.0.0/24; with --ipv6, one of each IP version [default: chosen]
    #[arg(long, value_name = "CIDR")]
    subnet: Vec<String>,
    /// Allocate task addresses from this part of the subnet
    #[arg(long, value_name = "CIDR", requires = "subnet")]
    ip_range: Option<String>,
    /// Gateway and DNS server address [default: the first in the subnet]
    #[arg(long, value_name = "IP", requires = "subnet")]
    gateway: Option<String>,
    /// Address to exclude from allocation (may be repeated)
    #[arg(long = "aux-address", value_name = "NAME=IP", requires = "subnet")]
    aux_addresses: Vec<String>,
    /// Block external access
    #[arg(long)]
    internal: bool,
    /// Allow standalone containers to attach
    #[arg(long)]
    attachable: bool,
    /// Give tasks IPv6 addresses too, and open their published ports to IPv6 clients
    #[arg(long)]
    ipv6: bool,
    /// Label (may be repeated)
    #[arg(long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Driver option, such as com.docker.network.driver.mtu=8950 (may be repeated)
    #[arg(short, long = "opt", value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// Name
    pub name: String,
}

/// Flags of `network ls`.
#[derive(Debug, Args)]
pub(crate) struct LsArgs {
    #[command(flatten)]
    list: ListArgs,
}

/// Runs a `network` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Create(args) => create(client, args).await,
        Command::Ls(args) => ls(client, &args.list).await,
        Command::Prune(args) => prune(client, &args).await,
        Command::Inspect { networks, args } => {
            let mut found = Vec::new();
            for name in &networks {
                found.push(resolve::network(client, name).await.map(|n| to_json(&n)));
            }
            inspect::print(found, &args)
        }
        Command::Rm { networks } => {
            let mut errors = Vec::new();
            for name in &networks {
                match remove(client, name).await {
                    Ok(()) => out::print(name)?,
                    Err(error) => errors.push(error),
                }
            }
            combine_errors(errors)
        }
    }
}

/// Renders a network. Templates can also use the fields of `docker network inspect`.
fn to_json(network: &api::Network) -> Value {
    let mut shown = show::network(network);
    let spec = network.spec.clone().unwrap_or_default();
    for (name, value) in [
        ("Id", json!(network.id)),
        ("Name", json!(network.name())),
        ("Scope", json!("swarm")),
        ("Driver", json!(driver_name(network))),
        ("Internal", json!(spec.internal)),
        ("Ingress", json!(spec.ingress)),
        ("Attachable", json!(spec.attachable)),
        ("IPAM", json!({"Driver": "default", "Config": shown["IPAMConfigs"]})),
        ("Labels", show::texts(&spec.annotations.unwrap_or_default().labels)),
        ("Options", show::texts(&spec.driver_config.unwrap_or_default().options)),
    ] {
        shown[out::object::unprinted(name)] = value;
    }
    shown
}

fn driver_name(network: &api::Network) -> &str {
    network.driver_state.as_ref().map_or(OVERLAY, |driver| &driver.name)
}

async fn create(client: &Client, args: CreateArgs) -> Result<()> {
    out::print(&network::create(client, spec(args)?).await?)
}

/// Builds the spec from the flags.
fn spec(args: CreateArgs) -> Result<api::NetworkSpec> {
    let parse_pairs = |flag: &'static str, given: &[String]| {
        keyed::labels(given).map_err(|why| CliError::flag(flag, &given.join(" "), why))
    };

    let reserved = parse_pairs("aux-address", &args.aux_addresses)?;
    let config = |subnet| api::IpamConfig { subnet, ..api::IpamConfig::default() };
    let mut configs: Vec<_> = args.subnet.into_iter().map(config).collect();
    // `--ip-range`, `--gateway` and `--aux-address` apply to the IPv4 subnet.
    if let Some(ipv4) = configs.iter_mut().min_by_key(|c| c.subnet.contains(':')) {
        ipv4.range = args.ip_range.unwrap_or_default();
        ipv4.gateway = args.gateway.unwrap_or_default();
        ipv4.reserved = reserved;
    }

    Ok(api::NetworkSpec {
        annotations: Some(api::Annotations {
            name: args.name,
            labels: parse_pairs("label", &args.labels)?,
            ..api::Annotations::default()
        }),
        driver_config: Some(api::Driver {
            name: args.driver,
            options: parse_pairs("opt", &args.options)?,
        }),
        ipv6_enabled: args.ipv6,
        internal: args.internal,
        attachable: args.attachable,
        config_from: args.config_from.map(api::network_spec::ConfigFrom::Network),
        ipam: (!configs.is_empty()).then_some(api::IpamOptions { driver: None, configs }),
        ..api::NetworkSpec::default()
    })
}

async fn prune(client: &Client, args: &PruneArgs) -> Result<()> {
    let filters = api::list_networks_request::Filters {
        labels: Filters::parse(&args.filter, &["label"])?.labels("label")?,
        ..Default::default()
    };

    let question = "This removes all networks that no service uses. Continue?";
    if !args.force && !crate::confirm::ask(question) {
        return Err(CliError::Failed("nothing removed; --force does not ask".into()));
    }

    let mut errors = Vec::new();
    for network in list::networks(client, filters).await? {
        if network.spec.as_ref().is_some_and(|spec| spec.ingress) {
            continue;
        }

        // Attempt the removal, because only the leader can check atomically that the network is
        // unused.
        match remove(client, &network.id).await {
            Ok(()) => out::print(network.name())?,
            Err(CliError::Call {
                code: Code::FailedPrecondition | Code::NotFound,
                refusal,
                ..
            }) if refusal.is_none_or(|kind| kind == Refusal::StillInUse) => {}
            Err(CliError::NoSuch { .. }) => {}
            Err(error) => errors.push(error),
        }
    }
    combine_errors(errors)
}

async fn ls(client: &Client, args: &ListArgs) -> Result<()> {
    let given = Filters::parse(&args.filter, &["id", "name", "label", "driver", "scope"])?;
    let filters = api::list_networks_request::Filters {
        id_prefixes: given.get("id").to_vec(),
        name_prefixes: given.get("name").to_vec(),
        labels: given.labels("label")?,
        ..Default::default()
    };

    let mut networks = list::networks(client, filters).await?;
    let allows = |key: &str, value: &str| {
        given.get(key).is_empty() || given.get(key).iter().any(|wanted| wanted == value)
    };
    networks.retain(|network| allows("driver", driver_name(network)) && allows("scope", "swarm"));
    networks.sort_by(|a, b| a.name().cmp(b.name()));

    let row = |network: &api::Network| {
        let driver = network.driver_state.as_ref().map_or("", |d| d.name.as_str());
        let id = if args.no_trunc { network.id.clone() } else { short(&network.id) };
        Row::from_iter([
            ("ID".to_owned(), json!(id)),
            ("Name".to_owned(), json!(network.name())),
            ("Driver".to_owned(), json!(driver)),
            ("Scope".to_owned(), json!("swarm")),
        ])
    };

    let listing = Listing {
        columns: &[
            ("ID", "NETWORK ID"),
            ("Name", "NAME"),
            ("Driver", "DRIVER"),
            ("Scope", "SCOPE"),
        ],
        extra: &[],
        table: None,
        rows: networks.iter().map(row).collect(),
    };
    out::list(&listing, args)
}
