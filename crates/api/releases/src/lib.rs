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
pub mod git;
mod handover;
mod jobs;
mod keeper;
mod lease;
mod monitor;
mod notes;
mod order;
mod previous;
mod project_settings;
mod reachability;
pub mod replaced_files;
pub mod retention;
mod rollback;
mod routes;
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

use cluster_state::State;
use control_base::error::ControlError;
use types::ServiceSpec;
use types::release::{MemberState, Release, ReleaseState};
use volume_claims::upgrades::image_of;

pub use self::compare::compare;
pub use self::keeper::{ReleaseKeeper, stages};
pub use self::lease::{LEASE_TIME, Leases};
pub use self::monitor::CRASH_LOOP;
pub use self::project_settings::{
    are_in_all_releases as all_have_settings, checksum as settings_checksum,
};
pub use self::rollback::roll_back;
pub use self::start::{Caller, start};
pub use self::summary::{get, list};

type Result<T> = std::result::Result<T, ControlError>;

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
        [] => format!("project {stack} has no releases"),
        kept => format!(
            "project {stack} has no release {number}; the kept releases are {}",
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
