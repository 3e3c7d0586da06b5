//! `machine patch`: upgrades the packages of each machine during its turn in the reboot queue.
//!
//! An upgrade of the engine stops all containers, so it needs the same care as a reboot. Machines
//! are queued one by one, so that an interrupted command takes no further machine out of service.

use std::time::Duration;

use manager_client::client::call;
use manager_client::error::Result;
use manager_client::wait::Wait;
use manager_client::{out, resolve};
use tokio::time::Instant;
use wire::swarm::v1 as pb;
use wire::swarm::v1::report_patch_request::Progress;

use super::Overrides;
use super::follow::Follower;
use crate::apply::Machine;
use crate::config::Config;
use crate::context::Selection;
use crate::login::Login;
use crate::session::Session;
use crate::{cluster, plan};

/// How often the leader is told that this command is still there.
const RENEWAL_PERIOD: Duration = Duration::from_secs(20);

/// How often a manager is checked for having come back locked.
const UNLOCK_PERIOD: Duration = Duration::from_secs(10);

/// Flags of `machine patch`.
#[derive(Debug, clap::Args)]
pub struct PatchArgs {
    /// Patch all nodes
    #[arg(long, conflicts_with = "nodes")]
    all: bool,
    /// Print the order and what each turn interrupts, without changing anything
    #[arg(long, alias = "dry-run")]
    plan: bool,
    #[command(flatten)]
    overrides: Overrides,
    /// Host names or IDs
    #[arg(required_unless_present = "all", value_name = "NODE")]
    nodes: Vec<String>,
}

/// A machine to patch.
struct Target {
    node_id: String,
    login: Login,
    /// Empty unless the node is a manager with autolock.
    unlock_key: String,
}

/// Patches machines one at a time. All are checked before the first is changed.
pub(crate) async fn run(selection: &Selection, args: &PatchArgs) -> Result<()> {
    let client = selection.connect().await?;
    let options = pb::RebootOptions { allows_locked: true, ..args.overrides.options() };
    let request = super::request_for(&client, &args.nodes, options).await?;
    let plan = super::plan(&client, &request).await?;
    super::print_plan(&plan)?;
    if args.plan {
        return Ok(());
    }

    let config = Config::load()?;
    let unlock_key = cluster::unlock_key(&client).await?;
    let mut targets = Vec::new();
    for planned in plan.nodes.iter().filter(|planned| planned.skipped.is_empty()) {
        let node = resolve::node(&client, &planned.node_id).await?;
        let target = Target {
            login: cluster::access(&config, &node)?.login,
            unlock_key: if node.manager_status.is_some() {
                unlock_key.clone()
            } else {
                String::new()
            },
            node_id: node.id,
        };
        target.connect().await?;
        targets.push(target);
    }

    for target in &targets {
        target.patch(selection, options).await?;
    }
    super::check_none_skipped(&plan, "patch")
}

impl Target {
    async fn connect(&self) -> Result<Machine> {
        let machine = Machine::inspect(&self.login).await?;
        plan::check_identity(&machine.facts, &self.node_id)
            .map_err(|refusal| machine.refused(&refusal))?;
        Ok(machine)
    }

    async fn patch(&self, selection: &Selection, options: pb::RebootOptions) -> Result<()> {
        // A slow mirror or a busy package manager costs no downtime at this point.
        let machine = self.connect().await?;
        machine.report("download the upgrades");
        let pending = machine.session.run("download the upgrades", &["download"]).await?;
        if let Some(warning) = pending.get("warning") {
            out::note(&format!("warning: {}: upgrades may be missing: {warning}", self.login));
        }
        if !pending.has("upgrades") && !pending.has("reboot") {
            machine.report("is up to date");
            return Ok(());
        }

        let client = selection.connect().await?;
        let request = pb::RebootRequest {
            node_ids: vec![self.node_id.clone()],
            all: false,
            options: Some(options),
            patch: true,
        };
        let started = call("queue the node", client.reboots().start(request)).await?;
        let mut follower = Follower::new(selection, client, &started);
        wait_for_turn(&mut follower).await?;

        // The upgrade itself may restart the daemon, and so lock the manager that we report to.
        tokio::select! {
            done = Box::pin(take_turn(machine, &mut follower)) => done,
            never = Box::pin(self.unlock_when_back()) => never,
        }
    }

    async fn unlock_when_back(&self) -> ! {
        if self.unlock_key.is_empty() {
            std::future::pending::<!>().await;
        }
        let mut wait = Wait::begin().every(UNLOCK_PERIOD);
        loop {
            wait.pause().await;
            // The leader reports a manager that stays away, so a failure is only retried here.
            if let Ok(session) = Session::open(&self.login).await {
                let _retried =
                    session.run("unlock the manager", &["unlock", &self.unlock_key]).await;
            }
        }
    }
}

/// Waits until the node's tasks have stopped.
async fn wait_for_turn(follower: &mut Follower<'_>) -> Result<()> {
    let mut renewed_at = Instant::now();
    while !follower.poll().await?.iter().any(|node| node.step() == pb::RebootStep::Patch) {
        if renewed_at.elapsed() > RENEWAL_PERIOD {
            follower.report_patch(Progress::Working).await?;
            renewed_at = Instant::now();
        }
    }
    Ok(())
}

/// Upgrades the packages, and waits until the node is back in service.
async fn take_turn(machine: Machine, follower: &mut Follower<'_>) -> Result<()> {
    let upgrade = Box::pin(machine.session.run("upgrade the packages", &["patch"]));
    let upgraded = tokio::select! {
        upgraded = upgrade => upgraded,
        never = Box::pin(keep_turn(follower)) => never,
    };
    drop(machine);

    let progress = match &upgraded {
        Ok(reply) if reply.has("reboot") => Progress::NeedsReboot,
        Ok(_) => Progress::Done,
        Err(_) => Progress::Failed,
    };
    let reported = follower.report_patch(progress).await;
    upgraded.and(reported)?;
    follower.until_done().await
}

async fn keep_turn(follower: &mut Follower<'_>) -> ! {
    let mut wait = Wait::begin().every(RENEWAL_PERIOD);
    loop {
        // An upgrade must not be abandoned halfway. A lost turn is reported when it has ended.
        let _reported_later = follower.report_patch(Progress::Working).await;
        wait.pause().await;
    }
}
