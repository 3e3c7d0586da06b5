//! `machine upgrade`.

use std::time::Duration;

use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::resolve::Named;
use manager_client::{list, out};
use wire::api::{Node, NodeRole};
use wire::swarm::v1::Member;

use crate::apply::{Machine, Values};
use crate::config::Config;
use crate::context::Selection;
use crate::plan::{Goal, Step};
use crate::replication::{blocks_restart, wait_until_free};
use crate::source::SourceArgs;
use crate::{cluster, failed, previous};

/// How long a replicated volume may take to catch up after the restart of the previous node.
const REBUILD_TIMEOUT: Duration = Duration::from_secs(120);

/// Flags of `machine upgrade`.
#[derive(Debug, clap::Args)]
pub struct UpgradeArgs {
    /// Upgrade all nodes, managers first
    #[arg(long, conflicts_with = "nodes")]
    all: bool,
    #[command(flatten)]
    source: SourceArgs,
    /// Allow a version that is older than the installed one
    #[arg(long)]
    allow_downgrade: bool,
    /// Restart a node even if a replicated volume on it does not have two current copies
    #[arg(long)]
    allow_degraded: bool,
    /// Check the machines and print the steps, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Host names or IDs
    #[arg(required_unless_present = "all", value_name = "NODE")]
    nodes: Vec<String>,
}

/// Upgrades nodes one at a time. All are checked before the first is changed.
pub(crate) async fn run(selection: &Selection, args: &UpgradeArgs) -> Result<()> {
    let source = args.source.load()?;
    let client = selection.connect().await?;
    let config = Config::load()?;

    let all = list::nodes(&client, Vec::new()).await?;
    previous::check_rolling_upgrade(&all)?;

    let mut work = Vec::new();
    for node in nodes(&client, all, args).await? {
        let machine = Machine::inspect(&cluster::access(&config, &node)?.login).await?;
        let steps = machine.plan(&source, Goal::Upgrade { node: &node.id })?;
        work.push((node, machine, steps));
    }

    if !args.allow_downgrade && work.iter().any(|(_, _, steps)| steps.contains(&Step::Restart)) {
        let sessions = work.iter().map(|(node, machine, _)| (node.id.as_str(), &machine.session));
        previous::changes::announce(&client, &sessions.collect()).await?;
    }

    for (index, (node, machine, steps)) in work.iter().enumerate() {
        if args.dry_run {
            machine.preview(steps);
            continue;
        }

        let upgraded = upgrade(&client, node, machine, steps, args).await;
        let remaining: Vec<_> = work[index + 1..].iter().map(|(node, ..)| node.name()).collect();
        if upgraded.is_err() && !remaining.is_empty() {
            out::note(&format!("These nodes were not changed: {}", remaining.join(", ")));
        }
        upgraded?;
    }
    Ok(())
}

/// Returns the nodes in upgrade order: followers, the leader, then workers. The leader is the last
/// manager, so that leadership changes only once.
async fn nodes(client: &Client, all: Vec<Node>, args: &UpgradeArgs) -> Result<Vec<Node>> {
    let mut nodes = if args.all { all } else { cluster::named(client, &args.nodes).await? };
    let is_stock = |node: &mut Node| args.all && cluster::version(node).is_none();
    for node in nodes.extract_if(.., is_stock) {
        out::note(&format!("Skipping node {}, which does not run swarmd.", node.name()));
    }
    nodes.sort_by_key(|node| {
        (node.role() != NodeRole::Manager, cluster::leads(node), node.name().to_owned())
    });
    Ok(nodes)
}

async fn upgrade(
    client: &Client,
    node: &Node,
    machine: &Machine,
    steps: &[Step<'_>],
    args: &UpgradeArgs,
) -> Result<()> {
    if steps.contains(&Step::Restart) && !args.allow_degraded {
        let words = ["upgrade", "--allow-degraded"];
        wait_until_free(client, node, blocks_restart, REBUILD_TIMEOUT, words).await?;
    }

    let mut unlock_key = String::new();
    if node.role() == NodeRole::Manager {
        if steps.contains(&Step::Restart) {
            check_quorum(client, node).await?;
        }
        let read = async || cluster::unlock_key(client).await.map(Some);
        unlock_key = cluster::poll_until("a leader", read).await?;
    }

    let values = Values {
        unlock_key: &unlock_key,
        keeps_newer_version: !args.allow_downgrade,
        ..Values::default()
    };
    for step in steps {
        machine.apply(step, &values).await?;
    }

    let version = machine.wait(&values).await?.version;
    cluster::wait_until_ready(client, &node.id).await?;
    machine.report(format_args!("node {} is ready with version {version}", node.name()));
    Ok(())
}

/// Fails if restarting this manager would lose the quorum. Retries briefly, because a manager that
/// has just restarted needs time to reconnect to its peers.
async fn check_quorum(client: &Client, node: &Node) -> Result<()> {
    const TIME_MAX: Duration = Duration::from_secs(15);
    let poll = async || {
        let members = cluster::status(client).await?.members;
        Ok(can_restart(&members, &node.id).then_some(()))
    };
    let waited = tokio::time::timeout(TIME_MAX, cluster::poll_until("the managers", poll)).await;
    waited.unwrap_or_else(|_| {
        Err(failed(
            format!("restarting manager {} would lose the quorum", node.name()),
            "start or demote the managers that are unreachable first",
        ))
    })
}

/// Returns whether a manager may restart, which requires that the other managers keep the quorum.
/// That is impossible with fewer than three managers, so it is then enough that all others are up.
fn can_restart(members: &[Member], node: &str) -> bool {
    let others = members.iter().filter(|member| member.node_id != node);
    let up = others.filter(|member| member.is_up()).count();
    up > members.len() / 2 || up + 1 == members.len()
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::member::Reachability;

    use super::*;

    #[test]
    fn a_manager_is_not_restarted_if_another_one_is_needed_for_the_quorum() {
        let cases = [
            ("+", true),
            ("++", true),
            ("+++", true),
            ("++-", false),
            ("-++", true),
            ("+++-", false),
            ("++++-", true),
        ];
        for (managers, expected) in cases {
            let member = |(id, sign): (usize, char)| Member {
                node_id: id.to_string(),
                reachability: match sign {
                    '+' => Reachability::Reachable.into(),
                    _ => Reachability::Unreachable.into(),
                },
                ..Member::default()
            };
            let members: Vec<_> = managers.chars().enumerate().map(member).collect();
            assert_eq!(can_restart(&members, "0"), expected, "{managers}");
        }
    }
}
