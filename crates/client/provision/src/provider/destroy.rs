//! `machine rm --destroy`.
//!
//! The cluster says whether a node has the only copy of a volume. A machine that is not a node of
//! the selected cluster is asked itself. If neither can tell, the machine is not destroyed.

use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::{list, out, replication};
use wire::api::Node;

use super::driver::{self, State};
use super::inventory::{self, Contents, Record};
use super::power::node_of;
use crate::apply::Machine;
use crate::config::Config;
use crate::context::{self, Selection};
use crate::failed;
use crate::remove::{self, RmArgs};

const BY_HAND: &str = "delete the machine at its provider, and run this command again with --force";

/// Removes machines from their cluster, and deletes them at their provider.
pub(crate) async fn run(selection: &Selection, args: &RmArgs) -> Result<()> {
    let mut records = inventory::named(selection, &args.nodes).await?;
    let locks = records.iter().map(|record| inventory::lock(&record.name));
    let _locks = locks.collect::<Result<Vec<_>>>()?;

    // A new machine can be destroyed without the cluster, and the others are then asked themselves.
    let client = if selection.has_cluster()? { selection.connect().await.ok() } else { None };
    let mut nodes = Vec::new();
    for record in &mut records {
        nodes.extend(examine(client.as_ref(), record, args).await?);
    }

    match client {
        Some(client) if !nodes.is_empty() => {
            release_nodes(client, &nodes, &records, args).await?;
        }
        _ => confirm(&records, args)?,
    }

    for record in &mut records {
        record.contents = Contents::Disposable;
        record.save()?;
    }
    for record in &mut records {
        destroy(record, args).await?;
    }
    Ok(())
}

/// Returns the machine's node. A machine without one is checked for data here.
async fn examine(
    client: Option<&Client>,
    record: &mut Record,
    args: &RmArgs,
) -> Result<Option<Node>> {
    let is_absent = args.drivers.inspect(record).await? == State::Absent;
    let is_expected = record.id.is_some() && record.contents != Contents::Disposable;
    if is_absent && is_expected && !args.force {
        return Err(driver::vanished(record));
    }

    let is_disposable = record.contents == Contents::Disposable;
    if let Some(client) = client {
        match node_of(client, record).await {
            Ok(None) => {}
            // What remains of a cluster that is being destroyed has no quorum to answer with.
            Err(_) if is_disposable => {}
            found => return found,
        }
    }
    if !is_absent && !is_disposable {
        check_unused(record).await?;
    }
    Ok(None)
}

async fn check_unused(record: &Record) -> Result<()> {
    let refuse = |cause: &str, hint: &str| {
        Err(failed(format!("cannot destroy machine {}: {cause}", record.name), hint))
    };
    if record.contents == Contents::Abandoned {
        return refuse("it has volumes that were abandoned", &format!("save them, {BY_HAND}"));
    }
    let Some(login) = &record.login else {
        return Ok(());
    };

    let machine = match Machine::inspect(login).await {
        Ok(machine) => machine,
        Err(_) if record.contents == Contents::New => return Ok(()),
        Err(_) => {
            let hint = format!("start it, or else {BY_HAND}");
            return refuse("it does not answer, and may have the only copy of a volume", &hint);
        }
    };
    if let Some(cluster) = &machine.facts.cluster {
        let hint = "select that cluster with --context; if the node was removed from it, let the \
                    machine leave first";
        return refuse(&format!("it belongs to cluster {cluster}"), hint);
    }
    match machine.session.run("list the volumes", &["volumes"]).await?.get("volume") {
        Some(volume) => {
            refuse(&format!("it has volume {volume}"), "save and remove its volumes first")
        }
        None => Ok(()),
    }
}

/// Asks the user, and takes the nodes out of their cluster unless no node would remain.
async fn release_nodes(
    client: Client,
    nodes: &[Node],
    records: &[Record],
    args: &RmArgs,
) -> Result<()> {
    let ids: Vec<_> = nodes.iter().map(|node| node.id.clone()).collect();
    let is_whole_cluster = list::nodes(&client, Vec::new()).await?.len() == nodes.len();
    let check = async || {
        for node in nodes {
            remove::check_volumes(&client, node, &ids, args).await?;
        }
        if is_whole_cluster && let Some(group) = replication::list(&client, "").await?.first() {
            let cause =
                format!("the machines hold all copies of volume {}", replication::names(group));
            return Err(failed(cause, "remove that volume first"));
        }
        Ok(())
    };

    check().await?;
    if is_whole_cluster {
        out::note("warning: this deletes the whole cluster, with its services and secrets");
    }
    confirm(records, args)?;

    // Both check again, because a volume may have been created while the question was open.
    if is_whole_cluster {
        check().await
    } else {
        remove::remove_all(client.clone(), nodes, args).await
    }
}

fn confirm(records: &[Record], args: &RmArgs) -> Result<()> {
    if args.yes {
        return Ok(());
    }
    for Record { name, driver, id, .. } in records {
        out::note(&format!("{name}: driver {driver}, ID {}", id.as_deref().unwrap_or("unknown")));
    }
    if out::confirm::ask("Destroy these machines and their disks?") {
        return Ok(());
    }
    Err(failed("nothing was destroyed", "answer yes, or add --yes"))
}

async fn destroy(record: &mut Record, args: &RmArgs) -> Result<()> {
    let exists = args.drivers.inspect(record).await? != State::Absent;
    if exists {
        args.drivers.call(record, "destroy").await?;
        args.drivers.wait_for(record, State::Absent).await?;
    }

    // The provider gives the address to somebody else.
    Config::update(|config| {
        let access = record.node_id.as_ref().and_then(|id| config.machines.remove(id));
        let url = access.map(|access| access.login.url());
        let stale =
            config.contexts.iter().filter(|(_, context)| Some(&context.host) == url.as_ref());
        let names: Vec<_> = stale.map(|(name, _)| name.clone()).collect();
        names.iter().try_for_each(|name| context::remove(config, name))
    })?;

    record.forget()?;
    record.report(if exists { "destroyed" } else { "does not exist, and is no longer listed" });
    Ok(())
}
