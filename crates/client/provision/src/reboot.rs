//! `node reboot`. The leader carries out the reboots; this command queues and follows them.

mod follow;
pub(crate) mod patch;

use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::wait::WaitArgs;
use types::Refusal;
use wire::swarm::v1 as pb;

use self::follow::Follower;
use crate::cluster;
use crate::context::Selection;

/// Flags of `node reboot`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("subject")
    .required(true)
    .args(["all", "nodes", "status", "cancel"]))]
pub struct RebootArgs {
    /// Reboot all nodes
    #[arg(long)]
    all: bool,
    /// Leave out the nodes that do not require a reboot
    #[arg(long)]
    if_needed: bool,
    /// Print the order and what each reboot interrupts, without changing anything
    #[arg(long, alias = "dry-run", conflicts_with_all = ["status", "cancel"])]
    plan: bool,
    #[command(flatten)]
    overrides: Overrides,
    /// With autolock, also reboot managers; you must unlock each one when it is back
    #[arg(long)]
    allow_locked: bool,
    /// Show the window, and the current or last reboots
    #[arg(long)]
    status: bool,
    /// Empty the queue, also after a failure; a reboot that has begun is completed
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    wait: WaitArgs,
    /// Host names or IDs
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct Overrides {
    /// Also take nodes whose services can run nowhere else
    #[arg(long)]
    allow_downtime: bool,
    /// Stop a member of a set even while another member is away
    #[arg(long)]
    ignore_members: bool,
}

impl Overrides {
    fn options(&self) -> pb::RebootOptions {
        pb::RebootOptions {
            allows_downtime: self.allow_downtime,
            ignores_members: self.ignore_members,
            ..pb::RebootOptions::default()
        }
    }
}

/// Runs `node reboot`. `selection` provides another connection when that of `client` is lost.
///
/// # Errors
/// If the request is refused, a node is skipped, or a node does not come back healthy.
pub async fn run(selection: &Selection, client: Client, args: &RebootArgs) -> Result<()> {
    if args.status {
        return print_status(&status(&client).await?);
    }
    if args.cancel {
        let request = pb::CancelRebootsRequest {};
        let status = call("cancel the reboots", client.reboots().cancel(request)).await?;
        return print_status(&status);
    }

    let options = pb::RebootOptions {
        only_if_needed: args.if_needed,
        allows_locked: args.allow_locked,
        ..args.overrides.options()
    };
    let request = request_for(&client, &args.nodes, options).await?;
    let plan = plan(&client, &request).await?;
    if plan.nodes.is_empty() {
        return out::print("No node requires a reboot.");
    }
    if args.plan {
        return print_plan(&plan);
    }
    if plan.nodes.iter().all(|node| !node.skipped.is_empty()) {
        return check_none_skipped(&plan, "reboot");
    }
    if !args.wait.quiet {
        print_plan(&plan)?;
    }

    let started = call("start the reboots", client.reboots().start(request)).await?;
    if args.wait.detach {
        return out::print("The reboots are queued.");
    }
    let mut follower = Follower::new(selection, client, &started);
    follower.is_quiet = args.wait.quiet;
    let limit = args.wait.timeout.unwrap_or(std::time::Duration::MAX);
    let followed = tokio::time::timeout(limit, Box::pin(follower.until_done())).await;
    followed.unwrap_or_else(|_| Err(follow::still_running("timed out")))
}

/// Reads the window, the queue, and which nodes require a reboot.
///
/// # Errors
/// If the call fails.
pub async fn status(client: &Client) -> Result<pb::RebootStatus> {
    call("read the reboot queue", client.reboots().get(pb::GetRebootsRequest {})).await
}

/// Returns a request for the named nodes, or for all if there are no names.
async fn request_for(
    client: &Client,
    names: &[String],
    options: pb::RebootOptions,
) -> Result<pb::RebootRequest> {
    let nodes = cluster::named(client, names).await?;
    Ok(pb::RebootRequest {
        node_ids: nodes.into_iter().map(|node| node.id).collect(),
        all: names.is_empty(),
        options: Some(options),
        patch: false,
    })
}

async fn plan(client: &Client, request: &pb::RebootRequest) -> Result<pb::RebootPlan> {
    call("plan the reboots", client.reboots().plan(request.clone())).await
}

fn check_none_skipped(plan: &pb::RebootPlan, verb: &str) -> Result<()> {
    let skipped = plan.nodes.iter().filter(|node| !node.skipped.is_empty());
    let errors = skipped.map(|node| {
        CliError::Failed(format!("cannot {verb} node {}: {}", node.node_name, node.skipped))
    });
    out::inspect::combine_errors(errors.collect())
}

fn print_plan(plan: &pb::RebootPlan) -> Result<()> {
    for (number, node) in (1..).zip(&plan.nodes) {
        out::print(&format!("{number}. {}", out::escape::line(&node.node_name)))?;
        for line in describe_turn(node) {
            out::print(&format!("   {}", out::escape::line(&line)))?;
        }
    }

    if !plan.obstacle.is_empty() {
        out::note(&format!("warning: the first node must wait: {}", plan.obstacle));
    }
    Ok(())
}

/// Returns the lines below a node's name in a plan. A skipped node lists its effects too, so that
/// the user knows them before allowing the reboot.
fn describe_turn(node: &pb::PlannedReboot) -> Vec<String> {
    if !node.skipped.is_empty() {
        let reason = format!("skipped: {}", node.skipped);
        let unmentioned = node.effects.iter().filter(|effect| !reason.contains(*effect));
        let effects = unmentioned.map(|effect| format!("if it reboots: {effect}"));
        return reason.lines().map(str::to_owned).chain(effects).collect();
    }

    if node.effects.is_empty() {
        return vec!["nothing is interrupted".to_owned()];
    }
    node.effects.clone()
}

fn print_status(status: &pb::RebootStatus) -> Result<()> {
    let window = if status.window.is_empty() { "off" } else { &status.window };
    out::print(&format!("Reboot window: {window}"))?;
    if status.nodes.is_empty() {
        return out::print("No reboots are queued.");
    }

    for node in &status.nodes {
        out::print(&follow::describe(node))?;
        let hint = Refusal::from_message(&node.detail).hint;
        if !hint.is_empty() {
            out::print(&format!("   hint: {}", out::escape::line(&hint)))?;
        }
    }
    Ok(())
}

/// Returns the value of a node in the `REBOOT` column of `node ls`.
pub fn summary(status: &pb::RebootStatus, node_id: &str) -> &'static str {
    match status.nodes.iter().find(|node| node.node_id == node_id && !follow::is_over(node)) {
        Some(node) => follow::state_name(node),
        None if status.required_node_ids.iter().any(|id| id == node_id) => "reboot required",
        None => "",
    }
}
