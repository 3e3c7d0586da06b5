//! Describes the drills of projects. Viewers may read all of it.

use std::collections::BTreeSet;

use cluster_state::{Record, State};
use types::copies::{Verdict, drill_stack};
use types::image_volume;
use wire::swarm::v1 as pb;

use super::{cron, next_time, projects, record_of};
use crate::{data, record, services_of};

/// Returns the status of each project that has drills or a schedule for them, by name.
pub fn list(state: &State) -> Vec<pb::DrillStatus> {
    projects(state).into_iter().map(|project| of(state, project)).collect()
}

pub(super) fn of(state: &State, project: &str) -> pb::DrillStatus {
    let record = record_of(state, project);
    let drills = record.map(|(_, drills)| drills.clone()).unwrap_or_default();
    let latest = drills.latest;
    let pass = drills.last_pass.unwrap_or_default();

    // A schedule that cannot run must not look like one that has not been due yet.
    let mut obstacle = next_time(state, project, state.time()).err();
    if record.is_none() {
        let taken = record::check_unused(state, &drill_stack(project)).err();
        obstacle = obstacle.or(taken.map(|error| error.to_string()));
    }
    let failure = obstacle.or(drills.last_failure.map(|drill| drill.message));

    pb::DrillStatus {
        project: project.to_owned(),
        cron: cron(state, project).unwrap_or_default().to_owned(),
        number: latest.number,
        phase: latest.phase.name().to_owned(),
        verdict: latest.verdict.map(Verdict::name).unwrap_or_default().to_owned(),
        message: latest.message,
        started_at_ns: state.wall_time(latest.started_at).0,
        last_pass_ns: state.wall_time(pass.started_at).0,
        restore_millis: u64::try_from(pass.restore_time.as_millis()).unwrap_or(u64::MAX),
        backup_time_ns: pass.backup_time.0,
        failure: failure.unwrap_or_default(),
        unproven: pass.message,
        volumes: volumes(state, project).into_iter().collect(),
    }
}

/// Returns the volumes of the services that drills copy.
fn volumes(state: &State, project: &str) -> BTreeSet<String> {
    let mut volumes = BTreeSet::new();
    for service in services_of(state, project).filter(|one| super::plan::is_copied(&one.spec)) {
        volumes.extend(volume_claims::named_volumes(&service.spec).map(data::first_volume));

        let prefix = image_volume::service_prefix(service.name());
        volumes.extend(state.claims_with_prefix(&prefix).map(|claim| claim.volume.clone()));
    }
    volumes
}
