//! Validates the volumes of a service spec, and warns of risky ones.
//!
//! [`check`] runs whenever a service is created or updated. The spec has no tasks yet, so the
//! checks look at a placeholder for its first task. Each of its volumes is a [`VolumeUse`], which
//! says whether the volume is claimed (`slot`), whether the task waits for the claimed node
//! (`waits`), and whether all replicas use the same copy (`is_sole`). See `design/volumes.md`.

use cluster_state::State;
use types::container::{Mount, MountKind};
use types::service::UpdateOrder;
use types::settings::{self, Carrier};
use types::{Claim, Node, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId};
use volume_claims::{RequiredNodes, VolumeConflict, VolumeUse};
use volume_operations::Refusal;

use super::{CheckMode, Result, copies, generations, groups, refuse, replication};
use crate::error::ControlError;

/// Refuses a spec that would put the data of a volume at risk, or could never reach it.
pub(crate) fn check(
    state: &State,
    old: Option<&Service>,
    spec: &ServiceSpec,
    mode: CheckMode,
) -> Result<()> {
    crate::member_sets::check::check(state, old, spec).map_err(super::backup::refused)?;
    super::databases::check(state, old.map(|old| &*old.spec), spec)?;
    if volume_claims::named_volumes(spec).next().is_none()
        && !volume_claims::follows_data(spec)
        && !volume_claims::may_have_image_volumes(state, spec)
    {
        return Ok(());
    }

    volume_claims::named_volumes(spec).try_for_each(check_labels)?;
    let id = old.map(|old| old.id);
    let task = first_task(id, spec);

    if !old.is_some_and(|old| keeps_stored_mounts(&old.spec, spec)) {
        crate::volume::backup::check(state, spec, mode)?;
        replication::check(state, &task, mode)?;
    }

    // A member of a set is the only user of its copies, whatever its mounts say.
    if !types::members::is_member(spec) {
        for volume in &uses(state, &task) {
            if volume_claims::is_exclusive(volume.mount) {
                check_exclusive(spec, volume)?;
            }
            copies::check(state, spec, volume)?;
        }
        check_autoscale(state, &task)?;
    }

    // A service that is in conflict already can still be scaled down or corrected step by step.
    if let Some(conflict) = find_conflict(state, id, spec)
        && old.is_none_or(|old| find_conflict(state, id, &old.spec).is_none())
    {
        return refuse(&conflict.cause, &conflict.hint);
    }
    Ok(())
}

fn check_labels(mount: &Mount) -> Result<()> {
    if types::removal::is_spare(&mount.source) {
        return refuse(
            &format!("volume {:?} holds the data of a removed volume", mount.source),
            "undelete that volume, and mount it by its former name",
        );
    }

    for (key, value) in mount.volume.iter().flat_map(|volume| &volume.labels) {
        if settings::is_boolean(Carrier::VolumeLabel, key) && mount.volume_flag(key).is_none() {
            return Err(ControlError::Argument(format!(
                "label {key} of volume {:?} must be true or false, not {value:?}",
                mount.source
            )));
        }
    }

    copies::check_label(mount)
}

/// Refuses settings that would give an exclusive volume a second or an unproven writer.
fn check_exclusive(spec: &ServiceSpec, volume: &VolumeUse<'_>) -> Result<()> {
    let cause = |what: &str| format!("volume {:?} is exclusive, but {what}", volume.mount.source);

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

    let concurrent = spec.concurrent_tasks_max().unwrap_or(1);
    if concurrent > 1 && !volume.is_per_slot {
        return refuse(
            &cause(&format!("{concurrent} replicas would write to it")),
            "run one replica, or give each its own volume with {{.Task.Slot}} in the name",
        );
    }
    Ok(())
}

/// Returns whether an update keeps the named volumes of a service. They are not checked again,
/// because an earlier release may have stored backup labels that cannot work yet.
fn keeps_stored_mounts(stored: &ServiceSpec, spec: &ServiceSpec) -> bool {
    volume_claims::named_volumes(stored).eq(volume_claims::named_volumes(spec))
}

/// Rejects an autoscaled service whose replicas could write to separate copies of a volume, unless
/// the mount opts in. Otherwise the load would decide which data can be reached.
fn check_autoscale(state: &State, task: &Task) -> Result<()> {
    let replicas = task.service_spec.options.autoscale.map_or(1, |autoscale| autoscale.max);
    let volumes = volume_claims::uses_under(state, task, ServiceMode::Replicated { replicas });

    // Each replica has an image volume of its own by design.
    let is_split = |volume: &&VolumeUse<'_>| {
        let has_copy_per_node = volume.slot.is_some() && !volume.is_sole && !volume.is_image();
        has_copy_per_node && !volume.mount.readonly && !volume.mount.has_chosen_placement()
    };
    let Some(mount) = volumes.iter().find(is_split).map(|volume| volume.mount) else {
        return Ok(());
    };

    let kind = if mount.kind == MountKind::Bind { "host path" } else { "volume" };
    refuse(
        &format!(
            "autoscaled replicas on different nodes would see different data in {kind} {:?}",
            mount.source
        ),
        &format!(
            "give each replica its own {kind} with {{{{.Task.Slot}}}} in the name, or {}",
            copies::CONFIRMATION_HINT
        ),
    )
}

/// Why the first task of a spec could never run where its data, or that of its group, is.
fn find_conflict(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Option<Refusal> {
    find_claim_conflict(state, id, spec).or_else(|| groups::find_conflict(state, id, spec))
}

/// Finds pinned volumes that are on different nodes, or on a node that the constraints exclude.
fn find_claim_conflict(
    state: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
) -> Option<Refusal> {
    // The task is judged under the new spec, which the stored service does not have yet.
    let task = first_task(id, spec);
    let claims: Vec<_> = uses(state, &task)
        .iter()
        .filter(|volume| volume.waits)
        .filter_map(|volume| volume.claim(state))
        .collect();
    let first = claims.first()?;

    if let Some(other) = claims.iter().find(|claim| claim.node != first.node) {
        let split = VolumeConflict::Split(required_node(first), required_node(other));
        return Some(groups::explain_conflict(state, &split));
    }

    let node = state.nodes().get(first.node)?;
    let constraints = &spec.task.placement.as_ref()?.constraints;
    if constraint::check_all(constraints, node) {
        return None;
    }

    let volume = &first.volume;
    let place = required_node(first).describe(state);
    Some(Refusal {
        cause: format!("{place}, which does not satisfy the constraints"),
        hint: format!(
            "change the constraints, or copy the data to a node that satisfies them and run \
             `swarmctl volume pin {volume} NODE`; x-pin: false gives each node its own copy"
        ),
    })
}

fn required_node(claim: &Claim) -> RequiredNodes {
    RequiredNodes { volume: claim.volume.clone(), nodes: [claim.node].into() }
}

/// Returns warnings for volume settings that are valid but probably unintended.
pub(crate) fn warnings(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::from_iter(order_warning(spec));
    if !volume_claims::has_claims(spec) {
        return warnings;
    }

    let task = first_task(id, spec);
    let volumes = uses(state, &task);
    warnings.extend(replication::warnings(state, &volumes));
    warnings.extend(volumes.iter().filter_map(|volume| volume_warning(spec, volume)));
    warnings
}

/// Says why a service stops first although its spec asks for the other order.
fn order_warning(spec: &ServiceSpec) -> Option<String> {
    if !starts_first(spec) || types::members::is_member(spec) {
        return None;
    }

    let target = &volume_claims::sole_writer::sole_mount(spec)?.target;
    Some(format!(
        "start-first has no effect, because one task at a time writes to {target}; if two may, as \
         with uploads, set x-multi-writer: true"
    ))
}

/// Returns the most important warning about one mounted volume.
fn volume_warning(spec: &ServiceSpec, volume: &VolumeUse<'_>) -> Option<String> {
    let is_claimed = volume.slot.is_some();
    if !is_claimed || volume.is_image() || types::members::is_member(spec) {
        return None;
    }
    let mount = volume.mount;
    let name = &mount.source;

    let writes_pinned_data = volume.waits && !mount.readonly && !mount.is_multi_writer();
    if writes_pinned_data && spec.options.canary > 0 {
        return Some(format!(
            "a canary writes to volume {name:?}, and a rollback does not undo that"
        ));
    }

    // Each node gets its own copy, and the user has not said that this is intended.
    let has_unconfirmed_copies = !volume.is_sole && !volume.waits && !mount.has_chosen_placement();
    if has_unconfirmed_copies && (!mount.readonly || !volume.is_external) {
        return Some(format!(
            "replicas on different nodes see different data in volume {name:?}; {}",
            copies::CONFIRMATION_HINT
        ));
    }

    None
}

/// Refuses to remove a node that holds the data of a pinned volume.
pub(crate) fn check_node_removal(state: &State, node: &Node) -> Result<()> {
    const NAMED_MAX: usize = 10;
    replication::check_node_removal(state, node)?;
    generations::check_node_removal(state, node.id)?;
    super::removal::check_node_removal(state, node)?;

    let mut names: Vec<_> = state
        .claims()
        .iter()
        .filter(|claim| claim.node == node.id && claim.pinned && claim.created)
        .filter(|claim| !state.is_volume_of_copy(&claim.volume))
        .map(|claim| claim.volume.as_str())
        .collect();
    if state.is_node_lost(node.id) {
        // Not every task waits for an image volume on a node that is down.
        names.retain(|name| {
            types::image_volume::parse(name).is_none_or(|name| {
                let mut owners = state.services().by_name(name.service);
                owners.any(|owner| types::members::is_member(&owner.spec))
            }) || state.claims_of(name).any(|claim| volume_claims::is_awaited(state, claim))
        });
    }
    if names.is_empty() {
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

/// Builds a placeholder for the first task of a spec.
pub(super) fn first_task(id: Option<ServiceId>, spec: &ServiceSpec) -> Task {
    Task {
        // Volume name templates may use the service ID. A new service has none yet, so a
        // placeholder is used, which gives names that nothing has claimed.
        service_id: Some(id.unwrap_or(ServiceId::MAX)),
        ..Task::new(TaskId::MIN, spec.clone())
    }
}

/// The volumes of a task under the mode of its own spec, not that of the stored service.
pub(super) fn uses<'a>(state: &State, task: &'a Task) -> Vec<VolumeUse<'a>> {
    volume_claims::uses_under(state, task, task.service_spec.mode)
}

fn starts_first(spec: &ServiceSpec) -> bool {
    spec.update.iter().chain(&spec.rollback).any(|policy| policy.order == UpdateOrder::StartFirst)
}
