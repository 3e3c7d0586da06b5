//! Refuses a deploy with which a service would join a set without its anonymous volumes.
//!
//! Only the nodes know those volumes, so the leader relies on this check. It refuses a join whose
//! spec does not say that the check was made, or that the user accepts the loss.

use std::fmt::Display;

use types::members::{ANONYMOUS_VOLUMES_LABEL, AnonymousVolumes};
use wire::api::ServiceSpec;

use crate::image_volumes::inspect::InspectedTask;
use crate::image_volumes::spec::{is_member, volume_at, wants_label};
use crate::{Error, Result};

/// Whether the deploy must fail unless it keeps every anonymous volume of the deployed tasks.
pub(crate) fn must_keep_volumes(deployed: &ServiceSpec, next: &ServiceSpec) -> bool {
    let joins_set = is_member(next) && !is_member(deployed);
    joins_set && wants_label(next) && !allows_loss(next)
}

/// Fails unless each anonymous volume of the tasks is known, and has a successor in `spec`.
pub(crate) fn check(service: &str, spec: &ServiceSpec, tasks: &[InspectedTask]) -> Result<()> {
    for task in tasks {
        let Some(mounts) = &task.mounts else {
            let cause = format!("task {service}.{} cannot be inspected", task.slot);
            let remedy = "deploy as an admin, while the task runs on a node with swarmd";
            return Err(refusal(service, &cause, remedy));
        };

        let hidden =
            mounts.iter().find(|mount| volume_at(spec, task.slot, &mount.target).is_none());
        if let Some(mount) = hidden {
            let cause = format!("the new mount at {} hides it", mount.target);
            return Err(refusal(service, &cause, "remove that mount"));
        }
    }
    Ok(())
}

/// Tells the leader that a deploy has written this spec. The label stays after the join, so that
/// the next deploy finds no change, and a rollback can return to the set. See also [`defer_mark`].
pub(crate) fn mark_as_checked(spec: &mut ServiceSpec) {
    if is_member(spec) && wants_label(spec) {
        let labels = &mut spec.annotations.get_or_insert_default().labels;
        let checked = AnonymousVolumes::Checked.as_str().to_owned();
        labels.entry(ANONYMOUS_VOLUMES_LABEL.to_owned()).or_insert(checked);
    }
}

/// Takes the mark back from a member that another client has deployed, for which it would be the
/// only change.
pub(crate) fn defer_mark(deployed: &ServiceSpec, spec: &mut ServiceSpec) {
    let is_new = setting(deployed).is_none() && setting(spec) == Some(AnonymousVolumes::Checked);

    if is_new && is_member(deployed) {
        spec.annotations.get_or_insert_default().labels.remove(ANONYMOUS_VOLUMES_LABEL);
    }
}

/// The error for a volume that could not be given its name.
pub fn failed_adoption(service: &str, cause: impl Display) -> Error {
    let remedy = "correct this error on the task's node and deploy again";
    Error::Refused(format!(
        "service {service} would start without the data in an anonymous volume: {cause}\n{}",
        hint(remedy)
    ))
}

/// Whether the user has said that the data in anonymous volumes may be lost.
pub(crate) fn allows_loss(spec: &ServiceSpec) -> bool {
    setting(spec) == Some(AnonymousVolumes::AllowLoss)
}

fn setting(spec: &ServiceSpec) -> Option<AnonymousVolumes> {
    spec.annotations.as_ref()?.labels.get(ANONYMOUS_VOLUMES_LABEL)?.parse().ok()
}

fn refusal(service: &str, cause: &str, remedy: &str) -> Error {
    Error::Refused(format!(
        "service {service} cannot join a set, because it could lose data in an anonymous volume: \
         {cause}\n{}",
        hint(remedy)
    ))
}

fn hint(remedy: &str) -> String {
    format!(
        "hint: to keep that data, {remedy}; if you do not need it, add \
         {ANONYMOUS_VOLUMES_LABEL}=allow-loss to the service's deploy.labels"
    )
}
