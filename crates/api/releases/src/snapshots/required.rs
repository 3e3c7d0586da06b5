//! Fails a deploy that would start another image without the snapshot that its service requires.
//!
//! The new task cannot start meanwhile, whatever becomes of the release: see
//! [`volume_claims::writers::gate`].

use cluster_state::State;
use control::volume::backup::refused;
use control_base::lookup::service_named;
use types::Refusal;
use types::release::{Member, MemberState, Origin, Release};
use volume_operations::snapshots::Snapshot;

use super::summary::cause;
use super::{scope, taken_by};
use crate::{Result, last_good};

/// Refuses a deploy whose required snapshot cannot even begin.
pub(super) fn check(state: &State, release: &Release) -> Result<()> {
    for member in &release.members {
        if let Some(why) = obstacle(state, release, member) {
            return Err(refused(Refusal::new(
                format!("service {} requires a snapshot, but {why}", member.name),
                "to deploy without one, take a backup and set x-snapshot to true",
            )));
        }
    }
    Ok(())
}

/// Marks the members as failed whose required snapshots have failed.
pub(crate) fn fail_members(state: &State, release: &mut Release) {
    for index in 0..release.members.len() {
        let Some(why) = obstacle(state, release, &release.members[index]) else {
            continue;
        };

        let member = &mut release.members[index];
        member.state = MemberState::Failed;
        member.error = format!("its required snapshot has failed: {why}");

        // The new image has not run, so there is no failure to examine, and the old task may have
        // stopped for the capture.
        member.keeps_failure = false;
        release.policy.rolls_back = last_good(state, release.stack()).is_some();
    }
}

/// Returns why a member cannot have the snapshot that it requires.
fn obstacle(state: &State, release: &Release, member: &Member) -> Option<String> {
    let spec = member.spec.as_deref().filter(|spec| spec.options.requires_snapshot)?;
    if release.origin != Origin::Deploy {
        return None;
    }

    let mut snapshots = taken_by(state, release);
    if member.state == MemberState::Deploying {
        snapshots.retain(|snapshot| snapshot.predates(spec) && !snapshot.is_captured());
    } else if scope::needs_snapshot(state, release, member) {
        let volumes = scope::covered_volumes(state, release, member);
        snapshots.retain(|snapshot| snapshot.volumes().iter().any(|name| volumes.contains(*name)));
        if snapshots.is_empty() {
            return Some("neither it nor its dependencies have a local volume".to_owned());
        }
    } else {
        return None;
    }

    snapshots.iter().find_map(Snapshot::failure).map(|why| cause(why).to_owned())
}

/// Whether one of the services of a snapshot gets no other image without it.
pub(super) fn is_required(state: &State, release: &Release, snapshot: &Snapshot<'_>) -> bool {
    if snapshot.is_outside_release() {
        let mut services = snapshot.images.keys().filter_map(|name| service_named(state, name));
        return services.any(|service| service.spec.options.requires_snapshot);
    }

    // A service that only shares the data, and keeps its image, does not wait for the snapshot.
    release.origin == Origin::Deploy
        && release
            .members
            .iter()
            .filter_map(|member| member.spec.as_deref())
            .any(|spec| spec.options.requires_snapshot && snapshot.predates(spec))
}
