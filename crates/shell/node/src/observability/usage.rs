//! Samples the CPU and memory usage of this machine and its tasks, keeps an hour of history, and
//! reports the usage and the free disk space to the leader.

mod kernel;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::Processes;
use kernel::{Cgroup, Counters};
use monitoring::usage::{History, PERIOD, Reading, SERIES_MAX};
use rpc::v1::usage_client::UsageClient;
use tokio::sync::watch;
use tonic::transport::Channel;
use types::{Task, TaskId};
use wire::swarm::v1::UsageReport;

use super::doctor;
use crate::config::NodeConfig;

/// The time between two measurements of the disk, each of which asks the engine for its directory.
const DISK_PERIOD: Duration = Duration::from_secs(60);

/// Samples and reports until the future is dropped. Sampling continues while there is no session.
pub(crate) async fn run(
    config: Arc<NodeConfig>,
    processes: Processes,
    session: watch::Receiver<Option<Channel>>,
) -> ! {
    let executor = &config.executor;
    // The processes of a remote engine or a simulation are not on this machine.
    if !executor.is_local() {
        std::future::pending::<!>().await;
    }

    let mut sampler = Sampler { are_containers: executor.name() == "docker", ..Sampler::default() };
    let start = Instant::now();
    let mut wants_history = false;
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut disk = None;
    let mut disk_due = start;

    loop {
        ticks.tick().await;
        if disk_due <= Instant::now() {
            disk = Box::pin(doctor::data_disk(&config)).await;
            disk_due = Instant::now() + DISK_PERIOD;
        }
        let tasks = processes.list().await;
        let mut report = manager::blocking(|| sampler.sample(start.elapsed(), &tasks));

        let Some(channel) = session.borrow().clone() else {
            continue;
        };
        report.disk.clone_from(&disk);
        if wants_history {
            report.history = sampler.history.export(start.elapsed());
        }

        let mut client = UsageClient::new(channel);
        match tokio::time::timeout(PERIOD, Box::pin(client.report(report))).await {
            Ok(Ok(answer)) => wants_history = answer.get_ref().wants_history,
            Ok(Err(status)) => tracing::debug!(error = status.message(), "cannot report usage"),
            Err(_) => tracing::debug!("cannot report usage in time"),
        }
    }
}

/// Holds the counters of the last sample, from which the next one computes rates.
#[derive(Default)]
struct Sampler {
    are_containers: bool,
    sampled_at: Duration,
    machine: Option<Counters>,
    tasks: BTreeMap<TaskId, Counters>,
    history: History,
}

impl Sampler {
    fn sample(&mut self, now: Duration, tasks: &[(Arc<Task>, i32)]) -> UsageReport {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.sampled_at, now));
        let mut report = UsageReport::default();

        let machine = kernel::machine(Path::new("/"));
        if let Some(reading) = usage_between(self.machine, machine, elapsed) {
            self.history.add_machine(now, reading);
            // Unlike a task's sample, the machine's has no ID.
            report.machine = Some(reading.of(&""));
        }
        self.machine = machine;

        let previous = std::mem::take(&mut self.tasks);
        let sessions = if self.are_containers || tasks.is_empty() {
            BTreeMap::new()
        } else {
            kernel::sessions(Path::new("/"))
        };
        for (task, pid) in tasks {
            let counters = if self.are_containers {
                Cgroup::of(Path::new("/"), *pid).and_then(|group| group.read())
            } else {
                sessions.get(pid).copied()
            };
            if let Some(counters) = counters {
                self.tasks.insert(task.id, counters);
            }
            if let Some(reading) = usage_between(previous.get(&task.id).copied(), counters, elapsed)
            {
                self.history.add_task(now, task.id, task.service_id, reading);
                report.tasks.push(reading.of(&task.id));
            }
        }

        self.history.trim(now, SERIES_MAX);
        report
    }
}

/// Returns the usage between two samples, or `None` if one is missing or the counter decreased.
fn usage_between(
    old: Option<Counters>,
    new: Option<Counters>,
    elapsed: Duration,
) -> Option<Reading> {
    let used = new?.cpu_ns.checked_sub(old?.cpu_ns)?;
    let nano_cpus = (u128::from(used) * 1_000_000_000).checked_div(elapsed.as_nanos())?;
    Some(Reading { nano_cpus: nano_cpus.try_into().ok()?, memory_bytes: new?.memory_bytes })
}
