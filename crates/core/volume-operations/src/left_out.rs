//! Finds the data of an application that its backups leave out.
//!
//! The user sees every volume of the compose file, and has chosen whether it is backed up. That is
//! not true of a volume that only an image declares.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::naming::STACK_LABEL;
use types::{Claim, ServiceSpec};
use volume_claims::ImageData;

use crate::health::{BackupProblem, BackupStatus};
use crate::schedule::targets_of;

/// Returns a status for each image volume that holds files and is not among the `known` ones,
/// although its application has backups.
pub(crate) fn statuses(view: &State, known: &[BackupStatus]) -> Vec<BackupStatus> {
    let targets: BTreeMap<&str, String> = view
        .services()
        .iter()
        .filter_map(|service| Some((application(&service.spec), targets_of(&service.spec).pop()?)))
        .collect();
    if targets.is_empty() {
        return Vec::new();
    }

    let known: BTreeSet<&str> = known.iter().map(|status| status.volume.as_str()).collect();
    view.claims()
        .iter()
        .filter(|claim| claim.created && !known.contains(claim.volume.as_str()))
        .filter_map(|claim| {
            let data = ImageData::of(view, claim).filter(needs_backup)?;
            Some(status(claim, &data, targets.get(application(data.spec))?))
        })
        .collect()
}

/// The name of a service's stack, or else its own.
fn application(spec: &ServiceSpec) -> &str {
    spec.annotations.labels.get(STACK_LABEL).unwrap_or(&spec.annotations.name)
}

/// It is enough for a set that one of its members is backed up.
fn needs_backup(data: &ImageData<'_>) -> bool {
    data.holds_files && !data.declines_backup() && !types::members::is_member(data.spec)
}

fn status(claim: &Claim, data: &ImageData<'_>, target: &str) -> BackupStatus {
    let message = format!(
        "the backups leave out {} of service {}: its files are in volume {:?}, which only the \
         image declares\nhint: add the path to the service's volumes, or to its tmpfs if you do \
         not need the data",
        data.path.as_deref().unwrap_or("a path"),
        data.spec.annotations.name,
        claim.volume
    );
    BackupStatus {
        volume: claim.volume.clone(),
        slot: claim.slot,
        target: target.to_owned(),
        cron: String::new(),
        retention: None,
        floor: None,
        last_success: None,
        last_check: None,
        last_verified: None,
        problem: Some(BackupProblem { kind: "missing", message }),
    }
}
