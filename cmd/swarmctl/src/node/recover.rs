//! `node recover`: restores the volumes of a lost node on other nodes.

pub(crate) mod all;
mod remaining;
mod show;

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use manager_client::recovery::{self, Search, abandon, advance};
use manager_client::replication;
use tokio::time::timeout;
use types::NodeId;
use wire::swarm::v1::{
    MirrorStatus, OperationStatus, RecoveryGroup, RecoveryPlan, RecoveryRequest, VolumeBackup,
};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::volume::backup::volumes::warn_of_unknown;
use crate::volume::operation;
use crate::{out, resolve};

/// How long to wait for a failover that the recovery may have made possible.
const FAILOVER_TIME: Duration = Duration::from_secs(20);

/// Flags of `node recover`.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    #[command(flatten)]
    choices: Choices,
    /// Host name or ID of the lost node; the full ID if it has been removed
    #[arg(value_name = "NODE", value_parser = NonEmptyStringValueParser::new())]
    node: String,
}

// The flags that `node recover` and `cluster recover` share.
#[derive(Debug, Args)]
pub(crate) struct Choices {
    /// Node that takes all volumes (default: a node for each group that can run its services)
    #[arg(long, value_name = "NODE", value_parser = NonEmptyStringValueParser::new())]
    to: Option<String>,
    /// Let volumes without a backup start empty
    #[arg(long)]
    allow_empty: bool,
    /// Restore this backup, instead of the last one of its volume; repeat it for other volumes
    #[arg(long = "snapshot", value_name = "ID", value_parser = parse_snapshot_id)]
    snapshots: Vec<String>,
    /// Do not ask; this confirms that each lost machine is off
    #[arg(short, long)]
    yes: bool,
}

/// The recovery of one node, as the leader has planned it.
struct Planned {
    attempt: String,
    /// The request, with the backups that were found on the targets.
    request: RecoveryRequest,
    plan: RecoveryPlan,
    /// What the targets have.
    search: Search,
}

fn parse_snapshot_id(text: &str) -> std::result::Result<String, &'static str> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err("expected the ID of a backup, or a prefix of it");
    }
    Ok(text.to_ascii_lowercase())
}

/// Fails unless the plans have all snapshots that the user has selected. The recovery would restore
/// others in their place.
fn check_selections(choices: &Choices, lost: &[Planned]) -> Result<()> {
    for id in &choices.snapshots {
        if lost.iter().all(|planned| planned.search.unmatched.contains(id)) {
            return Err(CliError::Failed(format!(
                "no volume that awaits a recovery has backup {id}, so nothing was changed\n\
                 hint: correct the ID, or leave it out if its volume has been recovered"
            )));
        }
        if lost.iter().any(|planned| planned.ignores(id)) {
            return Err(CliError::Failed(format!(
                "the leader would not restore backup {id}, so nothing was changed\nhint: \
                 restore that volume by itself"
            )));
        }
    }
    Ok(())
}

impl Choices {
    async fn request(&self, client: &Client, node_id: String) -> Result<RecoveryRequest> {
        let mut request =
            RecoveryRequest { node_id, allow_empty: self.allow_empty, ..<_>::default() };
        if let Some(name) = &self.to {
            request.destination_id = resolve::node(client, name).await?.id;
        }
        Ok(request)
    }
}

impl Planned {
    async fn ask(client: &Client, name: &str, request: RecoveryRequest) -> Result<Self> {
        let attempt = format!("recover node {name}");
        let plan = call(&attempt, client.node_loss().plan_recovery(request.clone())).await?;
        Ok(Self { attempt, request, plan, search: Search::default() })
    }

    async fn ask_again(&mut self, client: &Client) -> Result<()> {
        let request = self.request.clone();
        self.plan = call(&self.attempt, client.node_loss().plan_recovery(request)).await?;
        self.search.block_undecided(&mut self.plan);
        Ok(())
    }

    /// Chooses the backups from what the targets have. A target that does not answer is added to
    /// `silent`, so that the command waits for it only once.
    async fn search_targets(
        &mut self,
        client: &Client,
        choices: &Choices,
        silent: &mut Vec<String>,
    ) -> Result<()> {
        let search = recovery::search_backups(client, &self.plan, &choices.snapshots, silent).await;
        for (target, error) in &search.failures {
            out::note_with_hints(&format!("warning: {error}"));
            out::note(&format!("warning: target {target} may hold more backups"));
        }
        silent.clone_from(&search.silent);

        self.request.found_backups.clone_from(&search.found);
        self.search = search;
        if self.request.found_backups.is_empty() { Ok(()) } else { self.ask_again(client).await }
    }

    /// Whether the plan lacks a selected snapshot that was found.
    fn ignores(&self, id: &str) -> bool {
        let is_selection = |backup: &VolumeBackup| backup.chosen && backup.snapshot.starts_with(id);
        let volumes = self.plan.groups.iter().flat_map(recovery::volumes);
        let mut planned = volumes.filter_map(|(volume, _)| volume.backup.as_ref());
        self.search.found.iter().any(is_selection) && !planned.any(is_selection)
    }

    /// The groups without a problem.
    fn recoverable(&self) -> impl Iterator<Item = &RecoveryGroup> {
        self.plan.groups.iter().filter(|group| group.problem.is_empty())
    }
}

/// Shows the plan, and carries it out once the user agrees. Prints nothing to standard output but
/// the plan.
pub(super) async fn run(client: &Client, args: &RecoverArgs) -> Result<()> {
    let request = args.choices.request(client, lost_node(client, &args.node).await?).await?;
    let mut planned = Planned::ask(client, &args.node, request).await?;
    let mut silent = Vec::new();
    planned.search_targets(client, &args.choices, &mut silent).await?;
    check_selections(&args.choices, std::slice::from_ref(&planned))?;

    let plan = &planned.plan;
    show::plan(plan, args.choices.allow_empty)?;
    if plan.predates_restore {
        warn_of_unknown(client, &plan.targets, &silent).await;
    }

    // Abandoning the node marks it as down, which ends the leader's wait for it. That comes before
    // any restore, and is also done if the leader is waiting and no group is required.
    let should_abandon = planned.recoverable().next().is_some()
        || (plan.is_awaited && plan.groups.iter().all(recovery::is_skipped));
    if should_abandon {
        if !args.choices.yes {
            confirm(&format!("Is node {} off for good?", plan.hostname))?;
        }
        abandon(client, &planned.request.node_id).await?;
    }

    let patience = if should_abandon { FAILOVER_TIME } else { Duration::ZERO };
    let result = carry_out(client, &planned, patience).await;
    if planned.recoverable().next().is_some() {
        crate::image::lost::warn(client).await;
    }
    result
}

/// Recovers the groups of a node that has been abandoned. `patience` is how long its replicated
/// volumes may take to fail over.
async fn carry_out(client: &Client, planned: &Planned, patience: Duration) -> Result<()> {
    let Planned { attempt, request, plan, search } = planned;

    // A group with a problem cannot be recovered. It is skipped if it has nothing to restore and no
    // service uses it. All other groups are required for the command to succeed.
    let skipped: Vec<_> = plan.groups.iter().filter(|group| recovery::is_skipped(group)).collect();
    let required = plan.groups.len() - skipped.len();

    let recovered = recover_all(client, request, planned.recoverable()).await?;
    let awaiting_failover = not_failed_over(client, &request.node_id, patience).await?;
    awaiting_failover.iter().for_each(show::replicated);
    skipped.iter().copied().for_each(show::skipped);

    // In the `0` arms, all required groups are recovered. The command still fails if a replicated
    // volume has not failed over, or if the search may have missed a backup of a skipped volume.
    match required - recovered.len() {
        0 if !awaiting_failover.is_empty() => Err(CliError::Failed(format!(
            "cannot {attempt}: it is still the primary of replicated volumes"
        ))),
        0 if skipped.is_empty() => {
            show::next_step(plan);
            Ok(())
        }
        0 if !search.failures.is_empty() => Err(CliError::Failed(format!(
            "cannot {attempt}: a target that could not be searched may hold backups of the \
             skipped volumes\nhint: repair the target and run this command again, before you give \
             them up"
        ))),
        // The skipped volumes still prevent the node's removal, so there is no next step to show.
        0 => Ok(()),
        unrecovered => Err(CliError::Failed(format!(
            "cannot {attempt}: {unrecovered} of {required} groups of volumes are not \
             recovered\nhint: fix the causes above, and run this command again to continue"
        ))),
    }
}

/// Returns the groups of replicated volumes whose primary is still the lost node after `patience`.
async fn not_failed_over(
    client: &Client,
    node_id: &str,
    patience: Duration,
) -> Result<Vec<MirrorStatus>> {
    let waits = |group: &MirrorStatus| replication::is_primary(group, node_id);
    let is_done = |all: Vec<MirrorStatus>| (!all.iter().any(waits)).then_some(Ok(()));
    let _listed_below = timeout(patience, replication::follow(client, "", is_done)).await;
    let all = replication::list(client, "").await?;
    Ok(all.into_iter().filter(waits).collect())
}

/// Finds a node's ID. A removed node has no record, but its claims still name it.
async fn lost_node(client: &Client, name: &str) -> Result<String> {
    match resolve::node(client, name).await {
        Err(CliError::NoSuch { .. }) if name.parse::<NodeId>().is_ok() => Ok(name.to_owned()),
        found => found.map(|node| node.id),
    }
}

fn confirm(question: &str) -> Result<()> {
    let question = format!("Whatever was written after these backups stays behind. {question}");
    if crate::confirm::ask(&question) {
        Ok(())
    } else {
        Err(CliError::Failed("nothing was changed; --yes does not ask".to_owned()))
    }
}

/// Starts all groups, and then follows one after another. A failure of one does not affect the
/// others. Returns those that have been recovered.
async fn recover_all<'a>(
    client: &Client,
    request: &RecoveryRequest,
    groups: impl Iterator<Item = &'a RecoveryGroup>,
) -> Result<Vec<&'a RecoveryGroup>> {
    let mut started = Vec::new();
    for group in groups {
        let request = RecoveryRequest {
            destination_id: group.destination_id.clone(),
            volumes: recovery::names(group),
            ..request.clone()
        };
        let operations = advance(client, &request).await;
        started.push((group, request, operations));
    }

    let mut recovered = Vec::new();
    for (group, request, operations) in started {
        match finish(client, &request, operations).await {
            Ok(()) => {
                show::recovered(group);
                recovered.push(group);
            }
            Err(error @ CliError::NotConverged(_)) => return Err(error),
            Err(error) => out::note_with_hints(&format!("error: {error}")),
        }
    }
    Ok(recovered)
}

async fn finish(
    client: &Client,
    request: &RecoveryRequest,
    started: Result<Vec<OperationStatus>>,
) -> Result<()> {
    let mut operations = started?;
    while !operations.is_empty() {
        let mut errors = Vec::new();
        for status in operations {
            let attempt = format!("restore volume {}", status.volume);
            match operation::follow(client, &attempt, status).await {
                Ok(done) => show::restored(&done),
                Err(error @ CliError::NotConverged(_)) => return Err(error),
                Err(error) => errors.push(error),
            }
        }

        if let Some(last) = errors.pop() {
            for error in errors {
                out::note_with_hints(&format!("error: {error}"));
            }
            return Err(last);
        }

        operations = advance(client, request).await?;
    }
    Ok(())
}
