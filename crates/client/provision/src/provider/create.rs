//! `machine create`.

use std::collections::BTreeMap;

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use manager_client::error::{CliError, Result};
use manager_client::resolve::Named;
use manager_client::{list, out};

use super::driver::{Drivers, State};
use super::inventory::{self, Contents, Record};
use super::power;
use crate::config::Config;
use crate::context::{self, Selection};
use crate::enroll::{self, AddArgs, Common, InitArgs};
use crate::failed;
use crate::login::{Login, is_plain};
use crate::restore::RestoreArgs;

/// Flags of `machine create`.
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// Driver: hcloud, qemu, NAME for swarmctl-driver-NAME in your PATH, or the path of a program
    #[arg(short, long, value_name = "NAME", value_parser = driver)]
    driver: String,
    /// Option for the driver; repeatable
    #[arg(short = 'o', long = "opt", value_name = "KEY=VALUE", value_parser = option)]
    options: Vec<(String, String)>,
    /// Join as managers instead of workers
    #[arg(long)]
    manager: bool,
    /// Join the selected cluster as witnesses: managers that vote, and run no tasks
    #[arg(long, conflicts_with_all = ["manager", "name"])]
    witness: bool,
    /// Create a new cluster with a context of this name (default: only if no cluster is selected,
    /// and named after the first machine)
    #[arg(long, value_parser = context::new_name)]
    name: Option<String>,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    drivers: Drivers,
    /// Host names of the new machines
    #[arg(required = true, value_name = "HOST", value_parser = host_name)]
    hosts: Vec<String>,
}

fn driver(text: &str) -> Result<String, String> {
    if is_plain(text) {
        return Ok(text.to_owned());
    }
    // Later commands may run in another directory.
    let path = std::path::absolute(text).map_err(|error| error.to_string())?;
    Ok(path.display().to_string())
}

fn option(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(key, _)| is_plain(key));
    pair.map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("expected KEY=VALUE")
}

fn host_name(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| is_plain(label) && !label.contains('_') && !label.ends_with('-');
    if text.len() > 63 || !text.split('.').all(is_label) {
        return Err("expected a host name of at most 63 letters, digits, hyphens and dots");
    }
    Ok(text.to_ascii_lowercase())
}

/// Creates machines and sets them up. Whatever can be checked is checked before the first one
/// costs money.
pub(crate) async fn run(selection: &Selection, args: &CreateArgs) -> Result<()> {
    let mut locks = BTreeMap::new();
    let mut records = Vec::new();
    for host in &args.hosts {
        if !locks.contains_key(host) {
            locks.insert(host, inventory::lock(host)?);
            records.push(record_for(host, args)?);
        }
    }

    let new_context = choose_cluster(selection, args, &records).await?;
    for record in &records {
        args.drivers.call(record, "check").await?;
    }
    args.common.source.load()?;
    if args.common.dry_run {
        return preview(&records, new_context.as_deref());
    }

    // All machines boot while the first is being set up.
    for record in &mut records {
        create(&args.drivers, record).await?;
    }
    let mut logins = Vec::new();
    for record in &mut records {
        logins.push(power::switch_on(&args.drivers, record).await?);
    }
    for record in &mut records {
        record.contents = Contents::Used;
        record.save()?;
    }

    enroll_all(selection, args, new_context, logins).await
}

/// Returns the record of an earlier attempt, or a new one.
fn record_for(host: &str, args: &CreateArgs) -> Result<Record> {
    let options: BTreeMap<_, _> = args.options.iter().cloned().collect();
    if options.len() < args.options.len() {
        let text = "an option is given twice; separate several values with commas";
        return Err(CliError::Usage(text.to_owned()));
    }

    if let Some(known) = inventory::load()?.into_iter().find(|record| record.name == host) {
        if known.driver != args.driver || known.options != options {
            let cause =
                format!("machine {host} already exists with another driver or other options");
            return Err(failed(
                cause,
                "choose another name, or remove that machine with --destroy",
            ));
        }
        return Ok(known);
    }

    let mut random = [0; 16];
    SystemRandom::new()
        .fill(&mut random)
        .map_err(|_| CliError::Failed("cannot read random bytes".to_owned()))?;
    Ok(Record {
        name: host.to_owned(),
        driver: args.driver.clone(),
        options,
        tag: format!("{:032x}", u128::from_be_bytes(random)),
        ..Record::default()
    })
}

/// Returns the context name of the cluster to create, or `None` to join the selected one. A cluster
/// that does not answer is an error, and never a reason to create another.
async fn choose_cluster(
    selection: &Selection,
    args: &CreateArgs,
    records: &[Record],
) -> Result<Option<String>> {
    let config = Config::load()?;
    if let Some(first) = records.first()
        && (args.name.is_some() || !selection.has_cluster()?)
    {
        if args.witness {
            let cause = "a witness cannot be the first machine of a cluster";
            return Err(failed(cause, "select a cluster, or create its managers first"));
        }
        let name = context::new_name(args.name.as_ref().unwrap_or(&first.name))
            .map_err(|why| failed(format!("invalid context name: {why}"), "use --name"))?;
        let url = first.login.as_ref().map(Login::url).unwrap_or_default();
        context::check_free(&config, &name, &url)?;
        return Ok(Some(name));
    }

    let client = selection.connect().await?;
    client.check_level("add a machine").await?;
    for node in list::nodes(&client, Vec::new()).await? {
        if records.iter().any(|record| record.name == node.name() && record.id.is_none()) {
            let cause = format!("the cluster already has a node named {}", node.name());
            return Err(failed(cause, "choose another name"));
        }
    }
    Ok(None)
}

fn preview(records: &[Record], new_context: Option<&str>) -> Result<()> {
    for record in records {
        record.report(if record.id.is_some() { "exists" } else { "would be created" });
    }
    match new_context {
        Some(name) => out::print(&format!("They would form the new cluster {name}.")),
        None => out::print("They would join the selected cluster."),
    }
}

/// Creates a machine unless an earlier attempt has done so.
async fn create(drivers: &Drivers, record: &mut Record) -> Result<()> {
    let was_recorded = inventory::load()?.iter().any(|known| known.name == record.name);
    let is_absent = drivers.inspect(record).await? == State::Absent;
    if !is_absent && !was_recorded {
        // Adopting that machine would let a later command destroy it.
        let cause =
            format!("driver {} finds machine {} before it is created", record.driver, record.name);
        return Err(failed(cause, "the driver must look a machine up by MACHINE_TAG, not by name"));
    }

    record.save()?;
    if !is_absent || record.id.is_some() {
        return Ok(());
    }

    record.report("create the machine");
    let Err(failure) = drivers.call(record, "create").await else {
        return Ok(());
    };

    // The record is dropped only if it is certain that no attempt has created anything.
    let is_certain = !failure.is_uncertain && !was_recorded;
    if is_certain && matches!(drivers.inspect(record).await, Ok(State::Absent)) {
        record.forget()?;
    } else {
        record.save()?;
        out::note(&format!("warning: machine {} may exist, and remains listed", record.name));
    }
    Err(failure.into())
}

async fn enroll_all(
    selection: &Selection,
    args: &CreateArgs,
    new_context: Option<String>,
    mut logins: Vec<Login>,
) -> Result<()> {
    let new_cluster = Selection { context: new_context.clone(), ..Selection::default() };
    let mut target = selection;
    if new_context.is_some() {
        let common = args.common.clone();
        let init = InitArgs {
            name: new_context,
            encrypt_traffic: true,
            common,
            restore: RestoreArgs::default(),
            login: logins.remove(0),
        };
        enroll::init(selection, &init).await?;
        target = &new_cluster;
    }

    if logins.is_empty() {
        return Ok(());
    }
    let add = AddArgs {
        manager: args.manager,
        witness: args.witness,
        common: args.common.clone(),
        logins,
    };
    enroll::add(target, &add).await
}
