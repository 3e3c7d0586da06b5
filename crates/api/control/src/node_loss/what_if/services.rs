//! Compares the services of a cluster before and after the loss of a node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use orchestrator::{Absence, absence};
use types::container::{Mount, MountKind};
use types::{NodeId, Service, ServiceId, Task, TaskState, host_path};
use volume_claims::continuity::node_path;
use volume_claims::sole_writer;
use wire::swarm::v1 as pb;
use wire::swarm::v1::service_impact::Outcome;

/// Maximum number of destinations that are named for one service.
const DESTINATIONS_MAX: usize = 10;

/// Whether the loss leaves a service without a running task.
pub(super) fn is_down(impact: &pb::ServiceImpact) -> bool {
    impact.running_before > 0 && impact.running_after == 0
}

/// Returns the set that a service belongs to.
pub(super) fn set_of<'a>(sets: &'a [pb::SetImpact], service: &str) -> Option<&'a pb::SetImpact> {
    sets.iter().find(|set| set.services.iter().any(|name| name == service))
}

/// What becomes of a service, and why. A worse outcome sorts later.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Verdict {
    outcome: Outcome,
    reason: String,
}

impl Verdict {
    fn new(outcome: Outcome, reason: impl Into<String>) -> Self {
        Self { outcome, reason: reason.into() }
    }
}

/// The cluster before the loss of a node, and after it has reacted.
pub(super) struct Comparison<'a> {
    pub(super) before: &'a State,
    pub(super) after: &'a State,
    pub(super) lost: NodeId,
    /// Whether the remaining managers have a quorum, without which nothing is replaced.
    pub(super) has_leader: bool,
    /// The services that run only in the dry run, because they have scaled to zero.
    pub(super) sleeping: &'a BTreeSet<ServiceId>,
    /// The sets that lose a member.
    pub(super) sets: &'a [pb::SetImpact],
}

impl Comparison<'_> {
    /// The services that the loss affects, the worst first.
    pub(super) fn impacts(&self) -> Vec<pb::ServiceImpact> {
        let before = running_tasks(self.before);
        let mut after = running_tasks(self.after);
        if !self.has_leader {
            // Only a leader can wake a service.
            after.retain(|service, _| !self.sleeping.contains(service));
        }

        let mut impacts = BTreeMap::new();
        // The prediction must not depend on whether a scheduled job happens to be running.
        let services = self.before.services().iter();
        for service in services.filter(|service| service.spec.options.schedule.is_none()) {
            let Some(before) = before.get(&service.id) else {
                continue;
            };
            let after = after.get(&service.id).map_or(&[][..], Vec::as_slice);
            let name = service.spec.annotations.name.as_str();
            impacts.insert(name, self.impact(service, before, after));
        }

        for (name, failed) in self.failed_dependencies(&impacts) {
            if let Some(impact) = impacts.get_mut(name) {
                impact.failed_dependency = failed;
            }
        }

        let is_affected = |impact: &pb::ServiceImpact| {
            impact.outcome() != Outcome::Stays || !impact.failed_dependency.is_empty()
        };
        let mut affected: Vec<_> = impacts.into_values().filter(is_affected).collect();
        affected.sort_by_key(|impact| {
            Reverse((is_down(impact), !impact.failed_dependency.is_empty(), impact.outcome))
        });
        affected
    }

    fn impact(&self, service: &Service, before: &[&Task], after: &[&Task]) -> pb::ServiceImpact {
        let earlier_tasks: BTreeSet<_> = before.iter().map(|task| task.id).collect();
        let destinations: BTreeSet<_> = after
            .iter()
            .filter(|task| !earlier_tasks.contains(&task.id))
            .filter_map(|task| Some(self.after.node_name(task.node_id?)))
            .collect();

        let mut lost_tasks = before.iter().filter(|task| task.node_id == Some(self.lost));
        let Verdict { outcome, reason } = if after.len() < before.len() {
            self.explain_shortfall(service)
        } else if let Some(data) = lost_tasks.find_map(|task| self.data_left_by(task)) {
            Verdict::new(Outcome::MovesWithoutData, data)
        } else if destinations.is_empty() {
            Verdict::new(Outcome::Stays, "")
        } else if let Some(path) = unverified_path(self.after, service, before, after) {
            Verdict::new(
                Outcome::MovesWithoutData,
                format!("path {path}, unless that node has it too"),
            )
        } else {
            Verdict::new(Outcome::Moves, "")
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
        let mut volumes = volume_claims::uses(self.before, task).into_iter();
        let written = volumes.find(|used| {
            let is_replicated = self.before.replication_group_of(&used.volume).is_some();
            let is_disposable = used.is_image()
                && used
                    .claim(self.before)
                    .is_some_and(|claim| !volume_claims::has_lasting_files(self.before, claim));
            used.slot.is_some() && !used.mount.readonly && !is_replicated && !is_disposable
        });

        let path = || volume_claims::local_paths(self.before, &task.service_spec).pop();
        match written {
            Some(used) if used.is_image() => Some("a volume of its image".to_owned()),
            Some(used) => Some(format!("volume {}", used.volume)),
            None => path().map(|local| format!("path {}", local.path)),
        }
    }

    /// Why a service runs fewer tasks than before.
    fn explain_shortfall(&self, service: &Service) -> Verdict {
        let worst_obstacle = self
            .after
            .tasks()
            .of_service(service.id)
            .filter(|task| task.is_runnable() && !runs(self.after, task))
            .filter_map(|task| self.find_obstacle(task))
            .max();

        let waits = worst_obstacle.as_ref().is_some_and(|worst| worst.outcome == Outcome::Waits);
        if !waits && service.spec.mode.is_global() {
            return Verdict::new(Outcome::Stops, "it runs one task on each node");
        }
        if !waits && !self.has_leader {
            return Verdict::new(Outcome::Stops, "no task is replaced without a quorum");
        }

        worst_obstacle.unwrap_or_else(|| {
            Verdict::new(Outcome::Stops, "its restart policy does not replace the task")
        })
    }

    /// Why a task that is meant to run does not, if the loss is the cause.
    fn find_obstacle(&self, task: &Task) -> Option<Verdict> {
        let earlier = self.before.tasks().get(task.id);
        if earlier.is_some_and(|earlier| !runs(self.before, earlier)) {
            return None;
        }

        if let Ok(binding) = scheduler::pinning::binding(self.after, task)
            && let Some(required) = binding.required
            && required.nodes.iter().eq([&self.lost])
        {
            // No recovery brings back the files at a host path without a claim.
            return Some(if required.is_path() {
                Verdict::new(Outcome::Stops, format!("no other node has {}", required.volume))
            } else {
                Verdict::new(Outcome::Waits, format!("volume {}", required.volume))
            });
        }

        match absence(self.after, task) {
            None => Some(Verdict::new(Outcome::NoRoom, task.status.err.to_string())),
            Some(Absence::Bound) => Some(self.explain_bound(task)),
            // Its replacement or its restart policy explains the shortfall.
            Some(_) => None,
        }
    }

    /// Why a task without a pinned volume waits for its node.
    fn explain_bound(&self, task: &Task) -> Verdict {
        if let Some(data) = volume_claims::stock_engines::awaited_data(self.after, task) {
            return Verdict::new(Outcome::Waits, format!("{} in an anonymous volume", data.what));
        }

        match fenced_mount(self.after, task) {
            Some(mount) => {
                let kind = if node_path(mount).is_some() { "path" } else { "volume" };
                let source = node_path(mount).unwrap_or(&mount.source);
                Verdict::new(Outcome::Waits, format!("{kind} {source}"))
            }
            None if types::members::is_member(&task.service_spec) => Verdict::new(
                Outcome::NoRoom,
                "every other node that could run it has a member of its set",
            ),
            None => Verdict::new(
                Outcome::NoRoom,
                "no other node is active and satisfies its constraints",
            ),
        }
    }

    /// For each service that depends on one that is down, directly or not, the name of that one.
    /// A job is not needed once it has completed, but what it depends on is.
    fn failed_dependencies(
        &self,
        impacts: &BTreeMap<&str, pb::ServiceImpact>,
    ) -> BTreeMap<&str, String> {
        let mut dependents = BTreeMap::<&str, Vec<&str>>::new();
        let mut unvisited = Vec::new();
        for service in self.before.services().iter() {
            let name = service.spec.annotations.name.as_str();
            for dependency in &service.spec.options.depends_on {
                dependents.entry(&dependency.service).or_default().push(name);
            }
            let has_failed = match set_of(self.sets, name) {
                Some(set) => !set.keeps_majority,
                None => impacts.get(name).is_some_and(is_down),
            };
            if !service.spec.mode.is_job() && has_failed {
                unvisited.push((name, name));
            }
        }

        // Pass each cause on to the dependents. Of several causes, the first by name is reported.
        unvisited.sort_unstable_by_key(|pair| Reverse(*pair));
        let mut causes = BTreeMap::new();
        while let Some((name, cause)) = unvisited.pop() {
            for dependent in dependents.remove(name).unwrap_or_default() {
                causes.entry(dependent).or_insert_with(|| cause.to_owned());
                unvisited.push((dependent, cause));
            }
        }
        causes
    }
}

/// Returns the mount without a claim to which the successor of a task must not write beside it.
fn fenced_mount<'a>(state: &State, task: &'a Task) -> Option<&'a Mount> {
    let mut mounts = volume_claims::named_volumes(&task.service_spec);
    sole_writer::awaited_mount(state, task, &task.service_spec)
        .or_else(|| mounts.find(|mount| volume_claims::is_exclusive(mount)))
}

/// Whether a service that waits does so only to remain the sole writer of shared storage.
pub(super) fn waits_as_sole_writer(state: &State, impact: &pb::ServiceImpact) -> bool {
    let services = state.services().by_name(&impact.name);
    let mut tasks = services.flat_map(|service| state.tasks().of_service(service.id));
    tasks.any(|task| {
        runs(state, task)
            && volume_claims::pinned_volume(state, task).is_none()
            && sole_writer::awaited_mount(state, task, &task.service_spec).is_some()
    })
}

/// Returns a host path that a service reads, if it moves to a node on which it did not run.
/// The cluster does not know which nodes have such a path.
fn unverified_path<'a>(
    state: &State,
    service: &'a Service,
    before: &[&Task],
    after: &[&Task],
) -> Option<&'a str> {
    let earlier_nodes: BTreeSet<_> = before.iter().map(|task| task.node_id).collect();
    if after.iter().all(|task| earlier_nodes.contains(&task.node_id)) {
        return None;
    }

    // The scheduler selects the nodes that have a path, once they have answered.
    let is_confirmed = |path: &str| {
        let mut nodes = after.iter().filter_map(|task| task.node_id);
        nodes.all(|node| {
            state.inventories().get(node).is_some_and(|found| found.paths.contains_key(path))
        })
    };

    let mounts = &service.spec.task.container()?.mounts;
    mounts
        .iter()
        .filter(|mount| mount.readonly && !mount.has_chosen_placement())
        .filter_map(|mount| match mount.kind {
            MountKind::Bind => Some(mount.source.as_str()),
            _ => mount.host_path(),
        })
        .find(|path| !host_path::is_system(path) && !is_confirmed(path))
}

fn runs(state: &State, task: &Task) -> bool {
    task.status.state == TaskState::Running
        && task.is_runnable()
        && task.node_id.is_some_and(|node| !state.is_node_lost(node))
}

fn running_tasks(state: &State) -> BTreeMap<ServiceId, Vec<&Task>> {
    let mut by_service = BTreeMap::<_, Vec<&Task>>::new();
    for task in state.tasks().iter().filter(|task| runs(state, task)) {
        if let Some(service) = task.service_id {
            by_service.entry(service).or_default().push(task);
        }
    }
    by_service
}
