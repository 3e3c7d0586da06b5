//! Checks that an undisturbed cluster has reached its desired state (L1, O10, O11).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::State;
use types::defaults::TASK_HISTORY_RETENTION_LIMIT;
use types::service::{FailureAction, PortConfig, Protocol, PublishMode, UpdateState};
use types::task::RestartCondition;
use types::{
    Availability, Node, NodeId, NodeState, Service, ServiceMode, SlotKey, Task, TaskId, TaskState,
};

use crate::slots::{is_absent_replica, is_standby, may_start_first, workload_differs};
use crate::stops::may_displace;
use crate::{Verdict, members, must};

/// The records that a slot may keep beyond the history limit and its restart attempts: the newest
/// two, and the three that an update monitors.
const RECORDS_NEEDED_MAX: usize = 5;

/// L1: exactly the desired tasks run, and every waiting task has a reason that users can see.
///
/// # Errors
/// Returns the first task or service that has not converged.
pub fn check_converged(state: &State) -> Verdict {
    for task in state.tasks().iter() {
        let live = task.service_id.is_none_or(|s| state.services().contains(s));
        let lost = || is_lost(state, task);
        must!(
            live || lost(),
            "L1",
            "task {} of a removed service is still there, {} and wanted {}",
            task.id,
            task.status.state,
            task.desired_state
        );
        let stuck = task.desired_state > TaskState::Complete && task.is_active();
        must!(
            !stuck || lost(),
            "L1",
            "task {} is {} and was told to stop",
            task.id,
            task.status.state
        );
        check_placement(state, task)?;
    }
    state.services().iter().try_for_each(|s| service(state, s))
}

/// Checks that a running task's node is not drained, and satisfies the task's or the service's
/// constraints. Paused nodes are exempt. With start-first, a task may stay on a drained node while
/// its replacement waits for capacity, or has used up its attempts.
fn check_placement(state: &State, task: &Task) -> Verdict {
    let node = task.node_id.and_then(|n| state.nodes().get(n));
    let Some(node) = node.filter(|n| n.status.state == NodeState::Ready) else {
        return Ok(());
    };
    let runs = task.status.state == TaskState::Running && task.is_runnable();
    let service = task.service_id.and_then(|s| state.services().get(s));
    let beside = |t: &&Arc<Task>| t.id != task.id && SlotKey::of(t) == SlotKey::of(task);
    let kept = |s: &Arc<Service>| {
        let slot: Vec<_> = state.tasks().of_service(s.id).filter(beside).collect();
        let tried = |t: &Task| {
            let like = !workload_differs(&t.service_spec, &task.service_spec);
            like && t.meta.created_at >= task.meta.created_at && ended_permanently(t, &slot)
        };
        may_start_first(s) && slot.iter().any(|t| t.is_runnable() || tried(t))
    };
    let drained =
        node.effective_availability() == Availability::Drain && !service.is_some_and(kept);
    let specs = service.map(|s| &s.spec.task).into_iter();
    let mut specs = specs.chain([task.spec()]);
    let fits = node.effective_availability() == Availability::Pause
        || specs.any(|s| constraint::check_all(&constraints(s), node));
    must!(
        !runs || (fits && !drained) || service.is_some_and(|s| members::has_member_away(state, s)),
        "L1",
        "task {} runs on node {}, which is {} and where it does not belong",
        task.id,
        node.id,
        node.effective_availability().name()
    );
    Ok(())
}

/// O3: once the pipeline is idle, no task remains on a node that no longer fits it. Tasks that an
/// update has yet to replace are exempt, because an intermediate spec may have allowed the node.
///
/// # Errors
/// The first task that should have been evicted.
pub fn nothing_misplaced(state: &State) -> Verdict {
    // A member of a set waits for its turn. L1 checks that it leaves in the end.
    for service in state.services().iter().filter(|s| !types::members::is_member(&s.spec)) {
        let asked = constraints(&service.spec.task);
        let tasks = state.tasks().of_service(service.id);
        // The task's own constraints held when it was assigned. If they fail now as well as the
        // service's, the node has changed, and the task must be evicted.
        let moved = |t: &Task, n: &Node| {
            let own = constraints(t.spec());
            !constraint::check_all(&asked, n) && !constraint::check_all(&own, n)
        };
        let status = service.update_status.as_ref();
        let over = status.is_none_or(|s| s.state.is_over());
        let due = |t: &&Arc<Task>| over || t.spec_version == Some(service.spec_version);
        let live = tasks.filter(|t| !asked.is_empty() && t.is_active() && t.is_runnable());
        for task in live.filter(due) {
            let node = task.node_id.and_then(|n| state.nodes().get(n));
            let is_enforced = |n: &Node| {
                n.status.state == NodeState::Ready
                    && n.effective_availability() != Availability::Pause
            };
            let node = node.filter(|n| is_enforced(n) && moved(task, n));
            must!(
                node.is_none(),
                "O3",
                "task {} is left on node {}, which no longer fits {asked:?}",
                task.id,
                node.map(|n| n.id.to_string()).unwrap_or_default()
            );
        }
    }
    Ok(())
}

fn is_lost(state: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|n| state.nodes().get(n));
    task.node_id.is_some() && node.is_none_or(|n| n.status.state == NodeState::Down)
}

fn service(state: &State, service: &Arc<Service>) -> Verdict {
    let mut slots: BTreeMap<SlotKey, Vec<&Arc<Task>>> = BTreeMap::new();
    for task in state.tasks().of_service(service.id) {
        let run = service.job_status.map(|j| j.iteration);
        let past = service.spec.mode.is_job() && task.job_iteration != run;
        must!(
            !past
                || !task.is_runnable()
                || service.spec.options.schedule.is_some()
                || is_lost(state, task),
            "L1",
            "task {} of an earlier run of job {} is {}, wanted {}",
            task.id,
            service.id,
            task.status.state,
            task.desired_state
        );
        if !past && task.desired_state < TaskState::Remove {
            slots.entry(SlotKey::of(task)).or_default().push(task);
        }
    }
    if service.spec.options.stopped.is_some() {
        let is_idle = slots.values().flatten().all(|task| !task.is_runnable());
        must!(is_idle, "L1", "service {} is stopped, and still has a task", service.id);
        return check_update_ended(state, service);
    }

    let (mut taken, mut waiting) = (0, 0u64);
    let mut free = BTreeSet::new();
    for (key, tasks) in &slots {
        match classify_slot(state, service, *key, tasks)? {
            SlotCondition::Taken => taken += 1,
            SlotCondition::Waiting => waiting += 1,
            SlotCondition::Free => drop(free.insert(*key)),
        }
    }
    let id = service.id;
    match service.spec.mode {
        ServiceMode::Replicated { replicas } => must!(
            taken + waiting == replicas,
            "L1",
            "service {id} has {taken} and {waiting} of {replicas} slots, update {:?}",
            service.update_status
        ),
        ServiceMode::ReplicatedJob { total_completions, .. } => must!(
            taken == total_completions || waiting > 0,
            "L1",
            "job {id} has {taken} of {total_completions} completions"
        ),
        ServiceMode::Global | ServiceMode::GlobalJob => {
            for node in state.nodes().iter().filter(|n| belongs(n, service)) {
                let key = SlotKey::Node(node.id);
                must!(
                    slots.contains_key(&key) && !free.contains(&key),
                    "L1",
                    "service {id} has no task on node {}",
                    node.id
                );
            }
        }
    }
    if waiting > 0 {
        // The update waits for capacity, or times out (see `updates_timed_out`).
        return Ok(());
    }
    check_update_ended(state, service)
}

/// Whether an update or a rollback of any service is under way.
pub fn is_updating(state: &State) -> bool {
    state.services().iter().any(|s| updates(s))
}

fn updates(service: &Service) -> bool {
    let status = service.update_status.as_ref().map(|s| s.state);
    let open = [UpdateState::Updating, UpdateState::RollbackStarted];
    status.is_some_and(|s| open.contains(&s))
}

/// L1: no update is still running after its progress deadline. Updates with failure action
/// `continue` have no deadline.
///
/// # Errors
/// The first update that should be over.
pub fn updates_timed_out(state: &State) -> Verdict {
    let has_no_deadline = |s: &Service| {
        let rolls_back =
            s.update_status.as_ref().map(|u| u.state) == Some(UpdateState::RollbackStarted);
        let config = if rolls_back { s.spec.rollback } else { s.spec.update };
        config.unwrap_or_default().failure_action == FailureAction::Continue
    };
    let mut over = state.services().iter().filter(|s| !has_no_deadline(s));
    over.try_for_each(|s| check_update_ended(state, s))
}

/// Checks that the service's update has ended.
fn check_update_ended(state: &State, service: &Service) -> Verdict {
    let tasks: Vec<_> = state.tasks().of_service(service.id).collect();
    let may_wait = members::has_member_away(state, service)
        || tasks.iter().any(|task| crate::volumes::is_away_with_own_data(state, task));
    must!(
        !updates(service) || may_wait,
        "L1",
        "the update of service {} to spec {} does not end: {:?}{}",
        service.id,
        service.spec_version,
        service.update_status,
        crate::slots::describe(&tasks)
    );
    Ok(())
}

/// Whether a global service must have a task on the node.
fn belongs(node: &Node, service: &Service) -> bool {
    node.status.state == NodeState::Ready
        && node.effective_availability() == Availability::Active
        && constraint::check_all(&constraints(&service.spec.task), node)
}

pub(crate) fn constraints(spec: &types::TaskSpec) -> Vec<String> {
    let placement = spec.placement.iter().flat_map(|p| &p.constraints);
    placement.cloned().collect()
}

/// Returns the total reservations of tasks, in nano CPUs and bytes of memory.
pub(crate) fn reserved<'a>(tasks: impl Iterator<Item = &'a Task>) -> (i64, i64) {
    let each = tasks.filter_map(|t| t.spec().reservations());
    each.fold((0, 0), |(cpus, memory), r| (cpus + r.nano_cpus, memory + r.memory_bytes))
}

/// The state of a converged slot.
enum SlotCondition {
    /// Its task is running, or has ended and will not restart.
    Taken,
    /// Its task is unschedulable, and reports why.
    Waiting,
    /// It has no task.
    Free,
}

/// Classifies a slot. Fails if it has not converged.
fn classify_slot(
    state: &State,
    service: &Service,
    key: SlotKey,
    tasks: &[&Arc<Task>],
) -> Result<SlotCondition, crate::Violation> {
    let wanted: Vec<_> = tasks.iter().filter(|t| t.is_runnable()).collect();
    let is_job = service.spec.mode.is_job();
    if is_job && tasks.iter().any(|t| t.status.state == TaskState::Complete) {
        must!(
            wanted.is_empty(),
            "L1",
            "completed slot {key:?} of job {} still has a task",
            service.id
        );
        return Ok(SlotCondition::Taken);
    }
    let Some(task) = wanted.first() else {
        let done = tasks.iter().any(|t| ended_permanently(t, tasks) || lost_permanently(state, t));
        return Ok(if done { SlotCondition::Taken } else { SlotCondition::Free });
    };
    if let Some(kept) = wanted.iter().find(|t| t.is_active() && is_lost(state, t)) {
        if gets_no_replacement(kept) {
            return Ok(SlotCondition::Taken);
        }
        must!(
            crate::volumes::may_be_kept(state, kept)
                || members::may_be_kept(state, kept)
                || awaits_replacement(state, service, tasks),
            "L1",
            "task {} is kept on a node that is down, although another could run it",
            kept.id
        );
        return Ok(SlotCondition::Waiting);
    }
    let waits = |t: &Arc<Task>| must_wait(state, service, t);
    let may_be_two = may_start_first(service) || wanted.iter().any(|t| is_standby(t, tasks));
    if wanted.len() == 2
        && may_be_two
        && (wanted.iter().any(|t| waits(t)) || members::has_member_away(state, service))
    {
        // The old task keeps running until there is capacity for the new one.
        return Ok(SlotCondition::Waiting);
    }
    must!(
        wanted.len() == 1,
        "L1",
        "slot {key:?} of service {} has several tasks:{}",
        service.id,
        crate::slots::describe(tasks)
    );
    if task.status.state == TaskState::Running && task.desired_state == TaskState::Running {
        return Ok(SlotCondition::Taken);
    }
    must!(
        waits(task),
        "L1",
        "task {} in slot {key:?} of service {} is {}, wanted {}: {} {}",
        task.id,
        service.id,
        task.status.state,
        task.desired_state,
        task.status.message,
        task.status.err
    );
    must!(!task.status.err.is_empty(), "L1", "task {} waits without saying why", task.id);
    Ok(SlotCondition::Waiting)
}

/// Whether a task cannot be allocated or placed.
fn must_wait(state: &State, service: &Service, task: &Task) -> bool {
    match task.status.state {
        TaskState::Pending => !a_node_fits(state, task),
        TaskState::New => a_port_is_taken(state, service) || a_dependency_is_unmet(state, task),
        _ => false,
    }
}

/// Whether a slot keeps an absent replica, whose replacement must wait or is out of attempts.
fn awaits_replacement(state: &State, service: &Service, slot: &[&Arc<Task>]) -> bool {
    let Some(original) = slot.iter().find(|task| is_absent_replica(state, task)) else {
        return false;
    };
    let mut later = slot.iter().filter(|task| task.meta.created_at > original.meta.created_at);
    later.any(|task| {
        (task.is_runnable() && must_wait(state, service, task)) || ended_permanently(task, slot)
    })
}

/// Whether a task stays on a node that is down, because nothing would take its place.
fn gets_no_replacement(task: &Task) -> bool {
    let mode = task.service_spec.mode;
    let policy = task.spec().restart.clone().unwrap_or_default();
    let is_last =
        policy.condition == RestartCondition::None && task.status.state == TaskState::Running;
    !mode.is_job() && (mode.is_global() || is_last)
}

/// Whether the restart policy leaves an ended task unreplaced. With a restart window, the records
/// of earlier attempts may have been deleted, so a single exit counts as using up all attempts.
fn ended_permanently(task: &Task, slot: &[&Arc<Task>]) -> bool {
    let policy = task.spec().restart.clone().unwrap_or_default();
    let by_itself = |t: &Task| {
        let ended = [TaskState::Complete, TaskState::Failed, TaskState::Rejected];
        ended.contains(&t.status.state)
    };
    let condition = match policy.condition {
        RestartCondition::None => true,
        RestartCondition::OnFailure => task.status.state == TaskState::Complete,
        RestartCondition::Any => false,
    };
    let same = |t: &Task| by_itself(t) && t.spec_version == task.spec_version;
    let ends = slot.iter().filter(|t| same(t)).count() as u64;
    let windowed = policy.window.is_some_and(|w| !w.is_zero());
    let used_up = policy.max_attempts > 0 && (windowed || ends > policy.max_attempts);
    task.status.state.is_terminal() && (condition || (by_itself(task) && used_up))
}

/// Whether a task that was lost with its node may not be replaced.
fn lost_permanently(state: &State, task: &Task) -> bool {
    let policy = task.spec().restart.clone().unwrap_or_default();
    task.has_unknown_outcome()
        || (is_lost(state, task) && policy.condition == RestartCondition::None)
}

/// Whether another service has a port of the routing mesh that this one asks for.
fn a_port_is_taken(state: &State, service: &Service) -> bool {
    let asked = service.spec.endpoint.iter().flat_map(|e| &e.ports);
    let mut mesh = asked.filter(|p| p.publish_mode == PublishMode::Ingress && p.published_port > 0);
    let holds = |s: &Arc<Service>, port: &PortConfig| {
        let mut given = s.endpoint.iter().flat_map(|e| &e.ports);
        let same =
            |p: &PortConfig| (p.protocol, p.published_port) == (port.protocol, port.published_port);
        s.id != service.id && given.any(same)
    };
    mesh.any(|port| state.services().iter().any(|s| holds(s, port)))
}

/// Whether a service that the task depends on is missing, or has too few tasks that meet the
/// condition.
fn a_dependency_is_unmet(state: &State, task: &Task) -> bool {
    let is_met = |other: &Arc<Service>| {
        let run = other.job_status.map(|job| job.iteration);
        let tasks = state.tasks().of_service(other.id);
        let (wanted, have) = match other.spec.mode {
            ServiceMode::Replicated { replicas } => {
                let runs = |t: &Task| t.status.state == TaskState::Running && t.is_runnable();
                (replicas, tasks.filter(|t| runs(t) && !is_lost(state, t)).count())
            }
            ServiceMode::ReplicatedJob { total_completions, .. } => {
                let done = tasks.filter(|t| t.status.state == TaskState::Complete);
                (total_completions, done.filter(|t| t.job_iteration == run).count())
            }
            ServiceMode::Global | ServiceMode::GlobalJob => return true,
        };
        have as u64 >= wanted
    };
    let mut all = task.service_spec.options.depends_on.iter();
    all.any(|one| !state.services().by_name(&one.service).any(is_met))
}

/// Whether any node could take the task, if necessary by preemption.
fn a_node_fits(state: &State, task: &Task) -> bool {
    let constraints = constraints(task.spec());
    state.nodes().iter().any(|node| {
        let bound = task.node_id.is_none_or(|n| n == node.id);
        let open = node.accepts_tasks() && constraint::check_all(&constraints, node);
        bound
            && open
            && members::is_free(state, task, node.id)
            && crate::volumes::allow(state, task, node)
            && has_capacity(state, node, task)
    })
}

fn has_capacity(state: &State, node: &Node, task: &Task) -> bool {
    let Some(has) = node.description.as_ref().map(|d| &d.resources) else {
        return true;
    };
    let stays = |t: &&Arc<Task>| t.is_active() && !may_displace(state, task, t);
    let there = state.tasks().on_node(node.id).filter(stays);
    let (cpus, memory) = reserved(there.map(Arc::as_ref).chain([task]));
    let wanted = host_ports(task);
    let taken = |t: &Arc<Task>| stays(&t) && t.id != task.id && clash(&host_ports(t), &wanted);
    if state.tasks().on_node(node.id).any(taken) {
        return false;
    }
    let max = task.spec().placement.as_ref().map_or(0, |p| p.max_replicas);
    let of_service = state.tasks().on_node(node.id);
    let of_service = of_service.filter(|t| t.is_runnable() && t.service_id == task.service_id);
    let fits = cpus <= has.nano_cpus && memory <= has.memory_bytes;
    fits && (max == 0 || (of_service.count() as u64) < max)
}

/// Ports that a task publishes on its node.
pub(crate) fn host_ports(task: &Task) -> Vec<(Protocol, u32)> {
    let allocated = task.endpoint.iter().flat_map(|e| &e.ports);
    let declared = task.service_spec.endpoint.iter().flat_map(|e| &e.ports);
    let ports: Vec<_> =
        if task.endpoint.is_some() { allocated.collect() } else { declared.collect() };
    let host = |p: &&PortConfig| p.publish_mode == PublishMode::Host && p.published_port != 0;
    ports.into_iter().filter(host).map(|p| (p.protocol, p.published_port)).collect()
}

/// Whether two tasks want the same port.
pub(crate) fn clash(one: &[(Protocol, u32)], two: &[(Protocol, u32)]) -> bool {
    one.iter().any(|port| two.contains(port))
}

/// O10: each slot has a bounded number of records. Tasks on a node that is down do not count,
/// because their records stay until the node reports or they are orphaned.
///
/// # Errors
/// Returns the first slot that has too many task records.
pub fn history_is_bounded(state: &State) -> Verdict {
    let limit = state
        .cluster()
        .map_or(TASK_HISTORY_RETENTION_LIMIT, |c| c.spec.task_history_retention_limit);
    let Ok(limit) = usize::try_from(limit) else {
        return Ok(());
    };
    let down = |id| {
        let node = state.nodes().get(id);
        node.is_some_and(|n| n.status.state == NodeState::Down)
    };
    let may_run_unseen = |t: &Task| t.is_active() && t.node_id.is_some_and(down);
    let mut counts: BTreeMap<_, (usize, u64)> = BTreeMap::new();
    for task in state.tasks().iter().filter(|t| !may_run_unseen(t)) {
        let policy = task.spec().restart.as_ref();
        let attempts = policy.map_or(0, |p| p.max_attempts);
        let slot = counts.entry((task.service_id, SlotKey::of(task)));
        let (count, most) = slot.or_default();
        *count += 1;
        *most = (*most).max(attempts);
    }
    for ((service, key), (count, attempts)) in counts {
        let attempts = usize::try_from(attempts).unwrap_or(usize::MAX);
        let max = limit.saturating_add(attempts).saturating_add(RECORDS_NEEDED_MAX);
        must!(
            count <= max,
            "O10",
            "{count} records in slot {key:?} of service {service:?}, {max} are enough"
        );
    }
    Ok(())
}

/// O11: returns the tasks whose containers should be running on a converged node.
pub fn must_run(state: &State, node: NodeId) -> BTreeSet<TaskId> {
    let there = state.tasks().on_node(node);
    let running = there.filter(|t| t.status.state == TaskState::Running);
    running.filter(|t| t.desired_state <= TaskState::Complete).map(|t| t.id).collect()
}
