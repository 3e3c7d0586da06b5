//! Validates the volumes of a service spec, and warns of risky ones.

use std::sync::Arc;

use cluster_state::State;
use types::claim::{Copies, PIN_LABEL};
use types::container::Mount;
use types::service::UpdateOrder;
use types::settings::{self, Carrier};
use types::{Node, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId};
use volume_claims::{VolumeConflict, VolumeUse};

use super::{Result, copies, groups, mirrors, problems, refuse};
use crate::error::ControlError;

/// Refuses a spec that would put the data of a volume at risk, or could never reach it.
pub(crate) fn check(state: &State, old: Option<&Service>, spec: &ServiceSpec) -> Result<()> {
    if volume_claims::named_volumes(spec).next().is_none() && !types::image_volume::are_kept(spec) {
        return Ok(());
    }
    volume_claims::named_volumes(spec).try_for_each(check_labels)?;
    let id = old.map(|old| old.id);
    let task = first_task(id, spec);
    // An earlier release may have stored backup labels that cannot work yet.
    if old.is_none_or(|old| {
        !volume_claims::named_volumes(&old.spec).eq(volume_claims::named_volumes(spec))
    }) {
        crate::volume::backup::check(state, spec)?;
        mirrors::check(state, &task)?;
    }
    for one in &uses(state, &task) {
        if volume_claims::is_exclusive(one.mount) {
            check_exclusive(spec, one)?;
        }
        copies::check(state, spec, one)?;
    }
    check_autoscale(state, &task)?;
    // A service that is in conflict already can still be scaled down or corrected step by step.
    let found = |spec: &ServiceSpec| {
        conflict(state, id, spec).or_else(|| groups::conflict(state, id, spec))
    };
    let was_in_conflict = || old.is_some_and(|old| found(&old.spec).is_some());
    match found(spec) {
        Some((cause, hint)) if !was_in_conflict() => refuse(&cause, &hint),
        _ => Ok(()),
    }
}

fn check_labels(mount: &Mount) -> Result<()> {
    let labels = mount.volume.iter().flat_map(|volume| &volume.labels);
    let mut flags = labels.filter(|(key, _)| settings::is_boolean(Carrier::VolumeLabel, key));
    match flags.find(|(key, _)| mount.volume_flag(key).is_none()) {
        Some((key, value)) => Err(ControlError::Argument(format!(
            "label {key} of volume {:?} must be true or false, not {value:?}",
            mount.source
        ))),
        None => copies::check_label(mount),
    }
}

fn check_exclusive(spec: &ServiceSpec, one: &VolumeUse<'_>) -> Result<()> {
    let cause = |what: &str| format!("volume {:?} is exclusive, but {what}", one.mount.source);
    if starts_first(spec) {
        return refuse(
            &cause("start-first runs the old and the new task at the same time"),
            "use the update and rollback order stop-first",
        );
    }
    if spec.options.canary > 0 {
        return refuse(
            &cause("a canary tries an unproven version on its data"),
            "update the service without a canary",
        );
    }
    let concurrent = match spec.mode {
        ServiceMode::Replicated { replicas } => spec.options.autoscale.map_or(replicas, |a| a.max),
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            max_concurrent.min(total_completions)
        }
        ServiceMode::Global | ServiceMode::GlobalJob => 1,
    };
    if concurrent > 1 && !one.is_per_slot {
        return refuse(
            &cause(&format!("{concurrent} replicas would write to it")),
            "run one replica, or give each its own volume with {{.Task.Slot}} in the name",
        );
    }
    Ok(())
}

/// Rejects an autoscaled service whose replicas could write to separate copies of a volume, unless
/// the mount opts in. By default, a single replica waits for the node that has its volume, whereas
/// one of several replicas does not. That protection must not depend on the load.
fn check_autoscale(state: &State, task: &Task) -> Result<()> {
    let replicas = task.service_spec.options.autoscale.map_or(1, |a| a.max);
    let at_most = volume_claims::uses_under(state, task, ServiceMode::Replicated { replicas });
    let is_at_risk = |one: &&VolumeUse<'_>| {
        one.slot.is_some() && !one.waits && !one.mount.readonly && one.mount.copies().is_none()
    };
    // An image volume belongs to one replica, also while its node is lost and no task waits for it.
    let mut declared = at_most.iter().filter(|one| !one.is_image());
    match declared.find(is_at_risk) {
        Some(one) => refuse(
            &format!(
                "autoscaled replicas on different nodes would see different data in volume {:?}",
                one.mount.source
            ),
            &format!(
                "give each replica its own volume with {{{{.Task.Slot}}}} in the name, or {}",
                copies::confirmation(state)
            ),
        ),
        None => Ok(()),
    }
}

/// Why the first task of a spec could never run where its volumes are pinned, and the remedy.
fn conflict(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Option<(String, String)> {
    // The task is judged under the new spec, which the stored service does not have yet.
    let task = first_task(id, spec);
    let claimed = |one: VolumeUse<'_>| one.claim(state).filter(|_| one.waits).cloned();
    let claims: Vec<_> = uses(state, &task).into_iter().filter_map(claimed).collect();
    let first = claims.first().filter(|_| state.pins_volumes())?;
    let required = |claim: &Arc<types::Claim>| volume_claims::RequiredNodes {
        volume: claim.volume.clone(),
        nodes: [claim.node].into(),
    };
    if let Some(other) = claims.iter().find(|claim| claim.node != first.node) {
        let split = VolumeConflict::Split(required(first), required(other));
        return Some((split.describe(state), problems::on_conflict(state, &split)));
    }
    let node = state.nodes().get(first.node)?;
    let constraints = &spec.task.placement.as_ref()?.constraints;
    (!constraint::check_all(constraints, node)).then(|| {
        let (volume, place) = (&first.volume, required(first).describe(state));
        let hint = format!(
            "change the constraints, or copy the data to a node that satisfies them and run \
             `swarmctl volume pin {volume} NODE`; x-pin: false gives each node its own copy"
        );
        (format!("{place}, which does not satisfy the constraints"), hint)
    })
}

/// Returns warnings for volume settings that are valid but probably unintended.
pub(crate) fn warnings(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Vec<String> {
    let mut all = copies::path_warnings(state, spec);
    if !volume_claims::has_claims(spec) {
        return all;
    }
    let task = first_task(id, spec);
    let warning = |one: VolumeUse<'_>| {
        let (name, is_written) = (&one.mount.source, !one.mount.readonly);
        let is_explicit = one.mount.volume_flag(PIN_LABEL) == Some(true)
            || one.mount.copies() == Some(Copies::One);
        let has_other_writers = one.mount.copies() == Some(Copies::One)
            && matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. });
        let is_unconfirmed = !one.is_sole && !one.mount.has_chosen_placement();
        Some(match one.slot.filter(|_| !one.is_image())? {
            _ if (is_explicit || volume_claims::is_exclusive(one.mount))
                && !state.pins_volumes() =>
            {
                format!(
                    "volume {name:?} is not pinned until you run \
                     `swarmctl cluster update --volumes pin`"
                )
            }
            _ if one.waits && is_written && starts_first(spec) && !has_other_writers => format!(
                "with start-first, the old and the new task write to volume {name:?} at the \
                 same time"
            ),
            _ if one.waits && is_written && spec.options.canary > 0 => {
                format!("a canary writes to volume {name:?}, and a rollback does not undo that")
            }
            _ if is_unconfirmed && (is_written || !one.is_external) => format!(
                "replicas on different nodes see different data in volume {name:?}; {}",
                copies::confirmation(state)
            ),
            _ => return None,
        })
    };
    let used = uses(state, &task);
    all.extend(mirrors::warnings(state, &used));
    all.extend(used.into_iter().filter_map(warning));
    all
}

/// Refuses to remove a node that holds the data of a pinned volume.
pub(crate) fn check_node_removal(state: &State, node: &Node) -> Result<()> {
    const NAMED_MAX: usize = 10;
    mirrors::check_node_removal(state, node)?;
    let claims = state.claims().iter();
    let held = claims.filter(|claim| claim.node == node.id && claim.pinned && claim.created);
    let mut names: Vec<_> = held.map(|claim| claim.volume.as_str()).collect();
    // No task waits for an image volume on a node that is down.
    names.retain(|name| !state.is_node_lost(node.id) || types::image_volume::parse(name).is_none());
    if names.is_empty() || !state.pins_volumes() {
        return Ok(());
    }
    names.sort_unstable();
    names.dedup();
    let more = if names.len() > NAMED_MAX { ", ..." } else { "" };
    names.truncate(NAMED_MAX);
    let recover = crate::hint::recover(state, node.id);
    refuse(
        &format!("the node holds the data of pinned volumes: {}{more}", names.join(", ")),
        &format!("run {recover} first, or use --force"),
    )
}

pub(super) fn first_task(id: Option<ServiceId>, spec: &ServiceSpec) -> Task {
    Task {
        // Volume name templates may use the service ID. A new service has none yet, so a
        // placeholder is used, which gives names that nothing has claimed.
        service_id: Some(id.unwrap_or(ServiceId::MAX)),
        ..Task::new(TaskId::MIN, spec.clone())
    }
}

pub(super) fn uses<'a>(state: &State, task: &'a Task) -> Vec<VolumeUse<'a>> {
    volume_claims::uses_under(state, task, task.service_spec.mode)
}

fn starts_first(spec: &ServiceSpec) -> bool {
    let mut policies = spec.update.iter().chain(&spec.rollback);
    policies.any(|policy| policy.order == UpdateOrder::StartFirst)
}
