//! `machine rm`.

use std::time::Duration;

use docker_cli::parse::scalar;
use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::inner_volumes::list_volumes;
use manager_client::resolve::Named;
use manager_client::wait::WaitArgs;
use manager_client::wait::removal::{self, Tasks};
use manager_client::{list, out, removed_manager, replication};
use wire::api::node_spec::Availability;
use wire::api::{Node, NodeRole, NodeSpec, RemoveNodeRequest, node_status};
use wire::swarm::v1::volume_location::Status;
use wire::swarm::v1::{ListRemovedVolumesRequest, LocalVolume, VolumeLocation};

use crate::apply::Machine;
use crate::config::Config;
use crate::context::Selection;
use crate::provider::driver::Drivers;
use crate::provider::inventory::{self, Contents, Record};
use crate::replication::{blocks_removal, wait_until_free};
use crate::{cluster, enroll, failed, plan};

/// Flags of `machine rm`.
#[derive(Debug, clap::Args)]
pub struct RmArgs {
    /// Remove a node even if its machine cannot be reached over SSH
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Also delete the machine at its provider; only for machines that you created with swarmctl
    #[arg(long, conflicts_with = "abandon_volumes")]
    pub(crate) destroy: bool,
    /// Destroy without asking
    #[arg(short, long, requires = "destroy")]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) drivers: Drivers,
    /// Remove a node even if it holds the only copy of a volume; the data stays on the machine
    #[arg(long)]
    abandon_volumes: bool,
    /// Stop waiting for a node's tasks after this long, with exit code 3
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration, default_value = "10m")]
    timeout: Duration,
    /// Host names or IDs
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}

/// Removes the named nodes, and keeps their machines.
pub(crate) async fn run(selection: &Selection, args: &RmArgs) -> Result<()> {
    let client = selection.connect().await?;
    let nodes = cluster::named(&client, &args.nodes).await?;
    remove_all(client, &nodes, args).await
}

/// Removes nodes one at a time. All are checked before the first is changed.
pub(crate) async fn remove_all(client: Client, nodes: &[Node], args: &RmArgs) -> Result<()> {
    let ids: Vec<_> = nodes.iter().map(|node| node.id.clone()).collect();
    let config = Config::load()?;
    let mut machines = Vec::new();
    for node in nodes {
        check_volumes(&client, node, &ids, args).await?;
        name_removed_volumes(&client, node).await?;
        check_replication(&client, node, Duration::ZERO, args).await?;
        machines.push(reach(&config, node, args.force).await?);
    }
    let client = staying_manager(client, &config, &ids).await?;
    for (node, machine) in nodes.iter().zip(&machines) {
        remove(&client, node, machine.as_ref(), &ids, args).await?;
    }
    if nodes.iter().any(|node| node.role() == NodeRole::Manager) {
        enroll::warn_if_two_managers(&client).await;
    }
    Ok(())
}

/// Connects to a node's machine. With `force`, returns `None` if it is unreachable.
async fn reach(config: &Config, node: &Node, force: bool) -> Result<Option<Machine>> {
    let reached = async {
        let machine = Machine::inspect(&cluster::access(config, node)?.login).await?;
        // Skip the identity check if the machine has already left, as after an interrupted `machine
        // rm`.
        if machine.facts.cluster.is_some() {
            let checked = plan::check_identity(&machine.facts, &node.id);
            checked.map_err(|refusal| machine.refused(&refusal))?;
        }
        Ok::<_, CliError>(machine)
    };

    match reached.await {
        Ok(machine) => Ok(Some(machine)),
        Err(_) if force => {
            let name = node.name();
            out::note(&format!("warning: the machine of node {name} is not cleaned up"));
            Ok(None)
        }
        Err(error) => Err(failed(error, "if the machine is gone, add --force")),
    }
}

/// Returns a connection to a manager that stays in the cluster. Contexts that point to a leaving
/// node are redirected to a remaining manager, if one has a recorded login.
async fn staying_manager(client: Client, config: &Config, leaving: &[String]) -> Result<Client> {
    let status = cluster::status(&client).await?;
    let nodes = list::nodes(&client, Vec::new()).await?;
    let is_witness = |id: &str| nodes.iter().any(|node| node.id == id && list::is_witness(node));

    // A witness can neither be the only manager nor serve a context.
    let staying: Vec<_> = status
        .members
        .iter()
        .filter(|member| !leaving.contains(&member.node_id) && !is_witness(&member.node_id))
        .collect();
    let loses_manager = status.members.iter().any(|member| leaving.contains(&member.node_id));
    if staying.is_empty() && loses_manager {
        let hint = "promote another node first; to delete the cluster, see \"Uninstall\" in the \
                    manual";
        let has_witness = nodes.iter().any(list::is_witness);
        let which = if has_witness { " that is not a witness" } else { "" };
        return Err(failed(format!("cannot remove the last manager{which}"), hint));
    }

    let successor = staying
        .iter()
        .filter(|member| member.is_up())
        .find_map(|member| config.machines.get(&member.node_id));
    let client = if !leaving.contains(&status.node_id) {
        client
    } else if let Some(successor) = successor {
        Client::connect_remote(successor.login.remote(successor.sudo)?).await?
    } else {
        let cause = "cannot remove the manager that this command is connected to";
        return Err(failed(cause, "connect to another manager with --host"));
    };

    let leaving_urls: Vec<_> = leaving
        .iter()
        .filter_map(|id| config.machines.get(id))
        .map(|access| access.login.url())
        .collect();
    if let Some(successor) = successor {
        Config::update(|config| {
            let contexts = config.contexts.iter_mut();
            for (name, context) in
                contexts.filter(|(_, context)| leaving_urls.contains(&context.host))
            {
                *context = successor.context();
                out::note(&format!("Context {name} now connects to {}.", successor.login));
            }
            Ok(())
        })?;
    }
    Ok(client)
}

async fn remove(
    client: &Client,
    node: &Node,
    machine: Option<&Machine>,
    leaving: &[String],
    args: &RmArgs,
) -> Result<()> {
    let id = node.id.as_str();
    let name = node.name();
    // A closed output must not stop the work halfway.
    let report = |text: &str| drop(out::print(&format!("{name}: {text}")));

    // The removal of an earlier node may have left a volume with one copy for a while.
    check_replication(client, node, args.timeout, args).await?;
    let mut held = replication::list(client, "").await?;
    held.retain(|group| replication::is_primary(group, id) || replication::is_standby(group, id));

    report("drain");
    drain(client, node, args.timeout, args.abandon_volumes).await?;
    check_replication(client, node, args.timeout, args).await?;
    // A task may have created a volume since the first check.
    check_volumes(client, node, leaving, args).await?;

    if node.role() == NodeRole::Manager || node.manager_status.is_some() {
        report("demote");
    }
    let demote = |spec: &mut NodeSpec| spec.set_desired_role(NodeRole::Worker);
    cluster::change(client, id, "demote", demote).await?;
    let is_worker = |node: &Node| node.role() == NodeRole::Worker && node.manager_status.is_none();
    cluster::wait_for_node(client, id, "a worker", is_worker).await?;

    if let Some(machine) = machine {
        report("leave the cluster");
        machine.session.run("leave the cluster", &["leave"]).await?;
    }
    let request = RemoveNodeRequest { node_id: id.to_owned(), force: true };
    removed_manager::remove_node(client, name, request).await?;
    report("removed");
    record_removal(id, args)?;

    for group in replication::list(client, "").await.unwrap_or_default() {
        if !group.can_fail_over && held.iter().any(|known| known.id == group.id) {
            out::note(&format!(
                "warning: volume {} cannot fail over until a new standby has its data",
                replication::names(&group)
            ));
        }
    }

    Config::update(|config| {
        config.machines.remove(id);
        Ok(())
    })
}

/// Records what a created machine may still hold, now that no cluster knows it.
fn record_removal(node_id: &str, args: &RmArgs) -> Result<()> {
    let Some(record) = inventory::of_node(node_id)? else {
        return Ok(());
    };
    if args.destroy {
        return Record { node_id: None, contents: Contents::Disposable, ..record }.save();
    }

    out::note(&format!("warning: machine {} remains at its provider", record.name));
    let contents = if args.abandon_volumes { Contents::Abandoned } else { Contents::Used };
    Record { node_id: None, contents, ..record }.save()
}

/// Drains a node, and waits until its tasks have stopped and its volumes have switched over.
pub(crate) async fn drain(
    client: &Client,
    node: &Node,
    limit: Duration,
    abandons_volumes: bool,
) -> Result<()> {
    let change = |spec: &mut NodeSpec| spec.set_availability(Availability::Drain);
    match cluster::change(client, &node.id, "drain", change).await {
        // The node has the only current copy of a volume. Leaving the cluster also stops its tasks.
        Err(CliError::Call { code: tonic::Code::FailedPrecondition, .. }) if abandons_volumes => {
            return Ok(());
        }
        changed => changed?,
    }
    let wait = WaitArgs { timeout: Some(limit), ..WaitArgs::default() };
    let ids = vec![node.id.clone()];
    removal::wait_until_stopped(client, &Tasks::OnNodes(ids.clone()), node.name(), &wait).await?;
    if !abandons_volumes {
        replication::wait_for_switchovers(client, &ids, wait.timeout).await?;
    }
    Ok(())
}

async fn check_replication(
    client: &Client,
    node: &Node,
    limit: Duration,
    args: &RmArgs,
) -> Result<()> {
    if args.abandon_volumes {
        return Ok(());
    }
    let words = ["remove", "--abandon-volumes"];
    wait_until_free(client, node, blocks_removal, limit, words).await
}

/// Warns of the removed volumes whose data a node keeps. They cannot come back without it.
async fn name_removed_volumes(client: &Client, node: &Node) -> Result<()> {
    let mut volumes = client.volumes();
    let opened = volumes.list_removed(ListRemovedVolumesRequest {});
    let removed = call("list removed volumes", list::collect(opened)).await?;

    for volume in removed.iter().filter(|volume| volume.node_id == node.id) {
        out::note(&format!(
            "warning: the removed volume {} stays on node {} as {}, and cannot be undeleted\n\
             hint: `docker volume rm` on that machine deletes it",
            volume.name,
            node.name(),
            volume.spare
        ));
    }
    Ok(())
}

/// Fails if a volume exists only on this node, or on nodes that leave with it.
pub(crate) async fn check_volumes(
    client: &Client,
    node: &Node,
    leaving: &[String],
    args: &RmArgs,
) -> Result<()> {
    const NAMED_MAX: usize = 10;
    if args.abandon_volumes {
        return Ok(());
    }

    let mut volumes = list_volumes(client).await?;
    volumes.retain(|volume| is_only_copy(volume, &node.id, leaving));
    let mut names: Vec<_> = volumes.into_iter().map(|volume| volume.name).collect();
    if names.is_empty() {
        return Ok(());
    }

    let more = if names.len() > NAMED_MAX { ", ..." } else { "" };
    names.truncate(NAMED_MAX);
    let name = node.name();
    let names = names.join(", ");
    let state = node.status.as_ref().map(|status| status.state());
    let hint = if args.destroy {
        "move, restore or remove these volumes first"
    } else if state == Some(node_status::State::Down) {
        "restore them with `swarmctl node recover NODE` first, or add --abandon-volumes"
    } else {
        "move or remove these volumes first, or add --abandon-volumes"
    };
    Err(failed(
        format!("cannot remove node {name}: it holds the only copy of volumes: {names}{more}"),
        hint,
    ))
}

/// Returns whether removing `node` would lose the volume's data. A volume of the same name on
/// another node is not a substitute if tasks depend on this node's copy, or if the other node is
/// down or is being removed too.
fn is_only_copy(volume: &LocalVolume, node: &str, leaving: &[String]) -> bool {
    let stays = |at: &VolumeLocation| {
        at.node_is_up && at.status() != Status::Missing && !leaving.contains(&at.node_id)
    };
    let mut here = volume.locations.iter().filter(|at| at.node_id == node);
    here.any(|at| match at.status() {
        // `check_replication` judges the copies of a replicated volume.
        Status::Missing | Status::Shared | Status::Primary | Status::Standby => false,
        Status::Unclaimed | Status::Preferred | Status::Superseded => {
            !volume.locations.iter().any(stays)
        }
        Status::Pinned | Status::Current | Status::Unspecified => true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_when_a_node_holds_the_only_copy_of_a_volume() {
        use Status::{Missing, Pinned, Preferred, Shared, Unclaimed};
        let cases: [(&[(&str, Status)], bool); 9] = [
            (&[("a", Unclaimed)], true),
            (&[("a", Pinned), ("c", Unclaimed)], true),
            (&[("a", Preferred), ("b", Preferred)], true),
            (&[("a", Unclaimed), ("c", Missing)], true),
            (&[("a", Unclaimed), ("down", Pinned)], true),
            (&[("a", Unclaimed), ("c", Pinned)], false),
            (&[("a", Preferred), ("c", Preferred)], false),
            (&[("a", Shared)], false),
            (&[("c", Pinned)], false),
        ];
        for (copies, expected) in cases {
            let location = |&(node, status): &(&str, Status)| VolumeLocation {
                node_id: node.into(),
                node_is_up: node != "down",
                status: status.into(),
                ..VolumeLocation::default()
            };
            let volume = LocalVolume {
                locations: copies.iter().map(location).collect(),
                ..LocalVolume::default()
            };
            let leaving = ["a".to_owned(), "b".to_owned()];
            assert_eq!(is_only_copy(&volume, "a", &leaving), expected, "{copies:?}");
        }
    }
}
