//! Refuses existing replicas that cannot become members with the data that they have.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use members::Set;
use types::container::Mount;
use types::members::{ANONYMOUS_VOLUMES_LABEL, SetId, member_name, slots};
use types::{Refusal, Service, ServiceSpec, Task, TaskState, image_volume};
use volume_claims::continuity::mounts_of;

use super::check::{placeholder, volumes};

type Result = std::result::Result<(), Refusal>;

/// Checks the update with which a service joins a set.
pub(super) fn check(state: &State, old: &Service, spec: &ServiceSpec) -> Result {
    check_data_is_apart(state, old, spec)?;
    check_no_gaps(state, old, spec)?;
    check_anonymous_volumes(state, old, spec)
}

fn check_data_is_apart(state: &State, old: &Service, spec: &ServiceSpec) -> Result {
    let mut owners = BTreeMap::new();
    for member in SetId::of(spec).into_iter().flat_map(|id| Set::read(state, id).members) {
        owners.extend(member.data_node(state).map(|node| (node, member.name.clone())));
    }

    for slot in slots(&old.spec).filter(|slot| slots(spec).contains(slot)) {
        let task = placeholder(Some(old.id), &old.spec, slot);
        let name = member_name(spec, slot);
        let Some(claim) = volumes(state, &task).iter().find_map(|used| used.claim(state)) else {
            continue;
        };

        if let Some(other) = owners.insert(claim.node, name.clone()) {
            let node = state.node_name(claim.node);
            return Err(Refusal::new(
                format!(
                    "{other} and {name} both have their data on node {node}, so one of them would \
                     start empty"
                ),
                format!(
                    "move volume {} to another node first; if replicas share it, scale the service \
                     to 1, and then add x-members and the other replicas",
                    claim.volume
                ),
            ));
        }
    }
    Ok(())
}

/// Refuses a replica with data whose slot is higher than the number of replicas. The set would
/// remove it, and start a member without that data in a lower slot.
fn check_no_gaps(state: &State, old: &Service, spec: &ServiceSpec) -> Result {
    let replicas = *slots(&old.spec).end();
    let tasks = || state.tasks().of_service(old.id);

    // A deploy adopts anonymous volumes only after its check, so they have no claims yet.
    let adopts_volumes = may_have_anonymous_volumes(state, old) && image_volume::are_kept(spec);
    let has_volumes = adopts_volumes
        || volume_claims::has_claims(&old.spec)
        || volume_claims::has_image_volumes(state, &old.spec);
    let runs_after_gap =
        has_volumes && tasks().any(|task| task.is_runnable() && task.slot > replicas);

    // Replicas that have stopped start again in the lowest slots that have records.
    let recorded_slots: BTreeSet<u64> = tasks()
        .filter(|task| task.desired_state < TaskState::Remove)
        .map(|task| task.slot)
        .collect();
    let resumes_after_gap = recorded_slots
        .into_iter()
        .take(slots(&old.spec).count())
        .filter(|slot| *slot > replicas)
        .any(|slot| has_own_copy(state, &placeholder(Some(old.id), &old.spec, slot)));

    if runs_after_gap || resumes_after_gap {
        return Err(Refusal::new(
            "members are numbered from 1, but the slots of the replicas have gaps",
            "before you add x-members, scale the service up until its highest slot equals the \
             number of replicas",
        ));
    }
    Ok(())
}

/// Whether a replica has data that a replica in another slot would not get.
fn has_own_copy(state: &State, task: &Task) -> bool {
    volumes(state, task)
        .iter()
        .filter(|used| used.is_per_slot || !used.is_sole)
        .any(|used| used.claim(state).is_some())
}

/// Refuses a join that could drop anonymous volumes. The label that keeps the volumes of the image
/// is not enough, because it applies only to new tasks.
fn check_anonymous_volumes(state: &State, old: &Service, spec: &ServiceSpec) -> Result {
    if !may_have_anonymous_volumes(state, old) {
        return Ok(());
    }

    let label = spec.task.container().and_then(|c| c.labels.get(image_volume::LABEL));
    match label.map(String::as_str) {
        Some("false") => Ok(()),
        None | Some("true") if spec.options.anonymous_volumes.is_some() => Ok(()),
        None | Some("true") => Err(Refusal::new(
            "the replicas may have data in anonymous volumes, and would start empty",
            format!(
                "to keep that data, add x-members in a deploy with swarmctl, as an admin; if you \
                 do not need it, repeat this with \
                 --label-add {ANONYMOUS_VOLUMES_LABEL}=allow-loss, or with that label in \
                 deploy.labels"
            ),
        )),
        Some(other) => Err(Refusal::new(
            format!("the members would lose the volumes of their image with the value {other:?}"),
            format!("set the container label {} to true or false", image_volume::LABEL),
        )),
    }
}

/// Whether a task may have anonymous volumes. Its own spec counts, because an update that is under
/// way has not replaced all tasks.
fn may_have_anonymous_volumes(state: &State, service: &Service) -> bool {
    let is_on_engine = |task: &Task| {
        let node = task.node_id.and_then(|id| state.nodes().get(id));
        node.is_some_and(|node| node.has_docker_engine() || state.inventories().contains(node.id))
    };

    state
        .tasks()
        .of_service(service.id)
        .filter(|task| task.is_runnable() && is_on_engine(task))
        .any(|task| !has_only_named_volumes(&task.service_spec))
}

/// Whether every writable volume of a task with this spec has a name.
fn has_only_named_volumes(spec: &ServiceSpec) -> bool {
    image_volume::are_asked_for(spec)
        && !mounts_of(spec).iter().any(Mount::is_writable_anonymous_volume)
}
