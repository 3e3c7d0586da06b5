//! Releases as API clients see them. The specs themselves never leave the managers.

use std::collections::BTreeSet;

use cluster_state::State;
use control::image::builds;
use control_base::lookup::service_named;
use types::release::{Member, MemberAction, MemberState, Origin, Release, ReleaseState};
use wire::swarm::v1 as pb;

use super::snapshots::{restore, summary as data};
use super::{Result, find, image_of, last_good, rollback};

/// Lists the releases of a stack, newest first.
pub fn list(state: &State, stack: &str) -> Vec<pb::Release> {
    let all = state.releases_of(stack).into_iter();
    all.map(|release| of(state, release)).collect()
}

/// Returns one release.
///
/// # Errors
/// If it is not kept.
pub fn get(state: &State, stack: &str, number: u64) -> Result<pb::Release> {
    find(state, stack, number).map(|release| of(state, release))
}

fn awaited_writer(state: &State, release: &Release, member: &Member) -> Option<String> {
    if release.state != ReleaseState::Deploying {
        return None;
    }
    super::handover::conflicts_of(state, release, member).pop().map(|conflict| conflict.writer)
}

pub(super) fn of(state: &State, release: &Release) -> pb::Release {
    let secrets: BTreeSet<_> = release
        .specs()
        .filter_map(|spec| spec.task.container())
        .flat_map(|container| &container.secrets)
        .map(|secret| secret.secret_name.clone())
        .collect();

    let summarize_member = |member: &Member| pb::ReleaseService {
        name: member.name.clone(),
        image: member.spec.as_deref().map_or("", image_of).to_owned(),
        image_revision: member
            .spec
            .as_deref()
            .map_or("", |spec| builds::revision(state, release.stack(), image_of(spec)))
            .to_owned(),
        action: pb::ReleaseAction::from(member.action).into(),
        state: pb::ReleaseServiceState::from(member.state).into(),
        error: member.error.clone(),
        awaited_writer: awaited_writer(state, release, member).unwrap_or_default(),
        service_id: service_named(state, &member.name).map_or(String::new(), |s| s.id.to_string()),
    };

    pb::Release {
        stack: release.stack().to_owned(),
        number: release.number,
        started_at_ns: state.wall_time(release.meta.created_at).0,
        finished_at_ns: state.wall_time(release.finished_at).0,
        user: release.user.clone(),
        revision: release.revision.clone(),
        commit: pb::CommitSummary::of(&release.commit),
        origin: pb::ReleaseOrigin::from(release.origin).into(),
        rollback_to: match release.origin {
            Origin::Rollback(number) => number,
            Origin::Deploy | Origin::Baseline => 0,
        },
        state: pb::ReleaseState::from(release.state).into(),
        outcome: outcome(release).to_owned(),
        failure: failure(state, release),
        notes: [
            notes(state, release),
            Vec::from_iter(data::advice(state, release)),
            Vec::from_iter(super::replaced_files::note(state, release)),
            release.consequences.clone(),
        ]
        .concat(),
        services: release.members.iter().map(summarize_member).collect(),
        is_current: last_good(state, release.stack()).is_some_and(|good| good.id == release.id),
        obstacle: rollback::obstacle(state, release).unwrap_or_default(),
        secrets: secrets.into_iter().collect(),
        snapshots: data::snapshots(state, release),
        restored_volumes: data::restored_volumes(state, release),
    }
}

fn outcome(release: &Release) -> &'static str {
    match release.state {
        ReleaseState::Deploying => "deploying",
        ReleaseState::RollingBack => "rolling back",
        ReleaseState::Deployed => "deployed",
        ReleaseState::Failed => "failed",
        ReleaseState::RolledBack => "rolled back",
        ReleaseState::Interrupted => "interrupted",
    }
}

fn failure(state: &State, release: &Release) -> String {
    let failed = release.members.iter().filter(|m| !m.error.is_empty());
    let errors = failed.map(|member| format!("service {}: {}", member.name, member.error));
    let is_interrupted = release.state == ReleaseState::Interrupted;
    let cause =
        is_interrupted.then(|| release.message.clone()).or_else(|| data::failure(state, release));
    let all: Vec<_> = cause.into_iter().chain(errors).collect();
    all.join("; ")
}

/// Says which services are not where the outcome suggests, and why.
fn notes(state: &State, release: &Release) -> Vec<String> {
    let note = |member| {
        data::note_on_job(state, release, member)
            .or_else(|| super::notes::of_member(release, member))
    };
    let mut notes: Vec<_> = release.members.iter().filter_map(note).collect();
    if release.is_active() {
        return notes;
    }

    if release.state == ReleaseState::Failed && !release.message.is_empty() {
        notes.push(format!("it was not rolled back: {}", release.message));
    }

    let mut note_members = |what: &str, states: &[MemberState]| {
        let names: Vec<_> = release
            .members
            .iter()
            .filter(|member| member.action != MemberAction::Keep && states.contains(&member.state))
            .map(|member| member.name.as_str())
            .collect();
        if !names.is_empty() {
            notes.push(format!("{what}: {}", names.join(", ")));
        }
    };

    if matches!(release.state, ReleaseState::Failed | ReleaseState::Interrupted) {
        let changed = [MemberState::Deploying, MemberState::Deployed, MemberState::Failed];
        note_members("changed by this release", &changed);
        let undone = [MemberState::RollingBack, MemberState::RolledBack];
        note_members("rolled back", &undone);
    }

    // A rollback with data may have stopped the services that it has not reached.
    let unreached = if restore::is_with_data(state, release) {
        "not rolled back"
    } else {
        "not deployed, and left as they were"
    };
    note_members(unreached, &[MemberState::Waiting]);
    notes
}
