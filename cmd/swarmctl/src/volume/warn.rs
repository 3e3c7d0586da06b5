//! Warnings about volumes, beside the output of other commands.

use std::time::Duration;

use manager_client::replication::successor;
use wire::swarm::v1::volume_location::Status;
use wire::swarm::v1::{ListLocalVolumesRequest, LocalVolume, VolumeLocation};

use crate::client::Client;
use crate::out;

/// Maximum number of problems that are printed.
const PROBLEMS_MAX: usize = 10;

/// The timeout for listing volumes. The request needs a leader, but commands that only add warnings
/// to their output must not hang without one.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Lists the volumes. Returns an empty list if the request times out or fails.
pub(super) async fn list(client: &Client, problems_only: bool) -> Vec<LocalVolume> {
    let request = ListLocalVolumesRequest { problems_only, ..<_>::default() };
    let listed = tokio::time::timeout(LIST_TIMEOUT, super::list(client, request)).await;
    listed.ok().and_then(Result::ok).unwrap_or_default()
}

/// Prints the problems of these volumes.
pub(super) fn print_problems(volumes: &[LocalVolume]) {
    let mut problems = volumes.iter().flat_map(|volume| &volume.problems);
    for problem in problems.by_ref().take(PROBLEMS_MAX) {
        out::note(&format!("warning: {}", problem.message));
        out::note(&format!("hint: {}", problem.hint));
    }
    let more = problems.count();
    if more > 0 {
        out::note(&format!("warning: volumes have {more} more problems"));
    }
}

/// Prints the problems of all volumes.
pub(crate) async fn print_cluster_problems(client: &Client) {
    print_problems(&list(client, true).await);
}

/// Warns about tasks that a drain of these nodes would stop.
pub(crate) async fn before_drain(client: &Client, node_ids: &[String]) {
    for volume in list(client, false).await {
        for location in &volume.locations {
            if node_ids.contains(&location.node_id) {
                warn_about_drained_copy(&volume, location, node_ids);
            }
        }
    }
}

fn warn_about_drained_copy(
    volume: &LocalVolume,
    location: &VolumeLocation,
    drained_ids: &[String],
) {
    let name = &volume.name;
    let node = &location.hostname;

    match location.status() {
        // The standby takes over, and the tasks follow it.
        Status::Primary if successor(volume, drained_ids).is_some() => {}
        Status::Standby => out::note(&format!(
            "warning: volume {name:?} cannot fail over until another node has replaced node \
             {node} as its standby, or the drain ends"
        )),
        Status::Pinned | Status::Primary => {
            for task in &location.tasks {
                out::note(&format!(
                    "warning: task {task} will stop and wait for node {node}, which holds volume \
                     {name:?}"
                ));
            }
        }
        _ => {}
    }
}
