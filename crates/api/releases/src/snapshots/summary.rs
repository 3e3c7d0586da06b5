//! The snapshots and restores of a release, as API clients see them.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::State;
use types::Operation;
use types::image::short_name;
use types::local_snapshot::LIFETIME;
use types::operation::Phase;
use types::release::{Member, MemberAction, MemberState, Origin, Release, ReleaseState};
use volume_operations::snapshots::{Part, Snapshot};
use wire::swarm::v1 as pb;

/// How long a node may take to report a new volume.
const REPORT_DELAY: Duration = Duration::from_secs(10);

/// Returns the first line of a node's error. The hints that follow are written for backups.
pub(super) fn cause(message: &str) -> &str {
    message.lines().next().unwrap_or_default()
}

/// Describes each part of the release's snapshots.
pub(crate) fn snapshots(state: &State, release: &Release) -> Vec<pb::ReleaseSnapshot> {
    let mut parts = Vec::new();
    for snapshot in Snapshot::of_release(state, release.id) {
        let images: BTreeSet<_> = snapshot.images.values().map(|image| short_name(image)).collect();
        let required = super::required::is_required(state, release, &snapshot);

        parts.extend(snapshot.parts.iter().map(|Part { operation, work }| {
            pb::ReleaseSnapshot {
                id: operation.id.to_string(),
                hostname: state.node_name(operation.node),
                volumes: work.volumes.keys().cloned().collect(),
                captured_at_ns: work.captured_at.map_or(0, |time| state.wall_time(time).0),
                expires_at_ns: work
                    .captured_at
                    .map_or(0, |time| state.wall_time(time.plus(LIFETIME)).0),
                bytes: operation.outcome.total_bytes,
                is_ready: snapshot.is_in(Phase::Done),
                error: snapshot.failure().map_or("", cause).to_owned(),
                images: images.iter().cloned().collect(),
                outside_release: work.is_outside_release,
                required,
                begun_at_ns: state
                    .wall_time(*work.earlier_attempts.first().unwrap_or(&operation.meta.created_at))
                    .0,
            }
        }));
    }
    parts.sort_by_key(|part| (part.begun_at_ns, part.volumes.clone()));
    parts
}

/// Describes the volumes that a rollback with data restores.
pub(crate) fn restored_volumes(state: &State, release: &Release) -> Vec<pb::RestoredVolume> {
    let captured_at = |restore: &Operation| {
        state.operations().get(restore.as_snapshot_restore()?.snapshot)?.as_snapshot()?.captured_at
    };

    let mut volumes: Vec<_> = state
        .snapshot_restores(release.id)
        .map(|restore| pb::RestoredVolume {
            volume: restore.volume.clone(),
            hostname: state.node_name(restore.node),
            captured_at_ns: captured_at(restore).map_or(0, |time| state.wall_time(time).0),
            kept_volume: restore.outcome.previous.clone(),
            is_kept: has_newer_data(state, restore),
        })
        .collect();
    volumes.sort_by(|left, right| left.volume.cmp(&right.volume));
    volumes
}

/// Whether a node still has the data that a restore has replaced.
fn has_newer_data(state: &State, restore: &Operation) -> bool {
    let kept = &restore.outcome.previous;
    let restored_at = restore.meta.updated_at;

    !kept.is_empty()
        && state.inventories().get(restore.node).is_some_and(|inventory| {
            let is_unreported = inventory.meta.updated_at < restored_at
                && state.time() < restored_at.plus(REPORT_DELAY);
            is_unreported || inventory.contains(kept)
        })
}

/// Returns why a rollback could not restore its data. Later restores fail because of the first.
pub(crate) fn failure(state: &State, release: &Release) -> Option<String> {
    let failed =
        state.snapshot_restores(release.id).filter(|restore| restore.phase == Phase::Failed);
    let first = failed.min_by_key(|restore| restore.meta.updated_at)?;
    Some(format!("volume {:?} was not restored: {}", first.volume, cause(&first.outcome.message)))
}

/// Returns the note on a job that a rollback with data leaves alone.
pub(crate) fn note_on_job(state: &State, release: &Release, member: &Member) -> Option<String> {
    let is_kept = member.state == MemberState::KeptJob && member.action != MemberAction::Remove;
    (is_kept && super::restore::is_with_data(state, release)).then(|| {
        format!(
            "job {} is not run again; its work is undone only in the restored volumes",
            member.name
        )
    })
}

/// Returns the advice for a failed release whose new image may have changed the data. Even if the
/// earlier image runs again, that data may be partly converted.
pub(crate) fn advice(state: &State, release: &Release) -> Option<String> {
    let is_newest = state.releases_of(release.stack()).first()?.id == release.id;
    let has_failed = matches!(release.state, ReleaseState::Failed | ReleaseState::RolledBack);
    if !is_newest || !has_failed || release.origin != Origin::Deploy {
        return None;
    }

    let snapshots = super::taken_by(state, release);
    let has_stopped_it = |snapshot: &Snapshot<'_>| {
        snapshot.failure().is_some() && snapshot.is_required() && !snapshot.is_captured()
    };
    if snapshots.iter().any(has_stopped_it) {
        return Some(
            "to upgrade without a snapshot, back up its volumes and deploy again within an hour, \
             or add --accept"
                .to_owned(),
        );
    }

    // A node may still be finishing its copy when the release ends.
    snapshots.iter().find(|snapshot| !snapshot.is_pending() && snapshot.failure().is_none())?;
    Some(
        "the release may have changed data; to return the images and the data, run `swarmctl \
         compose rollback --with-data`"
            .to_owned(),
    )
}
