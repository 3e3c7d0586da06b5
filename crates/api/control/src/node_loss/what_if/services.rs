//! Compares the services of a cluster before and after the loss of a node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::container::MountKind;
use types::{NodeId, Service, ServiceId, Task, TaskState, host_path};
use wire::swarm::v1 as pb;
use wire::swarm::v1::service_impact::Outcome;

/// Maximum number of destinations that are named for one service.
const DESTINATIONS_MAX: usize = 10;

/// Whether the loss leaves a service without a running task.
pub(super) fn is_down(impact: &pb::ServiceImpact) -> bool {
    impact.running_before > 0 && impact.running_after == 0
}

pub(super) struct Comparison<'a> {
    pub(super) before: &'a State,
    pub(super) after: &'a State,
    pub(super) lost: NodeId,
    /// Whether the remaining managers have a quorum, without which nothing is replaced.
    pub(super) has_leader: bool,
    /// The services that run only in the dry run, because they have scaled to zero.
    pub(super) sleeping: &'a BTreeSet<ServiceId>,
}

impl Comparison<'_> {
    /// The services that the loss affects, the worst first.
    pub(super) fn impacts(&self) -> Vec<pb::ServiceImpact> {
        let before = running(self.before);
        let mut after = running(self.after);
        if !self.has_leader {
            // Only a leader can wake a service.
            after.retain(|service, _| !self.sleeping.contains(service));
        }

        let mut all = BTreeMap::new();
        // The prediction must not depend on whether a scheduled job happens to be running.
        let services = self.before.services().iter();
        for service in services.filter(|service| service.spec.options.schedule.is_none()) {
            let Some(before) = before.get(&service.id) else {
                continue;
            };
            let after = after.get(&service.id).map_or(&[][..], Vec::as_slice);
            let name = service.spec.annotations.name.as_str();
            all.insert(name, self.impact(service, before, after));
        }
        for (name, failed) in self.failed_dependencies(&all) {
            if let Some(impact) = all.get_mut(name) {
                impact.failed_dependency = failed;
            }
        }
        let is_affected = |impact: &pb::ServiceImpact| {
            impact.outcome() != Outcome::Stays || !impact.failed_dependency.is_empty()
        };
        let mut all: Vec<_> = all.into_values().filter(is_affected).collect();
        all.sort_by_key(|one| {
            Reverse((is_down(one), !one.failed_dependency.is_empty(), one.outcome))
        });
        all
    }

    fn impact(&self, service: &Service, before: &[&Task], after: &[&Task]) -> pb::ServiceImpact {
        let ran: BTreeSet<_> = before.iter().map(|task| task.id).collect();
        let new = after.iter().filter(|task| !ran.contains(&task.id));
        let new = new.filter_map(|task| Some(self.after.node_name(task.node_id?)));
        let destinations: BTreeSet<_> = new.collect();
        let mut gone = before.iter().filter(|t| t.node_id == Some(self.lost));
        let (outcome, reason) = if after.len() < before.len() {
            self.shortfall(service)
        } else if let Some(data) = gone.find_map(|task| self.data_left_by(task)) {
            (Outcome::MovesWithoutData, data)
        } else if destinations.is_empty() {
            (Outcome::Stays, String::new())
        } else if let Some(path) = unverified_path(service, before, after) {
            (Outcome::MovesWithoutData, format!("path {path}, unless that node has it too"))
        } else {
            (Outcome::Moves, String::new())
        };
        pb::ServiceImpact {
            name: service.spec.annotations.name.clone(),
            outcome: outcome.into(),
            running_before: before.len() as u64,
            running_after: after.len() as u64,
            destinations: destinations.into_iter().take(DESTINATIONS_MAX).collect(),
            reason,
            failed_dependency: String::new(),
        }
    }

    /// The data that a task has written on its node.
    fn data_left_by(&self, task: &Task) -> Option<String> {
        let mut all = volume_claims::uses(self.before, task).into_iter();
        let written = all.find(|one| {
            let is_replicated = self.before.mirror_of(&one.volume).is_some();
            one.slot.is_some() && !one.mount.readonly && !is_replicated
        });
        let path = || volume_claims::unpinned_paths(&task.service_spec).next();
        match written {
            Some(one) if one.is_image() => Some("a volume of its image".to_owned()),
            Some(one) => Some(format!("volume {}", one.volume)),
            None => path().map(|path| format!("path {path}")),
        }
    }

    /// Why a service runs fewer tasks than before.
    fn shortfall(&self, service: &Service) -> (Outcome, String) {
        let tasks = self.after.tasks().of_service(service.id);
        let stuck = tasks.filter(|task| task.is_runnable() && !runs(self.after, task));
        let worst = stuck.filter_map(|task| self.obstacle(task)).max();
        let stops = |why: &str| (Outcome::Stops, why.to_owned());
        match worst {
            Some(waits @ (Outcome::Waits, _)) => waits,
            _ if service.spec.mode.is_global() => stops("it runs one task on each node"),
            _ if !self.has_leader => stops("no task is replaced without a quorum"),
            Some(obstacle) => obstacle,
            None => stops("its restart policy does not replace the task"),
        }
    }

    /// Why a task that is meant to run does not, if the loss is the cause.
    fn obstacle(&self, task: &Task) -> Option<(Outcome, String)> {
        let earlier = self.before.tasks().get(task.id);
        if earlier.is_some_and(|earlier| !runs(self.before, earlier)) {
            return None;
        }
        let binding = scheduler::pinning::binding(self.after, task).ok();
        let required = binding.and_then(|binding| binding.required);
        Some(match required.filter(|r| r.nodes.iter().eq([&self.lost])) {
            Some(required) => (Outcome::Waits, format!("volume {}", required.volume)),
            None if self.after.is_stranded(task) => (
                Outcome::NoRoom,
                "no other node is active and satisfies its constraints".to_owned(),
            ),
            None => (Outcome::NoRoom, task.status.err.to_string()),
        })
    }

    /// For each service that depends on one that is down, directly or not, the name of that one.
    /// A job is not needed once it has completed, but what it depends on is.
    fn failed_dependencies(
        &self,
        impacts: &BTreeMap<&str, pb::ServiceImpact>,
    ) -> BTreeMap<&str, String> {
        let mut dependents = BTreeMap::<&str, Vec<&str>>::new();
        let mut open = Vec::new();
        for service in self.before.services().iter() {
            let name = service.spec.annotations.name.as_str();
            for dependency in &service.spec.options.depends_on {
                let all = dependents.entry(&dependency.service).or_default();
                all.push(name);
            }
            if !service.spec.mode.is_job() && impacts.get(name).is_some_and(is_down) {
                open.push((name, name));
            }
        }
        open.sort_unstable_by_key(|pair| Reverse(*pair));
        let mut found = BTreeMap::new();
        while let Some((name, cause)) = open.pop() {
            for dependent in dependents.remove(name).unwrap_or_default() {
                found.entry(dependent).or_insert_with(|| cause.to_owned());
                open.push((dependent, cause));
            }
        }
        found
    }
}

/// Returns a host path that a service reads, if it moves to a node on which it did not run.
/// The cluster does not know which nodes have such a path.
fn unverified_path<'a>(service: &'a Service, before: &[&Task], after: &[&Task]) -> Option<&'a str> {
    let earlier_nodes: BTreeSet<_> = before.iter().map(|task| task.node_id).collect();
    if after.iter().all(|task| earlier_nodes.contains(&task.node_id)) {
        return None;
    }

    let mounts = &service.spec.task.container()?.mounts;
    mounts
        .iter()
        .filter(|mount| mount.readonly && !mount.has_chosen_placement())
        .filter_map(|mount| match mount.kind {
            MountKind::Bind => Some(mount.source.as_str()),
            _ => mount.host_path(),
        })
        .find(|path| !host_path::is_system(path))
}

fn runs(state: &State, task: &Task) -> bool {
    task.status.state == TaskState::Running
        && task.is_runnable()
        && task.node_id.is_some_and(|node| !state.is_node_lost(node))
}

fn running(state: &State) -> BTreeMap<ServiceId, Vec<&Task>> {
    let mut all = BTreeMap::<_, Vec<&Task>>::new();
    for task in state.tasks().iter().filter(|task| runs(state, task)) {
        if let Some(service) = task.service_id {
            all.entry(service).or_default().push(task);
        }
    }
    all
}
