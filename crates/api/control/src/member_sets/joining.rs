//! Refuses existing replicas that cannot become members with the data that they have.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use members::Set;
use types::members::{SetId, member_name, slots};
use types::{Node, Refusal, Service, ServiceSpec, Task, TaskState, image_volume};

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

fn check_anonymous_volumes(state: &State, old: &Service, spec: &ServiceSpec) -> Result {
    // A deploy adopts anonymous volumes, and says so with the label.
    let is_decided = spec
        .task
        .container()
        .is_some_and(|container| container.labels.contains_key(image_volume::LABEL));

    if !is_decided && may_have_anonymous_volumes(state, old) {
        return Err(Refusal::new(
            "the replicas may have data in anonymous volumes, and would start empty",
            "as an admin, add x-members in a deploy with swarmctl, which keeps those volumes; if \
             there are none, repeat this with the container label swarm.volume.image=true",
        ));
    }
    Ok(())
}

/// Whether a task runs on a real engine, which makes the volumes of its image anonymous.
fn may_have_anonymous_volumes(state: &State, service: &Service) -> bool {
    let has_engine = |node: &Node| {
        state.inventories().contains(node.id)
            || node.description.iter().any(|description| description.has_docker_engine())
    };

    let running = state.tasks().of_service(service.id).filter(|task| task.is_runnable());
    let is_on_engine =
        running.filter_map(|task| state.nodes().get(task.node_id?)).any(|node| has_engine(node));

    is_on_engine && !image_volume::are_kept(&service.spec)
}
