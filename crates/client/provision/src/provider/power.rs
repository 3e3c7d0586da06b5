//! `machine start`, `machine stop` and `machine kill`.

use std::process::Stdio;
use std::time::Duration;

use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::resolve::Named;
use manager_client::wait::Wait;
use manager_client::{list, out};
use tokio::process::Command;
use wire::api::node_spec::Availability;
use wire::api::{Node, NodeSpec};

use super::driver::{self, Drivers, State};
use super::inventory::{self, Record};
use crate::apply::{Machine, Values};
use crate::config::Config;
use crate::context::Selection;
use crate::login::Login;
use crate::replication::{blocks_removal, wait_until_free};
use crate::{cluster, failed, remove};

const LOGIN_PERIOD: Duration = Duration::from_secs(2);

/// How long the tasks of a node may take to stop.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// Flags of `machine start`.
#[derive(Debug, clap::Args)]
pub struct StartArgs {
    #[command(flatten)]
    drivers: Drivers,
    /// Names of created machines
    #[arg(required = true, value_name = "MACHINE")]
    machines: Vec<String>,
}

/// Flags of `machine stop`.
#[derive(Debug, clap::Args)]
pub struct StopArgs {
    /// Shut down without a drain, even if the cluster needs the machine or does not answer
    #[arg(short, long)]
    force: bool,
    #[command(flatten)]
    drivers: Drivers,
    /// Names of created machines
    #[arg(required = true, value_name = "MACHINE")]
    machines: Vec<String>,
}

/// Flags of `machine kill`.
#[derive(Debug, clap::Args)]
pub struct KillArgs {
    #[command(flatten)]
    drivers: Drivers,
    /// Names of created machines
    #[arg(required = true, value_name = "MACHINE")]
    machines: Vec<String>,
}

/// Starts all machines before it waits for their nodes, because a quorum may need several.
pub(crate) async fn start(selection: &Selection, args: &StartArgs) -> Result<()> {
    let mut records = inventory::named(selection, &args.machines).await?;

    // The context's own manager may be among these machines. Once it runs, it takes the connection,
    // although it may be locked or still starting. Until then, another manager answers.
    let running_manager = if records.iter().any(|record| record.is_drained_by_stop) {
        selection.connect().await.ok()
    } else {
        None
    };

    for record in &mut records {
        switch_on(&args.drivers, record).await?;
        record.report("running");
    }

    for record in records.iter_mut().filter(|record| record.is_drained_by_stop) {
        let client = match &running_manager {
            Some(client) => client.clone(),
            None => selection.connect().await?,
        };
        let (Some(node), Some(login)) = (node_of(&client, record).await?, &record.login) else {
            continue;
        };
        let is_manager = node.manager_status.is_some();
        let unlock_key =
            if is_manager { cluster::unlock_key(&client).await? } else { String::new() };
        let values = Values { unlock_key: &unlock_key, ..Values::default() };
        Machine::inspect(login).await?.wait(&values).await?;

        let activate = |spec: &mut NodeSpec| spec.set_availability(Availability::Active);
        cluster::change(&client, &node.id, "activate", activate).await?;
        cluster::wait_until_ready(&client, &node.id).await?;
        record.is_drained_by_stop = false;
        record.save()?;
        record.report("takes tasks again");
    }
    Ok(())
}

/// Drains machines and shuts them down.
pub(crate) async fn stop(selection: &Selection, args: &StopArgs) -> Result<()> {
    let mut running = running_among(selection, &args.drivers, &args.machines).await?;
    if !args.force && running.iter().any(|record| record.contents != inventory::Contents::New) {
        let client = selection.connect().await?;
        drain_all(&client, &mut running).await?;
    }
    for record in &mut running {
        record.report("shut down");
        args.drivers.call(record, "stop").await?;
        args.drivers.wait_for(record, State::Stopped).await?;
        record.report("stopped");
    }
    Ok(())
}

/// Cuts the power of machines. It does not ask the cluster, which may be what hangs.
pub(crate) async fn kill(selection: &Selection, args: &KillArgs) -> Result<()> {
    let mut running = running_among(selection, &args.drivers, &args.machines).await?;
    for record in &running {
        args.drivers.call(record, "kill").await?;
    }
    for record in &mut running {
        args.drivers.wait_for(record, State::Stopped).await?;
        record.report("stopped");
    }
    Ok(())
}

/// Returns the named machines that are not stopped, and reports the others.
async fn running_among(
    selection: &Selection,
    drivers: &Drivers,
    names: &[String],
) -> Result<Vec<Record>> {
    let mut running = Vec::new();
    for mut record in inventory::named(selection, names).await? {
        match drivers.inspect(&mut record).await? {
            State::Absent => return Err(driver::vanished(&record)),
            State::Stopped => record.report("is already stopped"),
            State::Pending | State::Running => running.push(record),
        }
    }
    Ok(running)
}

/// Returns a machine's node in the connected cluster.
pub(super) async fn node_of(client: &Client, record: &Record) -> Result<Option<Node>> {
    let nodes = list::nodes(client, Vec::new()).await?;
    Ok(nodes.into_iter().find(|node| record.is_node(&node.id)))
}

async fn drain_all(client: &Client, records: &mut [Record]) -> Result<()> {
    let mut nodes = Vec::new();
    for record in &*records {
        nodes.push(node_of(client, record).await?.ok_or_else(|| {
            let cause = format!("machine {} is not a node of the selected cluster", record.name);
            failed(cause, "select its cluster with --context, or add --force")
        })?);
    }

    let members = cluster::status(client).await?.members;
    let remaining = members
        .iter()
        .filter(|member| member.is_up() && nodes.iter().all(|node| node.id != member.node_id));
    if remaining.count() <= members.len() / 2 {
        let hint = "start or add other managers first, or add --force";
        return Err(failed("the cluster would lose its quorum", hint));
    }

    for (record, node) in records.iter_mut().zip(&nodes) {
        let words = ["stop", "--force"];
        wait_until_free(client, node, blocks_removal, Duration::ZERO, words).await?;
        let availability = node.spec.as_ref().map(NodeSpec::availability);
        record.is_drained_by_stop |= availability == Some(Availability::Active);
        record.save()?;

        record.report(&format!("drain node {}", node.name()));
        remove::drain(client, node, DRAIN_TIMEOUT, false).await?;
    }
    Ok(())
}

/// Starts a machine if it is stopped, and returns its login once that works.
pub(super) async fn switch_on(drivers: &Drivers, record: &mut Record) -> Result<Login> {
    match drivers.inspect(record).await? {
        State::Absent if record.id.is_some() => return Err(driver::vanished(record)),
        State::Stopped => {
            record.report("start the machine");
            drivers.call(record, "start").await?;
        }
        State::Absent | State::Pending | State::Running => {}
    }
    drivers.wait_for(record, State::Running).await?;

    let login = record.login.clone().ok_or_else(|| driver::vanished(record))?;
    if let Some(node_id) = &record.node_id {
        update_login(node_id, &login)?;
    }
    record.report(&format!("wait for SSH at {login}"));
    wait_for_ssh(&login, drivers.driver_timeout).await?;
    Ok(login)
}

/// Follows a machine to the new address that some providers assign at each start.
fn update_login(node_id: &str, login: &Login) -> Result<()> {
    Config::update(|config| {
        if let Some(access) = config.machines.get_mut(node_id) {
            let old_url = std::mem::replace(&mut access.login, login.clone()).url();
            for context in config.contexts.values_mut().filter(|context| context.host == old_url) {
                context.host = login.url();
            }
        }
        Ok(())
    })
}

/// Accepts the host key of a new address, which the user could not compare with anything either.
async fn wait_for_ssh(login: &Login, limit: Duration) -> Result<()> {
    let mut wait = Wait::begin().every(LOGIN_PERIOD).at_most(limit);
    loop {
        let mut ssh = Command::new("ssh");
        ssh.args(["-T", "-oStrictHostKeyChecking=accept-new", "-oPasswordAuthentication=no"])
            .args(["-oConnectTimeout=30", "-oServerAliveInterval=15", "-oControlPath=none"])
            .args(login.arguments())
            .arg("true")
            .stdin(Stdio::null());
        let output = ssh.output().await.map_err(|error| {
            failed(format!("cannot run ssh: {error}"), "install an OpenSSH client")
        })?;
        if output.status.success() {
            return Ok(());
        }

        let printed = String::from_utf8_lossy(&output.stderr);
        let why = out::escape::line(printed.trim().lines().last().unwrap_or_default());
        let cause = format!("{login}: cannot log in: {why}");
        if printed.contains("Host key verification failed") {
            let hint = "if an earlier machine had this address, remove its key with ssh-keygen -R, \
                        then run the same command again";
            return Err(failed(cause, hint));
        }
        if !wait.try_again().await {
            let hint =
                "check your SSH key and the provider's firewall, then run the same command again";
            return Err(failed(cause, hint));
        }
    }
}
