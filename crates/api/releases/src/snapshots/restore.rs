//! A rollback with data: it restores snapshots before it changes any image.
//!
//! 1. The nodes copy the snapshots, while everything still runs.
//! 2. The release stops the services that it will change.
//! 3. The backup controller stops the other users of the volumes, and the nodes exchange the data.
//! 4. The release continues as any rollback, which starts the services with their earlier specs.
//!
//! If it fails in step 3, the services stay stopped, because neither version fits all the data.

use std::collections::BTreeSet;

use cluster_state::{Draft, State, Step};
use control::volume::backup::refused;
use control_base::lookup::service_named;
use control_base::release_record::active;
use types::operation::Phase;
use types::release::{Member, MemberState, Release, ReleaseState};
use types::{Entropy, Operation, Refusal, ServiceSpec, UpdateOrigin};
use volume_claims::continuity::{node_path, written_mounts};
use volume_operations::snapshots::start_restores;

use super::{choice, other_releases, scope};
use crate::Result;
use crate::editor::{Edit, Editor};

/// How far the data of a release is.
pub(crate) enum Progress {
    /// It has been restored, or the release restores none.
    InPlace,
    Restoring,
    Failed,
}

/// Whether a release is a rollback with data.
pub(crate) fn is_with_data(state: &State, release: &Release) -> bool {
    state.snapshot_restores(release.id).next().is_some()
}

/// What a rollback restores.
#[derive(Default)]
pub(crate) struct Restored {
    pub volumes: BTreeSet<String>,
    /// What the user should know about the snapshots before confirming.
    pub warnings: Vec<String>,
}

/// Starts the restores of a rollback that is about to be recorded.
pub(crate) fn start(
    draft: &mut Draft,
    rollback: &mut Release,
    target: &Release,
    named_snapshots: &[String],
    entropy: &mut dyn Entropy,
) -> Result<Restored> {
    let state = draft.state().clone();
    let mut restored = Restored::default();
    for snapshot in choice::choose(&state, rollback, target, named_snapshots).map_err(refused)? {
        let actions = start_restores(&state, &snapshot, rollback.id, entropy).map_err(refused)?;
        draft.add(Step::together(actions))?;
        restored.volumes.extend(snapshot.volumes().into_iter().map(str::to_owned));
        restored.warnings.extend(other_releases::warnings(&state, &snapshot, target));
    }

    // The rollback succeeds only if the unchanged services work on the restored data too.
    for member in &mut rollback.members {
        if member.state == MemberState::Unchanged
            && !member.runs_once
            && writes_to(&state, member, &restored.volumes)
        {
            member.state = MemberState::Deploying;
        }
    }
    Ok(restored)
}

/// Whether a member writes to one of these volumes.
pub(crate) fn writes_to(state: &State, member: &Member, volumes: &BTreeSet<String>) -> bool {
    member.spec.iter().any(|spec| !scope::written_volumes(state, spec).is_disjoint(volumes))
}

/// Returns a warning that names the data of a stack that is not among the `restored` volumes.
pub(crate) fn remaining_data(
    state: &State,
    rollback: &Release,
    restored: &BTreeSet<String>,
) -> Option<String> {
    let mut names = BTreeSet::new();
    for spec in rollback.specs() {
        names.extend(scope::written_volumes(state, spec));

        // Shared storage and unpinned paths have no claims.
        let unclaimed = written_mounts(spec).filter(|mount| {
            !mount.source.contains("{{") && state.claims_of(&mount.source).next().is_none()
        });
        names.extend(unclaimed.map(|mount| node_path(mount).unwrap_or(&mount.source).to_owned()));
    }
    names.retain(|name| {
        !restored.iter().any(|outer| outer == name || scope::is_inside(state, name, outer))
    });

    let list = Vec::from_iter(names).join(", ");
    (!list.is_empty())
        .then(|| format!("these volumes do not return, and keep their current data: {list}"))
}

/// Whether the stack's last release is a rollback with data that did not get to change a service,
/// and may therefore have left it stopped.
pub(crate) fn has_left_stopped(state: &State, stack: &str, service: &str) -> bool {
    state.releases_of(stack).first().is_some_and(|newest| {
        newest.state != ReleaseState::Deployed
            && is_with_data(state, newest)
            && newest.member(service).is_some_and(|member| member.state == MemberState::Waiting)
    })
}

/// Refuses a new release while a rollback replaces data. Its images would start on either version.
pub(crate) fn check_not_replacing(state: &State, stack: &str) -> Result<()> {
    let Some(release) = active(state, stack) else {
        return Ok(());
    };

    match state.snapshot_restores(release.id).find(|restore| restore.holds_volume()) {
        Some(restore) => Err(refused(Refusal::new(
            format!("release {} is restoring volume {:?}", release.number, restore.volume),
            format!("wait for it; if its node is lost, cancel backup operation {}", restore.id),
        ))),
        None => Ok(()),
    }
}

/// Stops the services once all copies are ready, and records a failure in the release.
pub(crate) fn advance(editor: &mut Editor<'_>, release: &mut Release) -> Progress {
    let state = editor.draft.state().clone();
    let restores: Vec<_> = state.snapshot_restores(release.id).collect();
    if restores.iter().all(|restore| restore.phase == Phase::Done) {
        return Progress::InPlace;
    }

    if restores.iter().any(|restore| restore.phase == Phase::Failed) {
        if restores.iter().any(|restore| restore.is_active()) {
            return Progress::Restoring;
        }
        give_up(editor, release, &restores);
        return Progress::Failed;
    }

    if restores.iter().all(|restore| restore.phase >= Phase::Stopping) {
        let running =
            changed_services(&state, release).filter(|(_, spec)| spec.options.stopped.is_none());
        let stops = running.map(|(index, _)| (index, Edit::Stop)).collect();
        if !editor.apply_all_or_none(release, stops) {
            "its services could not be stopped".clone_into(&mut release.message);
            return Progress::Failed;
        }
    }
    Progress::Restoring
}

/// Returns the index and the current spec of each member that has yet to change. The members of a
/// set are left out, because they must stop one at a time, and none of their data returns.
fn changed_services<'a>(
    state: &'a State,
    release: &'a Release,
) -> impl Iterator<Item = (usize, &'a ServiceSpec)> {
    let waiting = release
        .members
        .iter()
        .enumerate()
        .filter(|(_, member)| member.state == MemberState::Waiting);
    waiting
        .filter_map(|(index, member)| Some((index, &*service_named(state, &member.name)?.spec)))
        .filter(|(_, spec)| !types::members::is_member(spec))
}

/// Starts the services again if all data is as it was, and records whether they run.
fn give_up(editor: &mut Editor<'_>, release: &mut Release, restores: &[&Operation]) {
    let state = editor.draft.state().clone();
    let may_be_replaced = |restore: &&Operation| {
        restore.phase == Phase::Done
            || state.is_node_lost(restore.node)
            || state.replication_group_of(&restore.volume).is_some()
    };
    let follows_failure = state.releases_of(release.stack()).get(1).is_some_and(|previous| {
        previous.state != ReleaseState::Deployed && is_with_data(&state, previous)
    });

    let mut starts = Vec::new();
    for (index, current) in changed_services(&state, release) {
        let member = &release.members[index];
        let should_run =
            member.spec.iter().chain(&member.before).all(|spec| spec.options.stopped.is_none());
        if should_run && current.options.stopped.is_some() {
            let mut spec = current.clone();
            spec.options.stopped = None;
            starts.push((index, Edit::Restore(spec.into(), UpdateOrigin::Asked)));
        }
    }

    let is_data_mixed = follows_failure || restores.iter().any(may_be_replaced);
    let is_running =
        starts.is_empty() || (!is_data_mixed && editor.apply_all_or_none(release, starts));
    let result = if is_running {
        "the services keep their current versions"
    } else {
        "the services stay stopped, because some data may have returned; repeat the \
         rollback with --with-data"
    };
    result.clone_into(&mut release.message);
}
