//! `node update`, `drain`, `promote`, `demote` and `rotate-certificate`.

use std::time::Duration;

use clap::Args;
use manager_client::replication;
use rpc::Refusal;
use tokio::time::Instant;
use wire::api::node_spec::Availability;
use wire::api::{self, Node, NodeRole, NodeSpec};
use wire::swarm::v1::member::Role;
use wire::swarm::v1::{Member, StatusRequest, StatusResponse};

use crate::client::{CALL_TIMEOUT, Client, call, retry_on_conflict};
use crate::error::{CliError, Result};
use crate::member_sets::{self, MemberArgs, Scope};
use crate::out::human;
use crate::out::inspect::combine_errors;
use crate::parse::{keyed, scalar};
use crate::resolve::{self, Named};
use crate::wait::{Wait, WaitArgs, removal};
use crate::{out, show};

/// The default timeout. Issuing a certificate and joining or leaving raft take a second or two.
const ROLE_TIMEOUT: &str = "30s";

/// Flags of `node promote`, `node demote` and `node rotate-certificate`.
#[derive(Debug, Args)]
pub(crate) struct RoleArgs {
    /// Return immediately instead of waiting
    #[arg(short, long)]
    detach: bool,
    /// Stop waiting after this long, with exit code 3
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    #[arg(default_value = ROLE_TIMEOUT)]
    timeout: Duration,
    /// Host names or IDs
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
}

/// Flags of `node update`.
#[derive(Debug, Default, Args)]
pub(crate) struct UpdateArgs {
    /// Whether the node accepts tasks; drain also moves its tasks to other nodes
    #[arg(long, value_parser = ["active", "pause", "drain"])]
    availability: Option<String>,
    /// Role of the node
    #[arg(long, value_parser = ["worker", "manager"])]
    role: Option<String>,
    /// Add or replace a label of the node
    #[arg(long, value_name = "KEY=VALUE")]
    label_add: Vec<String>,
    /// Remove a label of the node
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// With --availability drain: wait until no task runs on the node
    #[arg(long)]
    wait: bool,
    /// With --wait: stop waiting after this long, with exit code 3
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration, requires = "wait")]
    timeout: Option<Duration>,
    #[command(flatten)]
    members: MemberArgs,
    /// Host name or ID
    #[arg(value_name = "NODE")]
    node: String,
}

/// Flags of `node drain`.
#[derive(Debug, Args)]
#[command(after_help = "`swarmctl node update --availability active NODE` ends the drain.")]
pub(crate) struct DrainArgs {
    /// First move the pinned volumes to other nodes, with their data and their tasks
    #[arg(long)]
    move_volumes: bool,
    #[command(flatten)]
    members: MemberArgs,
    #[command(flatten)]
    wait: WaitArgs,
    /// Host names or IDs
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
}

/// Promotes or demotes nodes, and waits until the new role is in effect.
pub(super) async fn role(client: &Client, args: &RoleArgs, role: NodeRole) -> Result<()> {
    let one = async |name: &str| {
        retry_on_conflict(async || change_role(client, name, args, role).await).await
    };
    each(&args.nodes, one).await
}

/// Runs `act` for every node, and combines the errors.
async fn each(nodes: &[String], act: impl AsyncFn(&str) -> Result<()>) -> Result<()> {
    let work = async {
        let mut errors = Vec::new();
        for name in nodes {
            errors.extend(act(name).await.err());
        }
        combine_errors(errors)
    };
    tokio::select! {
        done = work => done,
        _ = tokio::signal::ctrl_c() => Err(CliError::NotConverged(
            "interrupted: the changes that were already requested continue in the \
             background".into(),
        )),
    }
}

async fn change_role(client: &Client, name: &str, args: &RoleArgs, role: NodeRole) -> Result<()> {
    let node = resolve::node(client, name).await?;
    let word = show::node::role(role);
    let mut spec = node.spec.clone().unwrap_or_default();
    // The leader decides whether the change is allowed, so the status is not required.
    let status = status(client).await.unwrap_or_default();
    let mut members = status.members.iter();
    let is_learner =
        members.any(|member| member.node_id == node.id && member.role() == Role::Learner);
    if spec.desired_role() == role && node.role() == role && !is_learner {
        return out::print(&format!("Node {name} is already a {word}."));
    }

    spec.set_desired_role(role);
    let verb = if role == NodeRole::Manager { "promote" } else { "demote" };
    let is_connected_node = status.node_id == node.id;
    send(client, &node, spec, verb).await?;
    if args.detach {
        return out::print(&format!("Node {name} is to become a {word}."));
    }

    let demotes_itself = is_connected_node && role == NodeRole::Worker;
    let mut wait = Wait::for_work(format!("the change of node {name}")).at_most(args.timeout);
    let progress = loop {
        let progress = wait.ask(|| role_progress(client, &node.id, role, demotes_itself)).await?;
        if progress == RoleProgress::Done || !wait.try_again().await {
            break progress;
        }
    };

    let timeout = human::go_duration(args.timeout);
    let late = format!("node {name} is not a {word} after {timeout}");
    match progress {
        RoleProgress::Done => {
            out::print(&format!("Node {name} is now a {word}."))?;
            if demotes_itself {
                out::note(
                    "This machine takes no commands from now on: run swarmctl on a manager, or \
                     promote this node there.",
                );
            }
            Ok(())
        }
        RoleProgress::Pending => Err(CliError::NotConverged(format!(
            "{late}; the change continues in the background (`swarmctl node inspect {name}` shows \
             it)"
        ))),
        RoleProgress::Learner { address } => Err(CliError::NotConverged(format!(
            "{late}: it has no vote until it has received the cluster state at {address}\nhint: \
             check that the other managers reach that address; `swarmctl cluster status` shows \
             whether they do"
        ))),
    }
}

/// How far a change of a node's role has come.
#[derive(Debug, PartialEq, Eq)]
enum RoleProgress {
    Pending,
    /// The node has joined the managers, but does not count toward their quorum yet.
    Learner {
        address: String,
    },
    Done,
}

async fn role_progress(
    client: &Client,
    id: &str,
    role: NodeRole,
    demotes_itself: bool,
) -> Result<RoleProgress> {
    let node = match get_node(client, id).await {
        Err(error) if demotes_itself && error.is(Refusal::NoManager) => {
            return Ok(RoleProgress::Done);
        }
        node => node?,
    };
    if !has_role(&node, role) {
        return Ok(RoleProgress::Pending);
    }
    if role == NodeRole::Worker {
        return Ok(RoleProgress::Done);
    }

    // A follower may not know the new member yet.
    Ok(match member(client, id).await? {
        None => RoleProgress::Pending,
        Some(member) if member.role() == Role::Learner => {
            RoleProgress::Learner { address: member.addr }
        }
        Some(_) => RoleProgress::Done,
    })
}

async fn get_node(client: &Client, id: &str) -> Result<Node> {
    let request = api::GetNodeRequest { node_id: id.to_owned() };
    let answer = call("look at the node", client.control().get_node(request)).await?;
    answer.node.ok_or_else(|| CliError::NoSuch { kind: "node", wanted: id.to_owned() })
}

async fn status(client: &Client) -> Result<StatusResponse> {
    call("ask for the status", client.cluster().status(StatusRequest {})).await
}

/// Returns the raft member of a node, as the connected manager knows it.
async fn member(client: &Client, node_id: &str) -> Result<Option<Member>> {
    Ok(status(client).await?.members.into_iter().find(|member| member.node_id == node_id))
}

/// Rotates the certificates of nodes, and waits for the new ones.
pub(super) async fn rotate(client: &Client, args: &RoleArgs) -> Result<()> {
    let one = async |name: &str| rotate_one(client, name, args).await;
    each(&args.nodes, one).await
}

async fn rotate_one(client: &Client, name: &str, args: &RoleArgs) -> Result<()> {
    let node = resolve::node(client, name).await?;
    let chain = |node: &Node| node.certificate.as_ref().map(|c| c.certificate.clone());
    let old = chain(&node);
    let attempt = format!("ask node {name} for a new certificate");
    let request = wire::swarm::v1::RotateCertificateRequest { node_id: node.id.clone() };
    call(&attempt, client.cluster().rotate_certificate(request)).await?;
    if args.detach {
        return out::print(&format!("Node {name} is to get a new certificate."));
    }

    let mut wait = Wait::for_work("the rotation").at_most(args.timeout);
    while wait.try_again().await {
        if chain(&wait.ask(|| get_node(client, &node.id)).await?) != old {
            return out::print(&format!("Node {name} has a new certificate."));
        }
    }
    let timeout = human::go_duration(args.timeout);
    Err(CliError::NotConverged(format!(
        "node {name} has no new certificate after {timeout}; it gets one when it is there again \
         (`swarmctl node ls` shows whether it is)"
    )))
}

/// Returns whether both the node's role and its raft membership match `role`.
fn has_role(node: &Node, role: NodeRole) -> bool {
    node.role() == role && node.manager_status.is_some() == (role == NodeRole::Manager)
}

/// Updates a node. With `--wait`, then waits until the drained node's tasks have stopped.
///
/// # Errors
/// If the cluster refuses, or tasks do not stop in time.
pub(super) async fn run(client: &Client, args: &UpdateArgs) -> Result<()> {
    let drains = args.availability.as_deref() == Some("drain");
    if args.wait && !drains {
        return Err(CliError::Usage("--wait needs --availability drain".into()));
    }
    if args.members.ignore_members && !drains {
        return Err(CliError::Usage("--ignore-members needs --availability drain".into()));
    }
    if drains {
        let id = resolve::node(client, &args.node).await?.id;
        args.members.give(client, Scope::Node, &id).await?;
        crate::volume::warn::before_drain(client, &[id]).await;
    }
    let node = update(client, args).await?;
    if args.wait {
        let wait = WaitArgs { timeout: args.timeout, ..WaitArgs::default() };
        let what = format!("node {}", args.node);
        wait_until_drained(client, vec![node.id], &what, &wait).await?;
    } else if drains {
        member_sets::show_drain_waits(client, &[node.id], &[]).await;
    }
    Ok(())
}

/// Drains nodes, then waits for the tasks of all of them.
///
/// # Errors
/// If the cluster refuses, or tasks do not stop in time.
pub(super) async fn drain(client: &Client, args: &DrainArgs) -> Result<()> {
    let mut ids = Vec::new();
    // Resolve all names first, so that a typo drains no node.
    for name in &args.nodes {
        ids.push(resolve::node(client, name).await?.id);
    }
    for id in &ids {
        args.members.give(client, Scope::Node, id).await?;
    }

    // Move volumes before draining, so that a task can restart on its old node if a move fails.
    if args.move_volumes {
        crate::volume::moves::evacuate(client, &ids).await?;
    }

    crate::volume::warn::before_drain(client, &ids).await;
    for name in &args.nodes {
        let drained = UpdateArgs {
            availability: Some("drain".to_owned()),
            node: name.clone(),
            ..UpdateArgs::default()
        };
        update(client, &drained).await?;
    }

    let what = format!("node {}", args.nodes.join(", "));
    wait_until_drained(client, ids, &what, &args.wait).await
}

/// Waits until the tasks of nodes have stopped, and their replicated volumes have moved.
async fn wait_until_drained(
    client: &Client,
    ids: Vec<String>,
    what: &str,
    wait: &WaitArgs,
) -> Result<()> {
    let began = Instant::now();
    let tasks = removal::Tasks::OnNodes(ids.clone());
    let shown = member_sets::show_drain_waits(client, &ids, &[]).await;
    tokio::select! {
        stopped = removal::wait_until_stopped(client, &tasks, what, wait) => stopped?,
        never = member_sets::follow_drain_waits(client, &ids, shown), if !wait.quiet => {
            match never {}
        }
    }
    if wait.detach {
        return Ok(());
    }
    // The first request needs some time even if the tasks have taken all of it.
    let rest = |limit: Duration| limit.saturating_sub(began.elapsed()).max(CALL_TIMEOUT);
    let switched = replication::wait_for_switchovers(client, &ids, wait.timeout.map(rest));
    tokio::select! {
        done = Box::pin(switched) => done,
        _ = tokio::signal::ctrl_c() => Err(CliError::NotConverged(
            "interrupted: the drain continues in the background".into(),
        )),
    }
}

async fn update(client: &Client, args: &UpdateArgs) -> Result<Node> {
    let node = retry_on_conflict(async || {
        let node = resolve::node(client, &args.node).await?;
        let spec = updated_node_spec(node.spec.clone().unwrap_or_default(), args)?;
        send(client, &node, spec, "update").await.map(|()| node)
    });
    let node = node.await?;
    out::print(&args.node)?;
    for meant in args.label_add.iter().filter_map(|label| label.strip_prefix("node.labels.")) {
        out::note(&format!(
            "warning: constraints add node.labels. by themselves; the label meant may be {meant}"
        ));
    }
    Ok(node)
}

fn updated_node_spec(mut spec: NodeSpec, args: &UpdateArgs) -> Result<NodeSpec> {
    if let Some(name) = &args.availability {
        spec.set_availability(match name.as_str() {
            "pause" => Availability::Pause,
            "drain" => Availability::Drain,
            _ => Availability::Active,
        });
    }
    if let Some(name) = &args.role {
        let manager = name == "manager";
        spec.set_desired_role(if manager { NodeRole::Manager } else { NodeRole::Worker });
    }

    let labels = &mut spec.annotations.get_or_insert_default().labels;
    for key in &args.label_rm {
        if labels.remove(key).is_none() {
            return Err(CliError::flag("label-rm", key, "the node has no such label"));
        }
    }
    for text in &args.label_add {
        let (key, value) =
            keyed::label(text).map_err(|why| CliError::flag("label-add", text, why))?;
        labels.insert(key, value);
    }
    Ok(spec)
}

async fn send(client: &Client, node: &Node, spec: NodeSpec, verb: &str) -> Result<()> {
    let request = api::UpdateNodeRequest {
        node_id: node.id.clone(),
        node_version: node.meta.as_ref().and_then(|m| m.version),
        spec: Some(spec),
    };
    let attempt = format!("{verb} node {}", node.name());
    call(&attempt, client.control().update_node(request)).await.map(drop)
}
