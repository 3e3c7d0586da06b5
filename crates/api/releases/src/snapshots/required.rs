//! Fails a release that would start another image without its required snapshot.
//!
//! The new task cannot start meanwhile, whatever becomes of the release: see
//! [`volume_claims::writers::gate`].

use cluster_state::State;
use control::service::required_snapshot;
use control_base::lookup::service_named;
use types::ServiceSpec;
use types::message::CHANGE_REJECTED;
use types::operation::Phase;
use types::release::{Member, MemberState, Origin, Release};
use volume_claims::writers::required::{
    depends_on_snapshot, has_last_working_image, is_new_to_data,
};
use volume_operations::snapshots::Snapshot;

use super::summary::cause;
use super::{restore, scope, taken_by};
use crate::{Result, last_good};

/// Refuses a release whose required snapshot cannot even begin.
pub(super) fn check(state: &State, release: &Release) -> Result<()> {
    for member in &release.members {
        if let Some(why) = obstacle(state, release, member) {
            return Err(required_snapshot::refusal(&member.name, &why));
        }
    }
    Ok(())
}

/// Marks the members as failed whose required snapshots have failed, and returns whether there are
/// any.
pub(crate) fn fail_members(state: &State, release: &mut Release) -> bool {
    let mut has_failed = false;
    for index in 0..release.members.len() {
        let Some(why) = obstacle(state, release, &release.members[index]) else {
            continue;
        };

        let member = &mut release.members[index];
        member.error = format!("its required snapshot has failed: {why}");
        if member.state == MemberState::Waiting {
            // Clients then do not report the service as updated.
            member.error = format!("{CHANGE_REJECTED}: {}", member.error);
        }
        member.state = MemberState::Failed;

        // The new image has not run, so there is no failure to examine, and the old task may have
        // stopped for the capture.
        member.keeps_failure = false;
        release.policy.rolls_back = can_be_undone(state, release);
        has_failed = true;
    }
    has_failed
}

/// Whether a release could start an old task again that it has stopped for a capture.
pub(super) fn can_be_undone(state: &State, release: &Release) -> bool {
    release.origin == Origin::Deploy && last_good(state, release.stack()).is_some()
}

/// Whether the image of a spec must not start without a snapshot that has this mark.
fn is_bound(state: &State, spec: &ServiceSpec, is_required: bool) -> bool {
    depends_on_snapshot(spec, is_required) && !has_last_working_image(state, spec)
}

/// Returns why a member cannot have the snapshot that it requires.
fn obstacle(state: &State, release: &Release, member: &Member) -> Option<String> {
    let mut snapshots = taken_by(state, release);
    let is_any_required = snapshots.iter().any(Snapshot::is_required);
    let spec = member.spec.as_deref().filter(|spec| is_bound(state, spec, is_any_required))?;
    snapshots.retain(|snapshot| depends_on_snapshot(spec, snapshot.is_required()));

    // A rollback with data keeps what it replaces.
    if restore::is_with_data(state, release) {
        return None;
    }

    if member.state == MemberState::Deploying {
        // A complete snapshot can still be deleted, but by then the image has started.
        let has_started = is_new_to_data(state, spec) == Some(false);
        snapshots.retain(|other| other.predates(spec) && !(other.is_captured() && has_started));
    } else if scope::needs_snapshot(state, release, member) {
        let volumes = scope::covered_volumes(state, release, member);
        snapshots.retain(|snapshot| snapshot.volumes().iter().any(|name| volumes.contains(*name)));
        if snapshots.is_empty() && spec.options.requires_snapshot {
            return Some("neither it nor its dependencies have a local volume".to_owned());
        }
    } else {
        return None;
    }

    snapshots.iter().find_map(Snapshot::failure).map(|why| cause(why).to_owned())
}

/// Whether the nodes still build a required snapshot from its capture. That can fail too, so the
/// release waits, unless one of them is down.
pub(super) fn is_being_finished(state: &State, release: &Release, snapshot: &Snapshot<'_>) -> bool {
    snapshot.failure().is_none()
        && !snapshot.is_in(Phase::Done)
        && !snapshot.parts.iter().any(|part| state.is_node_lost(part.operation.node))
        && is_required(state, release, snapshot)
}

/// Whether one of the services of a snapshot gets no other image without it.
pub(super) fn is_required(state: &State, release: &Release, snapshot: &Snapshot<'_>) -> bool {
    if snapshot.is_outside_release() {
        let mut services = snapshot.images.keys().filter_map(|name| service_named(state, name));
        return services.any(|service| depends_on_snapshot(&service.spec, snapshot.is_required()));
    }

    // A service that only shares the data, and keeps its image, does not wait for the snapshot.
    let mut specs = release.members.iter().filter_map(|member| member.spec.as_deref());
    specs.any(|spec| snapshot.predates(spec) && is_bound(state, spec, snapshot.is_required()))
}
