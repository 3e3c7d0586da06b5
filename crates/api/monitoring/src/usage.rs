//! CPU, memory and disk space in use, as the leader knows them from the reports of nodes.
//!
//! Times are durations on a monotonic clock.

mod history;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::State;
use types::{NodeId, ServiceId, TaskId};
use wire::swarm::v1 as pb;

pub use history::{History, SERIES_MAX};

/// Time between two samples of a node.
pub const PERIOD: Duration = Duration::from_secs(5);

/// How long a report stays valid.
const VALIDITY: Duration = Duration::from_secs(15);

/// Maximum number of tasks whose history the leader keeps, at 1.5 KiB each.
const CLUSTER_SERIES_MAX: usize = 20_000;

/// Maximum number of tasks in a response.
const TASKS_MAX: usize = 10_000;

/// One sample of resource usage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reading {
    /// The mean CPU usage since the previous sample; 10^9 is one core.
    pub nano_cpus: u64,
    /// The memory in use, excluding the page cache that the kernel can drop.
    pub memory_bytes: u64,
}

impl Reading {
    /// Converts the sample to a message about the object with this ID.
    pub fn of(self, id: &dyn ToString) -> pb::UsageReading {
        pb::UsageReading {
            id: id.to_string(),
            nano_cpus: self.nano_cpus,
            memory_bytes: self.memory_bytes,
        }
    }

    fn read(message: &pb::UsageReading) -> Self {
        Self { nano_cpus: message.nano_cpus, memory_bytes: message.memory_bytes }
    }
}

#[derive(Debug)]
struct TaskUsage {
    service: Option<ServiceId>,
    reading: Reading,
}

#[derive(Debug, Default)]
struct NodeUsage {
    reported_at: Option<Duration>,
    machine: Option<Reading>,
    disk: Option<pb::DiskUsage>,
    tasks: BTreeMap<TaskId, TaskUsage>,
    history: History,
}

impl NodeUsage {
    fn is_current(&self, now: Duration) -> bool {
        self.reported_at.is_some_and(|reported_at| now <= reported_at + VALIDITY)
    }
}

/// What all nodes have reported.
#[derive(Debug, Default)]
pub struct Usage {
    nodes: BTreeMap<NodeId, NodeUsage>,
}

impl Usage {
    /// Records the report of a node, ignoring the tasks of other nodes.
    pub fn report(
        &mut self,
        state: &State,
        now: Duration,
        node: NodeId,
        report: &pb::UsageReport,
    ) -> pb::ReportUsageResponse {
        if self.nodes.len() > state.nodes().len() {
            self.nodes.retain(|id, _| state.nodes().contains(*id));
        }

        let usage = self.nodes.entry(node).or_default();
        let wants_history = !usage.is_current(now) && report.history.is_empty();

        usage.reported_at = Some(now);
        usage.machine = report.machine.as_ref().map(Reading::read);
        usage.disk = report.disk.as_ref().map(|disk| pb::DiskUsage {
            node_id: node.to_string(),
            total_bytes: disk.total_bytes,
            free_bytes: disk.free_bytes,
        });
        if let Some(reading) = usage.machine {
            usage.history.add_machine(now, reading);
        }

        usage.tasks.clear();
        for sample in &report.tasks {
            let task = sample.id.parse().ok().and_then(|id| state.tasks().get(id));
            if let Some(task) = task.filter(|task| task.node_id == Some(node)) {
                let service = task.service_id;
                let reading = Reading::read(sample);
                usage.tasks.insert(task.id, TaskUsage { service, reading });
                usage.history.add_task(now, task.id, service, reading);
            }
        }

        usage.history.import(now, &report.history);
        let share = CLUSTER_SERIES_MAX / state.nodes().len().max(1);
        usage.history.trim(now, share.min(SERIES_MAX));

        pb::ReportUsageResponse { wants_history }
    }

    /// Returns a task's latest sample, unless its node's report has expired.
    pub fn task(&self, now: Duration, node: NodeId, task: TaskId) -> Option<Reading> {
        let usage = self.nodes.get(&node).filter(|usage| usage.is_current(now))?;
        usage.tasks.get(&task).map(|task| task.reading)
    }

    /// Answers `Usage.Get`.
    pub fn get(&self, now: Duration, request: &pb::GetUsageRequest) -> pb::GetUsageResponse {
        let scope = Scope::of(request);
        let mut answer = pb::GetUsageResponse::default();
        let mut services = BTreeMap::<_, Reading>::new();
        let mut tasks = Vec::new();

        for (node, usage) in self.nodes.iter().filter(|(_, usage)| usage.is_current(now)) {
            answer.nodes.extend(usage.machine.map(|machine| machine.of(node)));
            answer.disks.extend(usage.disk.clone());
            for (&task, &TaskUsage { service, reading }) in &usage.tasks {
                if let Some(service) = service {
                    let sum = services.entry(service).or_default();
                    sum.nano_cpus = sum.nano_cpus.saturating_add(reading.nano_cpus);
                    sum.memory_bytes = sum.memory_bytes.saturating_add(reading.memory_bytes);
                }
                if request.tasks_max > 0 && scope.includes(*node, task, service) {
                    tasks.push((task, reading));
                }
            }
        }

        tasks.sort_by_key(|(_, reading)| Reverse(reading.nano_cpus));
        tasks.truncate(TASKS_MAX.min(request.tasks_max as usize));
        answer.tasks = tasks.iter().map(|(id, reading)| reading.of(id)).collect();
        answer.services = services.iter().map(|(id, sum)| sum.of(id)).collect();
        if request.history {
            answer.history = self.history(now, scope);
        }
        answer
    }

    fn history(&self, now: Duration, scope: Scope) -> Vec<pb::UsagePoint> {
        let mut sums = BTreeMap::<u32, pb::UsagePoint>::new();
        let mut add = |point: pb::UsagePoint| {
            let sum = sums.entry(point.age).or_default();
            sum.age = point.age;
            sum.nano_cpus += point.nano_cpus;
            sum.memory_bytes += point.memory_bytes;
        };

        for (&node, NodeUsage { history, .. }) in &self.nodes {
            match scope {
                Scope::Node(id) if id != Some(node) => {}
                Scope::Cluster | Scope::Node(_) => history.machine.points(now).for_each(&mut add),
                Scope::Service(_) | Scope::Task(_) => {
                    for (&task, series) in &history.tasks {
                        if scope.includes(node, task, series.service) {
                            series.points(now).for_each(&mut add);
                        }
                    }
                }
            }
        }

        // Drop the newest point. Its sum is too low until all nodes have reported in its interval.
        if sums.len() > 1 {
            sums.remove(&0);
        }
        sums.into_values().rev().collect()
    }
}

/// What a request is about. An invalid ID matches nothing.
#[derive(Clone, Copy)]
enum Scope {
    Cluster,
    Node(Option<NodeId>),
    Service(Option<ServiceId>),
    Task(Option<TaskId>),
}

impl Scope {
    fn of(request: &pb::GetUsageRequest) -> Self {
        match (&*request.node_id, &*request.service_id, &*request.task_id) {
            ("", "", "") => Self::Cluster,
            (node, "", "") => Self::Node(node.parse().ok()),
            (_, service, "") => Self::Service(service.parse().ok()),
            (_, _, task) => Self::Task(task.parse().ok()),
        }
    }

    fn includes(self, node: NodeId, task: TaskId, service: Option<ServiceId>) -> bool {
        match self {
            Self::Cluster => true,
            Self::Node(id) => id == Some(node),
            Self::Service(id) => id.is_some() && id == service,
            Self::Task(id) => id == Some(task),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cores(count: u64) -> Reading {
        Reading { nano_cpus: count * 1_000_000_000, memory_bytes: 1 << 20 }
    }

    #[test]
    fn new_leader_imports_node_history_despite_different_clocks() {
        let (mut own, secs) = (History::default(), Duration::from_secs);
        for at in (0..7_200).step_by(5) {
            own.add_machine(secs(at), cores(if at % 10 == 0 { 3 } else { 1 }));
            own.trim(secs(at), SERIES_MAX);
        }
        let (mut leader, state) = (Usage::default(), State::default());
        let mut report =
            pb::UsageReport { tasks: vec![cores(1).of(&TaskId::MIN)], ..<_>::default() };
        let answer = leader.report(&state, secs(1), NodeId::MIN, &report);
        assert!(answer.wants_history);
        report.history = own.export(secs(7_199));
        let answer = leader.report(&state, secs(6), NodeId::MIN, &report);
        assert!(!answer.wants_history);
        // The task does not belong to that node.
        assert_eq!(leader.task(secs(6), NodeId::MIN, TaskId::MIN), None);
        let points = leader.history(secs(6), Scope::Cluster);
        assert_eq!((points.len(), points[0].age), (119, 119));
        let is_mean = |p: &pb::UsagePoint| p.nano_cpus.abs_diff(2_000_000_000) < 10_000;
        assert!(points.iter().all(is_mean));
        assert_eq!(leader.history(secs(4_000), Scope::Cluster), []);
    }

    #[test]
    fn usage_expires_when_a_node_stops_reporting() {
        let (mut leader, secs) = (Usage::default(), Duration::from_secs);
        let report = pb::UsageReport {
            machine: Some(cores(1).of(&"")),
            disk: Some(<_>::default()),
            ..<_>::default()
        };
        leader.report(&State::default(), secs(0), NodeId::MIN, &report);
        let nodes = |at| leader.get(secs(at), &<_>::default()).nodes.len();
        assert_eq!((nodes(15), nodes(16)), (1, 0));
        let disks = |at| leader.get(secs(at), &<_>::default()).disks;
        assert_eq!(disks(15)[0].node_id, NodeId::MIN.to_string());
        assert_eq!(disks(16), []);
    }
}
