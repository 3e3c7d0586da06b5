//! `machine init` and `machine add`.

use docker_cli::parse::keyed;
use manager_client::client::Client;
use manager_client::endpoint::Endpoint;
use manager_client::error::{CliError, Result};
use manager_client::resolve::{self, Named};
use manager_client::{list, out};
use wire::api::{Node, NodeRole, NodeSpec};
use wire::swarm::v1::StatusResponse;

use crate::apply::{Machine, Values};
use crate::config::{Access, Config};
use crate::context::{self, Selection};
use crate::facts::Facts;
use crate::login::{Login, split_address};
use crate::plan::{Goal, Step};
use crate::ports::{self, Seed};
use crate::provider::inventory;
use crate::restore::{Restore, RestoreArgs};
use crate::session::Session;
use crate::source::SourceArgs;
use crate::{address, cluster, failed};

/// The default VXLAN port.
const VXLAN_PORT: u32 = 4789;

/// Flags of `machine init`.
#[derive(Debug, clap::Args)]
pub struct InitArgs {
    /// Name of the context for the new cluster (default: the host name)
    #[arg(long, value_parser = context::new_name)]
    pub(crate) name: Option<String>,
    /// Encrypt all overlay networks and the routing mesh with WireGuard
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set, require_equals = true)]
    #[arg(num_args = 0..=1, default_value = "true", default_missing_value = "true")]
    pub(crate) encrypt_traffic: bool,
    #[command(flatten)]
    pub(crate) common: Common,
    /// SSH login of the machine: root, or a user who can run sudo without a password
    #[arg(value_name = "USER@HOST")]
    pub(crate) login: Login,
    #[command(flatten)]
    pub(crate) restore: RestoreArgs,
}

/// Flags of `machine add`.
#[derive(Debug, clap::Args)]
pub struct AddArgs {
    /// Join as managers instead of workers
    #[arg(long)]
    pub(crate) manager: bool,
    /// Join as witnesses: managers that vote, and need no Docker because they run no tasks
    #[arg(long, conflicts_with = "manager")]
    pub(crate) witness: bool,
    #[command(flatten)]
    pub(crate) common: Common,
    /// SSH logins of the machines: root, or a user who can run sudo without a password
    #[arg(required = true, value_name = "USER@HOST")]
    pub(crate) logins: Vec<Login>,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Common {
    #[command(flatten)]
    pub(crate) source: SourceArgs,
    /// Address or network interface at which other nodes reach a manager (default: a private
    /// address)
    #[arg(long, value_name = "HOST|INTERFACE", value_parser = advertise_addr)]
    advertise_addr: Option<String>,
    /// Add a node label; repeatable
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = node_label)]
    labels: Vec<(String, String)>,
    /// Add an engine label, which the node reports about itself; repeatable
    #[arg(long = "engine-label", value_name = "KEY=VALUE", value_parser = engine_label)]
    engine_labels: Vec<String>,
    /// Check the machines and print the steps, without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
}

fn advertise_addr(text: &str) -> Result<String, &'static str> {
    match split_address(text) {
        Some((_, None)) => Ok(text.to_owned()),
        _ => Err("expected an IP address, a host name or a network interface, without a port"),
    }
}

/// Refuses a value that the leader would refuse only after the machine has been set up.
fn node_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = keyed::label(text)?;
    types::capacity::check_label(&key, &value)?;
    Ok((key, value))
}

/// The label becomes part of a quoted list, in a file that both a shell and systemd read.
fn engine_label(text: &str) -> Result<String, String> {
    if text.contains(|c: char| c.is_control() || matches!(c, ',' | '\'' | '\\')) {
        return Err("an engine label cannot contain a comma, an apostrophe or a backslash".into());
    }
    let (key, value) = node_label(text)?;
    Ok(format!("{key}={value}"))
}

/// Sets up the first machine of a cluster, and makes that cluster the current context.
pub(crate) async fn init(selection: &Selection, args: &InitArgs) -> Result<()> {
    let source = args.common.source.load()?;
    let proposed_name = match &args.name {
        Some(name) => Ok(name.clone()),
        None => context::new_name(&args.login.host().replace(':', "_")),
    };
    let name = proposed_name
        .map_err(|why| failed(format!("invalid context name: {why}"), "use --name"))?;
    context::check_free(&Config::load()?, &name, &args.login.url())?;
    let restore = args.restore.load()?;

    let mut machine = Machine::inspect(&args.login).await?;
    let goal = match &restore {
        Some(restore) => Goal::Restore { cluster: &restore.kit.cluster },
        None => Goal::Init,
    };
    let steps = machine.plan(&source, goal)?;
    if args.encrypt_traffic && restore.is_none() {
        check_wireguard(&machine)?;
    }
    if args.common.dry_run {
        machine.preview(&steps);
        return Ok(());
    }

    // Check that the context can be saved before creating the cluster.
    Config::update(|_| Ok(()))?;

    if let Some(id) = &machine.facts.cluster {
        machine.report(format_args!("is already in cluster {id}"));
    }
    let id = set_up_first_manager(&mut machine, &steps, args, restore.as_ref()).await?;
    let access = access(&machine);
    let client = Client::connect_remote(access.login.remote(access.sudo)?).await?;
    finish(&client, &machine, &id, &args.common).await?;

    Config::update(|config| {
        config.current = Some(name.clone());
        context::add(config, &name, access.context())
    })?;
    if selection.name(&Config::load()?) == name {
        out::print(&format!("The current context is now {name}."))?;
    } else {
        out::print(&format!(
            "Saved context {name}, but a local daemon or an environment variable takes precedence. \
             To reach this cluster, add --context {name}."
        ))?;
    }

    if restore.is_some() {
        out::note("hint: add more machines if the data needs them");
        out::note("hint: `swarmctl cluster recover` then restores the volumes");
    }
    Ok(())
}

/// Carries out the steps of `machine init`, and returns the ID of the node once it is ready.
async fn set_up_first_manager(
    machine: &mut Machine,
    steps: &[Step<'_>],
    args: &InitArgs,
    restore: Option<&Restore<'_>>,
) -> Result<String> {
    let engine_labels = args.common.engine_labels.join(",");
    let unlock_key = restore.map(Restore::unlock_key).unwrap_or_default();
    let values = Values {
        engine_labels: &engine_labels,
        unlock_key: &unlock_key,
        encrypts_traffic: args.encrypt_traffic,
        restore,
        ..Values::default()
    };

    for step in steps {
        let advertise_addr = match (step, &args.common.advertise_addr) {
            (Step::Init | Step::Restore, Some(given)) => given.clone(),
            (Step::Init | Step::Restore, None) => {
                choose_address(machine, args.encrypt_traffic).await?
            }
            _ => String::new(),
        };
        machine.apply(step, &Values { advertise_addr: &advertise_addr, ..values }).await?;
    }
    Ok(machine.wait(&values).await?.node)
}

/// Fails if a new machine lacks WireGuard and has no `apt-get` to install it.
fn check_wireguard(machine: &Machine) -> Result<()> {
    let facts = &machine.facts;
    let has_wireguard = facts.has("wg") && facts.has("wireguard-go");
    if has_wireguard || facts.has("apt-get") || facts.cluster.is_some() {
        return Ok(());
    }
    let cause = format!("{}: the machine cannot encrypt traffic", machine.login);
    let hint = "install wireguard-tools, and wireguard-go if the kernel has no WireGuard; or do \
                without encryption with --encrypt-traffic=false";
    Err(failed(cause, hint))
}

/// The value of `--advertise-addr`; empty to let the daemon follow its default route.
async fn choose_address(machine: &mut Machine, is_encrypted: bool) -> Result<String> {
    if !machine.facts.has("ip") {
        machine.facts = Facts::read(&machine.session).await?;
    }
    let Some(choice) = address::choose(&machine.facts) else {
        let cause = format!("{}: the machine has no IPv4 address", machine.login);
        return Err(failed(cause, "name its address with --advertise-addr"));
    };
    machine.report(format_args!("advertise {} ({})", choice.ip, choice.interface));
    if !is_encrypted {
        ports::warn_if_public(machine, choice.ip, VXLAN_PORT);
    }
    Ok(if choice.is_default { String::new() } else { choice.ip.to_string() })
}

fn access(machine: &Machine) -> Access {
    Access { login: machine.login.clone(), sudo: machine.facts.uses_sudo, manager_of: None }
}

/// Records the login of a node that has joined, and labels it.
async fn finish(client: &Client, machine: &Machine, id: &str, args: &Common) -> Result<Node> {
    let record = |manager_of| {
        let access = Access { manager_of, ..access(machine) };
        Config::update(|config| {
            config.record(id, access);
            Ok(())
        })
    };

    // Record the login before waiting, so that `machine rm` works even if the node never becomes
    // ready.
    record(None)?;
    inventory::record_node(&machine.login, id)?;
    let node = cluster::wait_until_ready(client, id).await?;
    // Commands do not fall back to a witness, which has no engine and may be far away.
    let is_witness = list::is_witness(&node);
    if node.role() == NodeRole::Manager && !is_witness {
        record(Some(cluster::status(client).await?.cluster_id))?;
    }

    if !args.labels.is_empty() {
        let add = |spec: &mut NodeSpec| {
            let labels = &mut spec.annotations.get_or_insert_default().labels;
            labels.extend(args.labels.iter().cloned());
        };
        cluster::change(client, id, "label", add).await?;
    }

    warn_of_missing_engine_labels(machine, &node, &args.engine_labels);

    let role =
        if is_witness { "witness".to_owned() } else { docker_cli::show::node::role(node.role()) };
    machine.report(format_args!("node {} is ready as a {role}", node.name()));
    if !machine.facts.has_systemd {
        out::note_with_hints(&format!(
            "warning: {} has no systemd, so the node does not start at boot\n\
             hint: have its init system run swarmd with the arguments run --detach",
            machine.login
        ));
    }
    Ok(node)
}

/// Engine labels are written only when a machine joins, and a flag of its daemon overrides them.
fn warn_of_missing_engine_labels(machine: &Machine, node: &Node, wanted: &[String]) {
    let Some(engine) = node.description.as_ref().and_then(|facts| facts.engine.as_ref()) else {
        return;
    };
    for (key, value) in wanted.iter().filter_map(|label| label.split_once('=')) {
        if engine.labels.get(key).is_none_or(|reported| reported != value) {
            out::note_with_hints(&format!(
                "warning: {}: the node does not report the engine label {key}={value}\n\
                 hint: add it to SWARMD_LABELS in /etc/default/swarmd, and restart the daemon",
                machine.login
            ));
        }
    }
}

/// Joins machines to the selected cluster. All are checked before the first is changed.
pub(crate) async fn add(selection: &Selection, args: &AddArgs) -> Result<()> {
    let source = args.common.source.load()?;
    let (endpoint, client) = selection.reach().await?;
    let status = cluster::status(&client).await?;
    let is_manager = args.manager || args.witness;
    let settings = resolve::current_cluster(&client).await?;
    let mut seed = describe_seed(&endpoint, &status, settings.vxlanudp_port).await?;
    seed.read_features(&client).await;

    let machines = inspect_all(args).await?;
    let nodes = list::nodes(&client, Vec::new()).await?;
    let node_ids: Vec<_> = nodes.into_iter().map(|node| node.id).collect();
    let manager = seed.machine.as_ref();
    let goal = Goal::Join {
        cluster: &status.cluster_id,
        nodes: &node_ids,
        clock_offset: manager.map_or(0, |(_, facts)| facts.clock_offset),
        is_witness: args.witness,
    };
    let plans =
        machines.iter().map(|machine| machine.plan(&source, goal)).collect::<Result<Vec<_>>>()?;

    // The login of an existing node is recorded at any level, because `machine upgrade` needs it.
    if plans.iter().any(|steps| steps.contains(&Step::Join)) {
        client.check_level("add a machine").await?;
    }
    if seed.is_encrypted && !args.witness {
        machines.iter().try_for_each(check_wireguard)?;
    }

    if args.common.dry_run {
        for (machine, steps) in machines.iter().zip(&plans) {
            machine.preview(steps);
        }
        return Ok(());
    }

    // Check that the logins can be saved before changing a machine.
    Config::update(|_| Ok(()))?;

    let tokens = settings.root_ca.and_then(|root| root.join_tokens).unwrap_or_default();
    let engine_labels = args.common.engine_labels.join(",");
    let values = Values {
        engine_labels: &engine_labels,
        advertise_addr: args.common.advertise_addr.as_deref().unwrap_or_default(),
        token: if is_manager { &tokens.manager } else { &tokens.worker },
        is_witness: args.witness,
        ..Values::default()
    };

    for (machine, steps) in machines.iter().zip(&plans) {
        let id = join(machine, steps, &seed, &values, is_manager).await?;
        let node = finish(&client, machine, &id, &args.common).await?;
        if args.manager && node.role() != NodeRole::Manager {
            let name = node.name();
            out::note(&format!("warning: node {name} was already a worker and was not promoted"));
        }
    }

    if is_manager {
        warn_if_two_managers(&client).await;
    }
    Ok(())
}

/// Takes the steps that join a machine, and returns the ID of its node.
async fn join(
    machine: &Machine,
    steps: &[Step<'_>],
    seed: &Seed,
    values: &Values<'_>,
    is_manager: bool,
) -> Result<String> {
    // Managers need each other's advertised addresses.
    let manager_addr = if !is_manager && steps.contains(&Step::CheckPorts) {
        ports::join_addr(machine, seed).await?
    } else {
        seed.addr.clone()
    };
    let values = Values { manager_addr: &manager_addr, ..*values };

    for step in steps {
        machine.apply(step, &values).await?;
        if *step == Step::CheckPorts && values.is_witness {
            ports::check_witness(machine, seed, &values).await?;
        } else if *step == Step::CheckPorts {
            ports::check(machine, seed, &values, is_manager).await?;
        }
    }
    Ok(machine.wait(&values).await?.node)
}

async fn inspect_all(args: &AddArgs) -> Result<Vec<Machine>> {
    let given = args.common.advertise_addr.as_deref().unwrap_or_default();
    if args.logins.len() > 1 && given.contains(['.', ':']) {
        let text = "several machines cannot advertise one address; name a network interface";
        return Err(CliError::Usage(text.into()));
    }
    let mut machines: Vec<Machine> = Vec::new();
    for login in &args.logins {
        if machines.iter().all(|other| other.login != *login) {
            machines.push(Machine::inspect(login).await?);
        }
    }
    Ok(machines)
}

/// Describes the connected manager, through which machines join. Includes a session for port checks
/// if the user can run `nft` as root on the manager's machine.
async fn describe_seed(
    endpoint: &Endpoint,
    status: &StatusResponse,
    vxlan_port: u32,
) -> Result<Seed> {
    let others =
        status.members.iter().filter(|member| member.is_up() && member.node_id != status.node_id);
    let Some(connected) = status.members.iter().find(|member| member.node_id == status.node_id)
    else {
        return Err(failed("the manager is not ready", "try again shortly"));
    };

    let login: Option<Login> = match endpoint {
        Endpoint::Local(_) => None,
        Endpoint::Remote(remote) => remote.url().parse().ok(),
    };
    let session = match (endpoint, &login) {
        (Endpoint::Local(_), _) => Some(Session::local()),
        (Endpoint::Remote(_), Some(login)) => Some(Session::open(login).await?),
        (Endpoint::Remote(_), None) => None,
    };
    let mut machine = None;
    if let Some(session) = session {
        let facts = Facts::read(&session).await.ok();
        machine = facts.filter(|facts| facts.has("nft")).map(|facts| (session, facts));
    }

    Ok(Seed {
        addr: connected.addr.clone(),
        login_host: login.map(|login| login.host().to_owned()),
        others: others.map(|member| member.addr.clone()).collect(),
        vxlan_port: if vxlan_port == 0 { VXLAN_PORT } else { vxlan_port },
        wireguard_port: None,
        is_encrypted: false,
        has_ingress: false,
        machine,
    })
}

/// Warns that two managers are less available than one.
pub(crate) async fn warn_if_two_managers(client: &Client) {
    let status = cluster::status(client).await;
    if status.is_ok_and(|status| status.members.len() == 2) {
        out::note("warning: the cluster has two managers and loses its quorum if either fails");
        out::note("hint: add a third manager, or a witness");
    }
}
