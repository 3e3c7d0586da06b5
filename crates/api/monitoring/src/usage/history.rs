//! One hour of usage history for a machine and its tasks. The node keeps it, and the leader has a
//! copy.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use types::{ServiceId, TaskId};
use wire::swarm::v1 as pb;

use super::Reading;

const STEP_SECS: u64 = 30;
const STEPS: u32 = 120;

/// Maximum number of tasks on a node whose history is kept.
pub const SERIES_MAX: usize = 1_000;

/// Converts a monotonic time to the number of its step, an interval of [`STEP_SECS`]. The numbers
/// are offset by one hour, so that a new leader can store points from before its start.
fn step(now: Duration) -> u32 {
    u32::try_from(now.as_secs() / STEP_SECS + u64::from(STEPS)).unwrap_or(u32::MAX)
}

/// A compact sample, because each task has 120 of them.
#[derive(Debug, Clone, Copy)]
struct Point {
    step: u32,
    micro_cpus: u32,
    kibibytes: u32,
}

impl Point {
    fn new(step: u32, nano_cpus: u64, memory_bytes: u64) -> Self {
        let saturate = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
        Self {
            step,
            micro_cpus: saturate(nano_cpus / 1_000),
            kibibytes: saturate(memory_bytes >> 10),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Series {
    pub(super) service: Option<ServiceId>,
    points: VecDeque<Point>,
    /// The number of samples that are averaged in the last point.
    samples: u64,
}

impl Series {
    fn add(&mut self, step: u32, reading: Reading) {
        let new = Point::new(step, reading.nano_cpus, reading.memory_bytes);
        if let Some(last) = self.points.back_mut().filter(|last| last.step == step) {
            let weight = self.samples;
            let mean = |old: u32, new: u32| {
                let mean = (u64::from(old) * weight + u64::from(new)) / (weight + 1);
                u32::try_from(mean).unwrap_or(u32::MAX)
            };
            last.micro_cpus = mean(last.micro_cpus, new.micro_cpus);
            last.kibibytes = mean(last.kibibytes, new.kibibytes);
            self.samples += 1;
        } else {
            self.points.push_back(new);
            self.samples = 1;
        }
    }

    /// Imports points, but only for the steps that have no point yet.
    fn fill(&mut self, now: u32, points: &[pb::UsagePoint]) {
        let recent = points.iter().filter(|point| point.age < STEPS);
        for point in recent.take(STEPS as usize) {
            let new = Point::new(now - point.age, point.nano_cpus, point.memory_bytes);
            if let Err(index) = self.points.binary_search_by_key(&new.step, |point| point.step) {
                self.points.insert(index, new);
            }
        }
    }

    fn expire(&mut self, now: u32) {
        let count = self.points.partition_point(|point| point.step <= now - STEPS);
        self.points.drain(..count);
    }

    pub(super) fn points(&self, now: Duration) -> impl Iterator<Item = pb::UsagePoint> + '_ {
        let now = step(now);
        let points = self.points.iter().map(move |point| pb::UsagePoint {
            age: now.saturating_sub(point.step),
            nano_cpus: u64::from(point.micro_cpus) * 1_000,
            memory_bytes: u64::from(point.kibibytes) << 10,
        });
        points.filter(|point| point.age < STEPS)
    }
}

/// The last hour of one machine and its tasks.
#[derive(Debug, Default)]
pub struct History {
    pub(super) machine: Series,
    pub(super) tasks: BTreeMap<TaskId, Series>,
}

impl History {
    /// Adds a sample of the machine.
    pub fn add_machine(&mut self, now: Duration, reading: Reading) {
        self.machine.add(step(now), reading);
    }

    /// Adds a sample of a task.
    pub fn add_task(
        &mut self,
        now: Duration,
        id: TaskId,
        service: Option<ServiceId>,
        reading: Reading,
    ) {
        let series = self.tasks.entry(id).or_default();
        series.service = service;
        series.add(step(now), reading);
    }

    /// Drops points older than an hour, and the least recently active tasks beyond `series_max`.
    pub fn trim(&mut self, now: Duration, series_max: usize) {
        self.machine.expire(step(now));
        self.tasks.retain(|_, series| {
            series.expire(step(now));
            !series.points.is_empty()
        });

        let excess = self.tasks.len().saturating_sub(series_max);
        if excess > 0 {
            let last = |series: &Series| series.points.back().map(|point| point.step);
            let mut order: Vec<_> =
                self.tasks.iter().map(|(id, series)| (last(series), *id)).collect();
            order.sort_unstable();
            for (_, id) in &order[..excess] {
                self.tasks.remove(id);
            }
        }
    }

    /// Exports all series, for a new leader.
    pub fn export(&self, now: Duration) -> Vec<pb::UsageSeries> {
        let to_message = |task_id, series: &Series| pb::UsageSeries {
            task_id,
            service_id: series.service.map(|id| id.to_string()).unwrap_or_default(),
            points: series.points(now).collect(),
        };
        let tasks = self.tasks.iter().map(|(id, series)| to_message(id.to_string(), series));
        tasks.chain([to_message(String::new(), &self.machine)]).collect()
    }

    pub(super) fn import(&mut self, now: Duration, messages: &[pb::UsageSeries]) {
        for message in messages.iter().take(SERIES_MAX + 1) {
            // The series of the machine has an empty task ID.
            let series = match message.task_id.parse() {
                Ok(task) => self.tasks.entry(task).or_default(),
                Err(_) => &mut self.machine,
            };
            series.service = message.service_id.parse().ok();
            series.fill(step(now), &message.points);
        }
    }
}
