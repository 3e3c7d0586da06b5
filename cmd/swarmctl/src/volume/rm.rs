//! `volume rm`: deletes the data on the nodes, then releases the claims. In this order, a failure
//! never leaves data that no claim protects. A replicated volume is only released, and its nodes
//! then delete their copies.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use manager_client::replication;
use tokio::time::timeout;
use tonic::{Response, Status as CallStatus};
use wire::swarm::v1::volume_location::Status;
use wire::swarm::v1::{ReleaseVolumeRequest, VolumeLocation};

use super::engine::{self, NotDeleted};
use super::host_paths;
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
    /// Volume names, or absolute host paths, whose data is never deleted
    #[arg(required = true, value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volumes: Vec<String>,
}

pub(super) async fn run(client: &Client, args: &RmArgs) -> Result<()> {
    let mut errors = Vec::new();
    for argument in &args.volumes {
        let removed = async {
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
    let mut errors = Vec::new();
    for name in &volumes {
        match remove(client, name, &args).await {
            Ok(()) => out::print(name)?,
            Err(error) => errors.push(explain_lost_copy(client, name).await.unwrap_or(error)),
        }
    }
    combine_errors(errors)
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
        };
        call(&attempt, client.volumes().release(request)).await
    };

    // Delete nothing unless the leader would release every copy.
    for location in &locations {
        release(location, true).await?;
    }

    for location in locations.iter().filter(|location| !is_replica(location)) {
        let path = if location.node_is_up {
            host_paths::path_on(client, &location.node_id, name).await
        } else {
            None
        };
        match delete_when_unused(client, &attempt, name, location).await {
            Ok(Ok(())) => {}
            Ok(Err(NotDeleted { is_in_use, mut why })) => {
                let node = &location.hostname;
                if is_in_use {
                    why.push_str("\nhint: remove these containers on that node first");
                }
                return Err(CliError::Failed(format!("cannot {attempt} on node {node}: {why}")));
            }
            Err(_) if args.force => out::note(&format!(
                "warning: the data of volume {name} was not deleted on node {}",
                location.hostname
            )),
            Err(error) => return Err(error),
        }

        release(location, false).await?;
        if let Some(path) = path {
            let node = &location.hostname;
            out::note(&format!("the data stays in {path} on node {node}"));
        }
    }

    if let Some(primary) = locations.iter().find(|location| is_replica(location)) {
        for location in pair.iter().filter(|location| location.node_is_up) {
            let _best_effort =
                call(&attempt, engine::remove_ended_tasks(client, name, location)).await;
        }
        release(primary, false).await?;
        wait_for_deletion(client, name, &pair).await;
    }
    Ok(())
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
) -> Result<Result<(), NotDeleted>> {
    let mut wait =
        Wait::begin().every(IN_USE_PAUSE_MIN).slowing_to(IN_USE_PAUSE_MAX).at_most(IN_USE_TIME_MAX);
    loop {
        match Box::pin(delete_patiently(client, attempt, name, at)).await? {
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
) -> Result<Result<(), NotDeleted>> {
    let node = &at.hostname;
    let notice = format!(
        "node {node} is still deleting volume {name}; if you interrupt this, remove it again"
    );
    let answer = await_deletion(engine::delete(client, name, at), &notice).await;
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
