//! Seeded traffic for a route whose requests are all assigned by lot.

use types::Entropy;
use types::entropy::SeededEntropy;

use super::*;

const SEEDS: u64 = 20;
const REQUESTS_PER_SECOND: u32 = 30;
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

#[derive(Clone, Default)]
struct Task {
    tally: Tally,
    is_failing: bool,
    ejected_until: Duration,
}

struct Site {
    entropy: SeededEntropy,
    detector: Detector,
    tasks: Vec<Task>,
    now: Duration,
    /// The length of each ejection so far, in seconds.
    ejections: Vec<u64>,
}

impl Site {
    fn new(seed: u64, tasks: usize) -> Self {
        Self {
            entropy: SeededEntropy::new(seed),
            detector: Detector::default(),
            tasks: vec![Task::default(); tasks],
            now: Duration::ZERO,
            ejections: Vec::new(),
        }
    }

    /// Sends a request, which fails if the page or its task is broken. Returns whether it failed.
    fn request(&mut self, is_broken_page: bool, broken_tasks: usize) -> bool {
        self.now += Duration::from_secs(1) / REQUESTS_PER_SECOND;
        let now = self.now;
        let serving: Vec<_> =
            (0..self.tasks.len()).filter(|index| self.tasks[*index].ejected_until <= now).collect();
        assert!(2 * serving.len() >= self.tasks.len(), "more than half are ejected");

        let index = serving[self.entropy.below(serving.len() as u64) as usize];
        let has_failed = is_broken_page || index < broken_tasks;
        let task = &mut self.tasks[index];
        task.tally.failures += u64::from(has_failed);
        task.tally.successes += u64::from(!has_failed);

        let was_failing = std::mem::replace(&mut task.is_failing, has_failed);
        if has_failed && was_failing {
            self.judge(index);
        } else {
            self.detector.acquit(NAMES[index]);
        }
        has_failed
    }

    fn judge(&mut self, index: usize) {
        let replicas: Vec<_> = (self.tasks.iter().zip(NAMES))
            .map(|(task, name)| Replica {
                task: name,
                tally: task.tally,
                is_ejected: task.ejected_until > self.now,
            })
            .collect();
        if let Some(length) = self.detector.judge(NAMES[index], &replicas) {
            self.tasks[index].ejected_until = self.now + length;
            self.ejections.push(length.as_secs());
        }
    }

    /// Sends requests for some seconds, and returns the percentage that failed.
    fn run(&mut self, seconds: u32, broken_pages_percent: u64, broken_tasks: usize) -> u32 {
        let requests = seconds * REQUESTS_PER_SECOND;
        let mut failures = 0;
        for _ in 0..requests {
            let is_broken_page = self.entropy.below(100) < broken_pages_percent;
            failures += u32::from(self.request(is_broken_page, broken_tasks));
        }
        100 * failures / requests
    }
}

#[test]
fn under_five_percent_fail_from_five_seconds_after_a_replica_breaks() {
    for seed in 0..SEEDS {
        for (tasks, broken) in [(2, 1), (3, 1), (5, 2)] {
            let mut site = Site::new(seed, tasks);
            site.run(5, 0, broken);
            assert!(site.run(30, 0, broken) < 5, "seed {seed}, {broken} of {tasks}");
        }
    }
}

#[test]
fn a_broken_page_ejects_nothing() {
    for seed in 0..SEEDS {
        for tasks in [2, 3, 5] {
            let mut site = Site::new(seed, tasks);
            for percent in [10, 50, 90, 100] {
                site.run(20, percent, 0);
            }

            // A visitor alternates between the broken page and a working one.
            for burst in [1, 5, 20, 100] {
                for request in 0..600 {
                    site.request(request / burst % 2 == 0, 0);
                }
            }
            assert!(site.ejections.is_empty(), "seed {seed}, {tasks} tasks");
        }
    }
}

#[test]
fn at_most_half_of_the_tasks_are_ejected() {
    for seed in 0..SEEDS {
        for tasks in [3, 4, 5] {
            let mut site = Site::new(seed, tasks);
            site.run(60, 0, tasks - 1);
            assert!(!site.ejections.is_empty(), "seed {seed}, {tasks} tasks");
        }
    }
}

#[test]
fn ejections_grow_until_the_task_succeeds() {
    let mut site = Site::new(1, 3);
    site.run(160, 0, 1);
    assert_eq!(site.ejections, [10, 20, 40, 60, 60]);

    site.run(70, 0, 0);
    site.ejections.clear();
    site.run(8, 0, 1);
    assert_eq!(site.ejections, [10]);
}

#[test]
fn a_task_that_stays_broken_after_an_outage_is_ejected_despite_other_errors() {
    for seed in 0..SEEDS {
        let mut site = Site::new(seed, 3);
        site.run(60, 100, 0);
        site.run(20, 2, 1);
        assert!(!site.ejections.is_empty(), "seed {seed}");
    }
}
