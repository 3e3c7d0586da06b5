//! Ranks the loss of a node, and describes it in one sentence with a remedy.

use cluster_state::State;
use types::NodeId;
use wire::swarm::v1 as pb;
use wire::swarm::v1::node_impact::Quorum;
use wire::swarm::v1::route_failure::Cause;
use wire::swarm::v1::service_impact::Outcome;

use super::Managers;
use super::services::{is_down, set_of, waits_as_sole_writer};
use crate::hint;
use crate::node_loss::{clause, sets};

/// The smallest number of managers that keeps a quorum without one of them.
const MANAGERS_MIN: usize = 3;

pub(super) const ADD_ENTRY_NODE: &str = "let a second node satisfy the constraints of the ingress";
pub(super) const FREE_ADDRESS: &str =
    "`swarmctl ingress status` shows what keeps the address from moving";
pub(super) const RESTORE_MEMBERS: &str =
    "bring back the members that are away, and run at least three";
pub(super) const MAKE_ROOM: &str = "add a node, or relax the service's constraints or reservations";
pub(super) const RUN_ELSEWHERE: &str =
    "run the service on a second node, or give it a restart policy";
pub(super) const ALLOW_FAILOVER: &str =
    "if a second writer does no harm during an outage, set `x-exclusive: false` on that mount";
pub(super) const PUSH_AGAIN: &str = "push the image again once all managers are reachable";
pub(super) const KEEP_DATA: &str = "if that data matters, keep it in a pinned volume with a backup";

/// Orders losses, by the first field that differs. Data that cannot be restored counts most,
/// because an outage ends.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Severity {
    loses_data: bool,
    dead_addresses: usize,
    failed_routes: usize,
    services_down: usize,
    loses_quorum: bool,
    lost_images: usize,
    /// The services and replicated volumes that wait for a node.
    waiting: usize,
    services_without_data: usize,
}

pub(super) fn severity(impact: &pb::NodeImpact) -> Severity {
    Severity {
        loses_data: !unprotected_volumes(impact).is_empty(),
        dead_addresses: dead_addresses(impact).len(),
        failed_routes: impact.routes.len(),
        services_down: services_outside_sets(impact).filter(|service| is_down(service)).count()
            + impact.sets.iter().filter(|set| !set.keeps_majority).count(),
        loses_quorum: impact.quorum() == Quorum::Lost,
        lost_images: impact.lost_images.len(),
        waiting: services_with(impact, Outcome::Waits).len()
            + services_with(impact, Outcome::NoRoom).len()
            + stopped_volumes(impact).len(),
        services_without_data: services_with(impact, Outcome::MovesWithoutData).len(),
    }
}

/// The volumes that a service needs and that have no backup.
fn unprotected_volumes(impact: &pb::NodeImpact) -> Vec<&str> {
    impact
        .volumes
        .iter()
        .filter(|volume| volume.backup.is_none() && !volume.services.is_empty())
        .filter(|volume| !set_of_volume(impact, &volume.name).is_some_and(|set| set.has_backup))
        .map(|volume| volume.name.as_str())
        .collect()
}

/// The volumes that a service needs, and whose only backup is a dump, which a recovery cannot load.
fn only_dumped(impact: &pb::NodeImpact) -> Vec<&str> {
    impact
        .volumes
        .iter()
        .filter(|volume| !volume.services.is_empty())
        .filter(|volume| volume.backup.as_ref().is_some_and(|backup| backup.dump))
        .map(|volume| volume.name.as_str())
        .collect()
}

/// The replicated volumes that continue on no other node.
fn stopped_volumes(impact: &pb::NodeImpact) -> Vec<&str> {
    impact
        .replicated_volumes
        .iter()
        .filter(|replicated| replicated.successor.is_empty())
        .map(|replicated| replicated.volume.as_str())
        .collect()
}

/// The floating addresses that no other node takes over.
fn dead_addresses(impact: &pb::NodeImpact) -> Vec<&str> {
    let dead = impact.addresses.iter().filter(|a| a.successor.is_empty());
    dead.map(|impact| impact.address.as_str()).collect()
}

/// The affected services, without those that their set speaks for.
pub(super) fn services_outside_sets(
    impact: &pb::NodeImpact,
) -> impl Iterator<Item = &pb::ServiceImpact> {
    impact.services.iter().filter(|service| set_of(&impact.sets, &service.name).is_none())
}

pub(super) fn set_of_volume<'a>(
    impact: &'a pb::NodeImpact,
    name: &str,
) -> Option<&'a pb::SetImpact> {
    let volume = impact.volumes.iter().find(|volume| volume.name == name)?;
    volume.services.iter().find_map(|service| set_of(&impact.sets, service))
}

/// The services with an outcome. One that stops counts only if it has no task elsewhere.
fn services_with(impact: &pb::NodeImpact, outcome: Outcome) -> Vec<&str> {
    services_outside_sets(impact)
        .filter(|service| service.outcome() == outcome)
        .filter(|service| outcome != Outcome::Stops || is_down(service))
        .map(|service| service.name.as_str())
        .collect()
}

/// Describes each effect of the loss in a clause.
pub(super) fn effects(impact: &pb::NodeImpact) -> Vec<String> {
    let mut routes: Vec<_> = impact.routes.iter().map(|failure| failure.route.as_str()).collect();
    routes.dedup();
    let services = |outcome, verbs| clause("service", &services_with(impact, outcome), verbs);
    let loses_quorum = impact.quorum() == Quorum::Lost;

    let possible_clauses = [
        loses_quorum.then(|| "the cluster loses its quorum".to_owned()),
        clause("floating IP", &dead_addresses(impact), ["stops answering", "stop answering"]),
        clause("route", &routes, ["fails", "fail"]),
        clause(
            "replicated volume",
            &stopped_volumes(impact),
            ["becomes unavailable", "become unavailable"],
        ),
        services(Outcome::Waits, ["waits for it", "wait for it"]),
        services(Outcome::NoRoom, ["has no room", "have no room"]),
        services(Outcome::Stops, ["stops", "stop"]),
        services(
            Outcome::MovesWithoutData,
            ["starts without its data", "start without their data"],
        ),
        clause("image", &impact.lost_images, ["is lost", "are lost"]),
        clause("volume", &unprotected_volumes(impact), ["has no backup", "have no backup"]),
        clause("volume", &only_dumped(impact), ["has only a dump", "have only dumps"]),
    ];

    let of_sets = impact.sets.iter().map(sets::describe);
    of_sets.chain(possible_clauses.into_iter().flatten()).collect()
}

/// Joins the effects of an impact into one sentence.
pub(super) fn sentence(impact: &pb::NodeImpact) -> String {
    let effects = match &impact.effects[..] {
        [] => "every service keeps running or moves".to_owned(),
        [only] => only.clone(),
        [first @ .., last] => format!("{}, and {last}", first.join(", ")),
    };
    format!("if {} fails, {effects}", impact.hostname)
}

/// What would help most, or nothing if the loss is harmless.
pub(super) fn remedy(
    state: &State,
    managers: &Managers,
    node: NodeId,
    impact: &pb::NodeImpact,
) -> String {
    let has = |outcome| !services_with(impact, outcome).is_empty();
    let is_only_entry = impact.routes.iter().any(|route| route.cause() == Cause::NoEntryNode);
    if let Some(volume) = unprotected_volumes(impact).first() {
        return match set_of_volume(impact, volume) {
            Some(set) => format!("back up at least one member of {} with x-backup", set.name),
            None => backup_remedy(state, volume),
        };
    }
    if impact.quorum() == Quorum::Lost {
        return quorum_remedy(state, managers);
    }

    let remedy = if is_only_entry {
        ADD_ENTRY_NODE
    } else if !dead_addresses(impact).is_empty() {
        FREE_ADDRESS
    } else if impact.sets.iter().any(|set| !set.keeps_majority) {
        RESTORE_MEMBERS
    } else if has(Outcome::NoRoom) {
        MAKE_ROOM
    } else if !only_dumped(impact).is_empty() {
        "a recovery would then need --allow-empty, and you would load each dump yourself"
    } else if has(Outcome::Waits) {
        let mut waiting =
            impact.services.iter().filter(|service| service.outcome() == Outcome::Waits);
        if waiting.all(|service| waits_as_sole_writer(state, service)) {
            return ALLOW_FAILOVER.to_owned();
        }
        let recover = hint::recover(state, node);
        return format!("{recover} would then restore the backups");
    } else if has(Outcome::Stops) {
        RUN_ELSEWHERE
    } else if !impact.lost_images.is_empty() {
        PUSH_AGAIN
    } else if has(Outcome::MovesWithoutData) {
        KEEP_DATA
    } else {
        ""
    };
    remedy.to_owned()
}

pub(super) fn backup_remedy(state: &State, volume: &str) -> String {
    let mut schedules = volume_operations::health(state, state.time()).into_iter();
    if schedules.any(|status| status.volume == volume && !status.cron.is_empty()) {
        return format!(
            "the first scheduled backup of {volume} has not succeeded yet; run `swarmctl volume \
             backup {volume}`"
        );
    }

    let mut targets = state.targets().iter();
    if targets.any(|target| target.is_confirmed && !target.is_read_only) {
        format!("set x-backup (x-pin: false for a cache), or run `swarmctl volume backup {volume}`")
    } else {
        "add a backup target (or set x-pin: false for a cache)".to_owned()
    }
}

pub(super) fn quorum_remedy(state: &State, managers: &Managers) -> String {
    if let Some(node) = managers.not_storing.first() {
        return hint::stuck_manager(state, *node);
    }

    let remedy = if managers.members.iter().any(|m| m.voter && !m.reachable) {
        "bring back or replace the managers that are unreachable"
    } else if state.nodes().len() >= MANAGERS_MIN {
        "run three managers, which `swarmctl node promote NODE` adds"
    } else {
        "run three managers, of which one may be a witness"
    };
    remedy.to_owned()
}
