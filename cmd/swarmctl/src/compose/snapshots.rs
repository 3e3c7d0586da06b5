//! `compose snapshots`.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use types::Timestamp;
use wire::api::node_status::State;
use wire::api::{Node, Service};
use wire::swarm::v1::{CancelOperationRequest, Release, ReleaseSnapshot, RestoredVolume};

use super::ProjectArgs;
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::listing::{table, time};
use crate::out::listing::ListArgs;
use crate::out::{self, human};

/// How long the end of a command may wait for the notes about its snapshots.
const NOTES_TIMEOUT: Duration = Duration::from_secs(5);

/// Flags of `compose snapshots`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct SnapshotsArgs {
    /// "table", "json", "table TEMPLATE" or a Go template such as '{{.Volumes}} {{.Status}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Delete the snapshots of a release. A release that is still taking them continues without
    #[command(alias = "remove")]
    Rm {
        /// Number of the release that took them
        #[arg(value_parser = super::rollback::number)]
        release: u64,
    },
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &SnapshotsArgs,
    dry_run: bool,
) -> Result<()> {
    let stack = project.name(&compose::Host::current())?;
    if let Some(Command::Rm { release }) = args.command {
        return remove(client, &stack, release, dry_run).await;
    }

    let down_nodes = down_nodes(client).await?;
    let mut rows = Vec::new();
    for release in deploy::release::list(client, &stack).await?.iter().rev() {
        rows.extend(
            release.snapshots.iter().map(|snapshot| snapshot_row(release, snapshot, &down_nodes)),
        );
        let kept = release.restored_volumes.iter().filter(|restored| restored.is_kept);
        rows.extend(kept.map(|restored| newer_data_row(release, restored)));
    }

    let columns = &[
        ("ID", "RELEASE"),
        ("Volumes", "VOLUMES"),
        ("Node", "NODE"),
        ("Time", "TIME"),
        ("Size", "SIZE"),
        ("Status", "STATUS"),
        ("Snapshot", "SNAPSHOT"),
        ("Images", "IMAGES"),
    ];
    let list = ListArgs { format: args.format.clone(), no_trunc: true, ..ListArgs::default() };
    table(columns, rows.into_iter(), &list)
}

/// Returns the host names of the nodes that are down, unless a replacement has the same name.
async fn down_nodes(client: &Client) -> Result<Vec<String>> {
    let nodes = manager_client::list::nodes(client, Vec::new()).await?;
    let is_down = |node: &&Node| node.status.iter().any(|status| status.state() == State::Down);
    let hostname = |node: &Node| Some(node.description.as_ref()?.hostname.clone());

    let up: Vec<_> = nodes.iter().filter(|node| !is_down(node)).filter_map(hostname).collect();
    Ok(nodes.iter().filter_map(hostname).filter(|name| !up.contains(name)).collect())
}

fn snapshot_row(release: &Release, snapshot: &ReleaseSnapshot, down_nodes: &[String]) -> Value {
    let status = if snapshot.is_ready && down_nodes.contains(&snapshot.hostname) {
        "unavailable: its node is down".to_owned()
    } else if snapshot.is_ready {
        format!("ready until {}", time(snapshot.expires_at_ns))
    } else if snapshot.error.is_empty() {
        "being taken".to_owned()
    } else {
        format!("missing: {}", snapshot.error)
    };

    json!({
        "ID": release.number.to_string(),
        "Volumes": snapshot.volumes.join(", "),
        "Node": snapshot.hostname,
        "Time": if snapshot.is_ready { time(snapshot.captured_at_ns) } else { String::new() },
        "Size": if snapshot.is_ready { human::bytes(snapshot.bytes) } else { String::new() },
        "Status": status,
        "Snapshot": format!("{:.12}", snapshot.id),
        "Images": snapshot.images.join(", "),
    })
}

fn newer_data_row(release: &Release, restored: &RestoredVolume) -> Value {
    json!({
        "ID": release.number.to_string(),
        "Volumes": restored.kept_volume,
        "Node": restored.hostname,
        "Time": time(release.started_at_ns),
        "Size": "",
        "Status": "newer data, kept until you remove the volume",
        "Snapshot": "",
        "Images": "",
    })
}

/// Tells what has become of the snapshots that the last change of a service, or the creation of a
/// one-off job, has caused. The command's result does not depend on this, so an error is ignored.
pub(crate) async fn note_for_change(client: &Client, changed: &Service, quiet: bool) {
    let annotations = changed.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    let stack = annotations.and_then(|annotations| annotations.labels.get(compose::STACK_LABEL));
    let changed_at = changed.meta.as_ref().and_then(|meta| meta.updated_at);
    let (Some(stack), Some(time)) = (stack, changed_at) else {
        return;
    };

    let since = Timestamp::from_parts(time.seconds, time.nanos);
    let listed = tokio::time::timeout(NOTES_TIMEOUT, deploy::release::list(client, stack)).await;
    let Ok(Ok(releases)) = listed else {
        return;
    };
    let caused = releases
        .iter()
        .flat_map(|release| &release.snapshots)
        .filter(|snapshot| snapshot.outside_release && snapshot.begun_at_ns >= since.0);

    for ReleaseSnapshot { volumes, hostname, error, required, .. } in caused {
        let volumes = volumes.join(", ");
        if error.is_empty() && !quiet {
            out::note(&format!("a snapshot of {volumes} on node {hostname} precedes this image"));
        } else if !error.is_empty() && !required {
            out::note(&format!("warning: this image has no snapshot of {volumes}: {error}"));
        } else if !error.is_empty() {
            out::note(&format!(
                "to start the image without a snapshot, back up {volumes} and try again within an \
                 hour, or turn snapshots off for the service"
            ));
        }
    }
}

/// Returns the snapshots of a release that exist, or are being taken.
async fn existing(client: &Client, stack: &str, number: u64) -> Result<Vec<ReleaseSnapshot>> {
    let releases = deploy::release::list(client, stack).await?;
    let Some(release) = releases.into_iter().find(|release| release.number == number) else {
        return Err(CliError::NoSuch { kind: "release", wanted: number.to_string() });
    };
    Ok(release.snapshots.into_iter().filter(|snapshot| snapshot.error.is_empty()).collect())
}

async fn remove(client: &Client, stack: &str, number: u64, dry_run: bool) -> Result<()> {
    let snapshots = existing(client, stack, number).await?;
    if snapshots.is_empty() {
        return Err(CliError::Failed(format!("release {number} has no snapshots")));
    }

    for ReleaseSnapshot { id, volumes, hostname, .. } in snapshots {
        // The leader removes a snapshot from all its nodes at once, so this part may be gone.
        if !dry_run && existing(client, stack, number).await?.iter().any(|left| left.id == id) {
            call("remove the snapshot", client.backups().cancel(CancelOperationRequest { id }))
                .await?;
        }

        let verb = if dry_run { "would remove" } else { "removed" };
        out::print(&format!("{verb} the snapshot of {} on node {hostname}", volumes.join(", ")))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_not_ready_while_its_node_is_down() {
        let snapshot = ReleaseSnapshot { hostname: "n1".into(), is_ready: true, ..<_>::default() };
        let status = |down: &str| {
            snapshot_row(&Release::default(), &snapshot, &[down.into()])["Status"].to_string()
        };

        assert!(status("n1").contains("its node is down"));
        assert!(status("n2").contains("ready until"));
    }
}
