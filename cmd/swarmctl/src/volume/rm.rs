//! `volume rm`: deletes the data on the nodes, then releases the claims. In this order, a failure
//! never leaves data that no claim protects. A replicated volume is only released, and its nodes
//! then delete their copies. In both cases, the leader has the data kept for a while if it can.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use futures_util::{StreamExt, stream};
use manager_client::replication;
use tokio::time::timeout;
use tonic::{Code, Response, Status as CallStatus};
use wire::swarm::v1::volume_location::Status;
use wire::swarm::v1::{ReleaseVolumeRequest, VolumeLocation};

use super::engine::{self, Deleted, NotDeleted};
use super::{host_paths, operation, removed};
use crate::client::{CALL_TIMEOUT, Client, call, map_transport_error};
use crate::error::{CliError, Result};
use crate::out;
use crate::out::inspect::combine_errors;
use crate::volume::names;
use crate::wait::Wait;

/// How long to retry deleting a volume that is in use. The containers of a removed service still
/// exist for a short time after they have stopped.
const IN_USE_TIME_MAX: Duration = Duration::from_secs(15);

/// The pause between those attempts grows. The first one is usually enough.
const IN_USE_PAUSE_MIN: Duration = Duration::from_millis(15);
const IN_USE_PAUSE_MAX: Duration = Duration::from_millis(250);

/// How long to wait until a replicated volume has left its group, so that its name can be used
/// again. The name of a group's last volume is free at once, and its space a moment later.
const DELETION_TIME_MAX: Duration = Duration::from_secs(30);

/// How long an engine may take to delete the files of a volume.
const ENGINE_TIME_MAX: Duration = Duration::from_secs(60 * 60);

/// How many volumes of a project are removed at the same time.
const CONCURRENT_MAX: usize = 8;

/// Flags of `volume rm`.
#[derive(Debug, Default, Args)]
pub(crate) struct RmArgs {
    /// Delete only the copy on this node
    #[arg(long, value_name = "NODE", conflicts_with = "all_nodes")]
    node: Option<String>,
    /// Delete the copies on all nodes
    #[arg(long)]
    all_nodes: bool,
    /// Remove a volume that a service mounts, and forget one whose node is unavailable; both
    /// copies of a replicated volume are deleted
    #[arg(short, long)]
    force: bool,
    /// Delete the data at once, so that it cannot be undeleted; also takes a removed volume's
    /// spare, as `volume ls --removed --format '{{.Spare}}'` prints it (admins only)
    #[arg(long)]
    now: bool,
    /// Volume names, or absolute host paths, whose data is never deleted
    #[arg(required = true, value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volumes: Vec<String>,
}

pub(super) async fn run(client: &Client, args: &RmArgs) -> Result<()> {
    let mut errors = Vec::new();
    for argument in &args.volumes {
        let removed = async {
            if args.now && types::removal::is_spare(argument) {
                return give_up(client, argument).await.map(|()| argument.clone());
            }
            let name = names::resolve_path(client, argument).await?;
            remove(client, &name, args).await.map(|()| name)
        };
        match removed.await {
            Ok(name) => out::print(&name)?,
            Err(error) => errors.push(error),
        }
    }
    combine_errors(errors)
}

/// Deletes all copies of some volumes.
///
/// # Errors
/// If a copy cannot be deleted; the other volumes are deleted nevertheless.
pub(crate) async fn from_all_nodes(client: &Client, volumes: Vec<String>) -> Result<()> {
    let args = RmArgs { all_nodes: true, ..RmArgs::default() };
    let removals: Vec<_> =
        volumes.iter().map(|name| Box::pin(remove(client, name, &args))).collect();
    let results: Vec<_> = stream::iter(removals).buffered(CONCURRENT_MAX).collect().await;

    let mut errors = Vec::new();
    for (name, result) in volumes.iter().zip(results) {
        match result {
            Ok(()) => out::print(name)?,
            Err(error) => errors.push(explain_lost_copy(client, name).await.unwrap_or(error)),
        }
    }
    combine_errors(errors)
}

/// Has the spare of a removed volume deleted before its time.
async fn give_up(client: &Client, spare: &str) -> Result<()> {
    let request = ReleaseVolumeRequest { name: spare.to_owned(), now: true, ..Default::default() };
    call(&format!("remove volume {spare}"), client.volumes().release(request)).await.map(drop)
}

/// Returns the error for a volume with a copy on a node that is down. The leader's hint names only
/// `--force`, which commands other than `volume rm` lack.
async fn explain_lost_copy(client: &Client, name: &str) -> Option<CliError> {
    let volume = super::find(client, name).await.ok()?;
    let node = &volume.locations.iter().find(|copy| !copy.node_is_up)?.hostname;
    Some(CliError::Failed(format!(
        "cannot remove volume {name}: node {node} is down\nhint: bring the node back, or run \
         `swarmctl volume rm --force --all-nodes {name}`, which leaves the data on its disk"
    )))
}

async fn remove(client: &Client, name: &str, args: &RmArgs) -> Result<()> {
    let attempt = format!("remove volume {name}");
    let all = super::find(client, name).await?.locations;
    let pair: Vec<_> = all.iter().filter(|location| is_replica(location)).cloned().collect();
    let locations = select_locations(all, args)
        .map_err(|why| CliError::Failed(format!("cannot {attempt}: {why}")))?;

    let release = async |location: &VolumeLocation, dry_run| {
        let request = ReleaseVolumeRequest {
            name: name.to_owned(),
            node_id: if is_replica(location) { String::new() } else { location.node_id.clone() },
            force: args.force,
            dry_run,
            now: args.now,
        };
        call(&attempt, client.volumes().release(request)).await
    };

    // Delete nothing unless the leader would release every copy.
    for location in &locations {
        release(location, true).await?;
    }

    // The copies on several nodes have much the same notes.
    let mut notes = BTreeSet::new();
    for location in locations.iter().filter(|location| !is_replica(location)) {
        let note = delete_copy(client, &attempt, name, location, args).await?;
        release(location, false).await?;
        if let Some(note) = note.filter(|note| notes.insert(note.clone())) {
            out::note(&note);
        }
    }

    if let Some(primary) = locations.iter().find(|location| is_replica(location)) {
        for location in pair.iter().filter(|location| location.node_is_up) {
            let _best_effort =
                call(&attempt, engine::remove_ended_tasks(client, name, location)).await;
        }

        let released = release(primary, false).await?;
        let mut kept_until_ns = None;
        if !released.operation_id.is_empty() {
            let saved = Box::pin(operation::follow_id(client, &attempt, &released.operation_id));
            let has_data = saved.await?.outcome.is_some_and(|one| !one.previous_volume.is_empty());
            kept_until_ns = has_data.then_some(released.kept_until_ns);
        }

        wait_for_deletion(client, name, &pair).await;
        if let Some(note) = undo_note(name, primary, &Deleted { kept_until_ns }, args) {
            out::note(&note);
        }
    }
    Ok(())
}

/// Deletes a copy that is not replicated, and returns the note about its data.
async fn delete_copy(
    client: &Client,
    attempt: &str,
    name: &str,
    location: &VolumeLocation,
    args: &RmArgs,
) -> Result<Option<String>> {
    let node = &location.hostname;
    // A host path cannot be undeleted.
    let path = if location.node_is_up && !location.can_undo_removal {
        host_paths::path_on(client, &location.node_id, name).await
    } else {
        None
    };

    match delete_when_unused(client, attempt, name, location, args.now).await {
        Ok(Ok(deleted)) => Ok(match path {
            Some(path) => Some(format!("the data stays in {path} on node {node}")),
            None => undo_note(name, location, &deleted, args),
        }),
        Ok(Err(NotDeleted { is_in_use, mut why })) => {
            if is_in_use {
                why.push_str("\nhint: remove these containers on that node first");
            }
            Err(CliError::Failed(format!("cannot {attempt} on node {node}: {why}")))
        }
        // A deployer's `--now` is refused, and must not make the leader forget the volume.
        Err(error @ CliError::Call { code: Code::PermissionDenied, .. }) => Err(error),
        Err(_) if args.force => {
            Ok(Some(format!("warning: the data of volume {name} was not deleted on node {node}")))
        }
        Err(error) => Err(error),
    }
}

/// Says whether a removal can be undone, unless the volume was empty or the user has decided that.
fn undo_note(name: &str, at: &VolumeLocation, deleted: &Deleted, args: &RmArgs) -> Option<String> {
    if let Some(until) = deleted.kept_until_ns {
        return Some(removed::kept_note(name, until));
    }
    if args.now || at.can_undo_removal {
        return None;
    }

    let why = match at.no_undo_reason.as_str() {
        "" => "the managers need swarmd 0.7.0 or later",
        reason => reason,
    };
    Some(format!("note: there is no undo for {name}: {why}"))
}

/// Whether a location is one of the two copies of a replicated volume.
fn is_replica(at: &VolumeLocation) -> bool {
    matches!(at.status(), Status::Primary | Status::Standby)
}

async fn wait_for_deletion(client: &Client, name: &str, pair: &[VolumeLocation]) {
    for at in pair.iter().filter(|at| !at.node_is_up) {
        out::note(&format!(
            "warning: the copy of volume {name} on node {} stays until that node returns",
            at.hostname
        ));
    }
    let is_gone = replication::follow(client, name, |groups| groups.is_empty().then_some(Ok(())));
    if !matches!(timeout(DELETION_TIME_MAX, is_gone).await, Ok(Ok(()))) {
        out::note(&format!("warning: volume {name} is still being deleted"));
    }
}

/// The copies that the flags select. The primary stands for both copies of a replicated volume.
fn select_locations(
    mut locations: Vec<VolumeLocation>,
    args: &RmArgs,
) -> Result<Vec<VolumeLocation>, String> {
    if let Some(node) = &args.node {
        locations.retain(|location| location.hostname == *node || location.node_id == *node);
        if locations.iter().any(is_replica) {
            return Err(
                "its two replicated copies can only be deleted together\nhint: leave out --node; \
                 to keep one copy, deploy it with `x-replicated: false`"
                    .to_owned(),
            );
        }
    }

    locations.retain(|location| location.status() != Status::Standby);
    let is_claimed = locations.iter().any(|location| !location.slots.is_empty());
    let current =
        (locations.iter()).find(|location| is_claimed && location.status() == Status::Current);
    match (locations.len(), &args.node) {
        (0, Some(node)) => Err(format!("node {node} does not have it")),
        (0, None) => Err("no node has it".to_owned()),
        (2.., Some(node)) => Err(format!("several nodes are named {node}\nhint: use the node ID")),
        (2.., None)
            if !args.all_nodes
                && let Some(location) = current =>
        {
            Err(format!(
                "node {} ({}) has the current data, although no claim names it\nhint: pin it \
                 to that node, or select the copy to delete with --node",
                location.hostname, location.node_id
            ))
        }
        (nodes @ 2.., None) if !args.all_nodes => Err(format!(
            "{nodes} nodes have a volume of this name\nhint: select one with --node, or all with \
             --all-nodes"
        )),
        _ => Ok(locations),
    }
}

/// Deletes one copy, retrying while it is in use. The inner error is the engine's refusal.
async fn delete_when_unused(
    client: &Client,
    attempt: &str,
    name: &str,
    at: &VolumeLocation,
    now: bool,
) -> Result<Result<Deleted, NotDeleted>> {
    let mut wait =
        Wait::begin().every(IN_USE_PAUSE_MIN).slowing_to(IN_USE_PAUSE_MAX).at_most(IN_USE_TIME_MAX);
    loop {
        match delete_patiently(client, attempt, name, at, now).await? {
            Err(refusal) if refusal.is_in_use && !wait.is_over() => {
                // If this fails or is not allowed, the next refusal names the containers.
                let _best_effort =
                    call(attempt, engine::remove_ended_tasks(client, name, at)).await;
                wait.pause().await;
            }
            answer => return Ok(answer),
        }
    }
}

async fn delete_patiently(
    client: &Client,
    attempt: &str,
    name: &str,
    at: &VolumeLocation,
    now: bool,
) -> Result<Result<Deleted, NotDeleted>> {
    let node = &at.hostname;
    let notice = format!(
        "node {node} is still deleting volume {name}; if you interrupt this, remove it again"
    );
    let answer = await_deletion(engine::delete(client, name, at, now), &notice).await;
    answer.map_err(|status| CliError::call(attempt, &map_transport_error(status)))
}

/// Waits far longer than for other calls. The engine continues without its client, which would
/// leave a claim whose data is gone.
async fn await_deletion<T>(
    deletion: impl Future<Output = Result<Response<T>, CallStatus>>,
    notice: &str,
) -> Result<T, CallStatus> {
    let mut deletion = Box::pin(deletion);
    if let Ok(answer) = timeout(CALL_TIMEOUT, &mut deletion).await {
        return answer.map(Response::into_inner);
    }

    out::note(notice);
    let late = |_| CallStatus::deadline_exceeded("its node has not finished; try again later");
    timeout(ENGINE_TIME_MAX, deletion).await.map_err(late)?.map(Response::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_deletion_may_take_much_longer_than_a_call_but_not_forever() {
        let taking = |time| async move {
            tokio::time::sleep(time).await;
            Ok(Response::new(()))
        };

        assert!(await_deletion(taking(30 * CALL_TIMEOUT), "").await.is_ok());
        assert!(await_deletion(taking(2 * ENGINE_TIME_MAX), "").await.is_err());
    }
}
