//! Releases: the numbered deploys of a stack. See `design/releases.md`.
//!
//! [`start`] and [`roll_back`] only check and record a release. [`ReleaseKeeper`], a stage of the
//! leader's pipeline, then changes the services, judges the result, and undoes a failed release.
//!
//! The *members* of a release are the services of its stack. Each has the spec that the release
//! gives it and, while the release is under way, the spec that a rollback would restore.

mod checks;
mod compare;
mod consequences;
mod data;
mod editor;
mod forward;
mod handover;
mod jobs;
mod keeper;
mod lease;
mod monitor;
mod notes;
mod order;
pub mod retention;
mod returned_data;
mod rollback;
mod routes;
mod size;
mod snapshots;
mod stack;
mod start;
mod summary;
mod tags;
#[cfg(test)]
mod tests;
mod undo;
mod upgrade;
mod watch;

use std::sync::Arc;

use cluster_state::{Action, Draft, State};
use types::release::{Member, MemberState, Release, ReleaseState};
use types::{ServiceSpec, Timestamp};
use volume_claims::upgrades::image_of;

pub use self::compare::compare;
pub use self::keeper::{ReleaseKeeper, stages};
pub use self::lease::{LEASE_TIME, Leases};
pub use self::monitor::CRASH_LOOP;
pub(crate) use self::returned_data::returned_mounts;
pub use self::rollback::roll_back;
pub use self::size::encoded_bytes;
pub use self::start::{Caller, start};
pub use self::summary::{get, list};
use crate::crud;
use crate::error::ControlError;
use crate::image::registry_login;
use crate::service::service_named;

type Result<T> = std::result::Result<T, ControlError>;

/// Returns the release of a stack that is under way. Only the newest one can be.
fn active<'a>(state: &'a State, stack: &str) -> Option<&'a Arc<Release>> {
    let newest = state.releases_of(stack).first().copied();
    newest.filter(|release| release.is_active())
}

/// Returns the newest release of a stack that succeeded.
fn last_good<'a>(state: &'a State, stack: &str) -> Option<&'a Arc<Release>> {
    let mut all = state.releases_of(stack).into_iter();
    all.find(|release| release.state == ReleaseState::Deployed)
}

/// Finds a kept release by its number.
fn find<'a>(state: &'a State, stack: &str, number: u64) -> Result<&'a Arc<Release>> {
    let all = state.releases_of(stack);
    if let Some(found) = all.iter().find(|release| release.number == number) {
        return Ok(found);
    }
    let kept: Vec<_> = all.iter().rev().map(|r| r.number.to_string()).collect();
    Err(ControlError::Precondition(match &kept[..] {
        [] => format!("stack {stack} has no releases"),
        kept => format!(
            "stack {stack} has no release {number}; the kept releases are {}",
            kept.join(", ")
        ),
    }))
}

fn has_member(release: &Release, state: MemberState) -> bool {
    release.members.iter().any(|member| member.state == state)
}

/// Returns whether two specs are equal apart from their logins, forced updates and the routes that
/// the leader derives from Traefik's labels.
pub fn is_same(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let comparable = |spec: &ServiceSpec| {
        let mut spec = spec.clone();
        spec.task.force_update = 0;
        let routes = &mut spec.options.routes;
        routes.retain(|_, route| route.router.is_none());
        if let Some(container) = spec.task.container_mut() {
            container.pull_options = None;
        }
        spec
    };
    one == other || comparable(one) == comparable(other)
}

/// Ends a release. The history keeps neither registry logins nor the specs from before.
fn close(release: &mut Release, state: ReleaseState, now: Timestamp) {
    (release.state, release.finished_at) = (state, now);
    let sharing = handover::sharing_writers(release);

    for Member { name, spec, before, .. } in &mut release.members {
        (*spec, *before) = (spec.as_ref().map(registry_login::hidden), None);

        // A stop by hand is not part of a release, unless it kept a second writer from a volume.
        if let Some(spec) = spec
            && spec.options.stopped.is_some()
            && !sharing.contains(name)
        {
            Arc::make_mut(spec).options.stopped = None;
        }
    }
}

/// Ends the release of a stack that is under way, and leaves its services as they are.
pub(crate) fn interrupt(draft: &mut Draft, stack: &str, why: &str) -> Result<()> {
    let Some(active) = active(draft.state(), stack) else {
        return Ok(());
    };
    let mut release = Release::clone(active);
    why.clone_into(&mut release.message);
    close(&mut release, ReleaseState::Interrupted, draft.state().time());
    crud::run(draft, Action::Update(release.into()))
}
