//! The results for each cluster size, and the limits on how fast costs may grow.

use serde::Serialize;

/// The maximum growth factor of a cost when the size grows tenfold.
const GROWTH_MAX: f64 = 12.0;

/// The maximum memory of a manager [`REST_SECS`] after the removal, relative to its initial memory.
const MEMORY_AFTER_MAX: f64 = 1.5;
pub(super) const REST_SECS: u64 = 60;

/// Lower CPU times are rounded up to this, because the kernel reports hundredths of a second.
const CPU_SECS_MIN: f64 = 0.1;

/// Lower memory usage is rounded up to this, because a short command may exit before a sample.
const MIB_MIN: f64 = 10.0;

/// The resource usage of one command.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Cost {
    pub(super) command: &'static str,
    pub(super) secs: f64,
    pub(super) client_cpu_secs: f64,
    /// The client's highest sampled memory usage.
    pub(super) client_mib: f64,
    pub(super) leader_cpu_secs: f64,
    /// The leader's memory after the command.
    pub(super) leader_mib: f64,
}

/// The results for one cluster.
#[derive(Debug, Default, Serialize)]
pub(super) struct Run {
    pub(super) size: u64,
    pub(super) costs: Vec<Cost>,
    pub(super) elections: u64,
    pub(super) managers_before_mib: Vec<f64>,
    /// The managers' memory after the removal and the idle period.
    pub(super) managers_after_mib: Vec<f64>,
}

/// All clusters, the smaller ones first.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    /// How long the managers were idle after the last removal.
    pub(super) rest_secs: u64,
    pub(super) tasks: Vec<Run>,
    pub(super) services: Vec<Run>,
    /// The violated limits, which `cargo xtask bench` publishes with the figures.
    pub(super) missed_targets: Vec<String>,
}

impl Cost {
    /// Returns the name, value and lowest measurable value of each checked metric.
    fn figures(&self) -> [(&'static str, f64, f64); 4] {
        [
            ("client's CPU", self.client_cpu_secs, CPU_SECS_MIN),
            ("client's memory", self.client_mib, MIB_MIN),
            ("leader's CPU", self.leader_cpu_secs, CPU_SECS_MIN),
            ("leader's memory", self.leader_mib, MIB_MIN),
        ]
    }
}

impl Run {
    /// Merges runs of one size: the median costs, the total elections and the last run's memory.
    pub(super) fn median(mut runs: Vec<Self>) -> Self {
        let median = |at: usize, figure: fn(&Cost) -> f64| {
            let mut all: Vec<_> = runs.iter().map(|run| figure(&run.costs[at])).collect();
            all.sort_by(f64::total_cmp);
            all[all.len() / 2]
        };
        let commands = runs.iter().take(1).flat_map(|run| &run.costs).enumerate();
        let costs = commands.map(|(at, first)| Cost {
            command: first.command,
            secs: median(at, |c| c.secs),
            client_cpu_secs: median(at, |c| c.client_cpu_secs),
            client_mib: median(at, |c| c.client_mib),
            leader_cpu_secs: median(at, |c| c.leader_cpu_secs),
            leader_mib: median(at, |c| c.leader_mib),
        });
        Self {
            costs: costs.collect(),
            elections: runs.iter().map(|run| run.elections).sum(),
            ..runs.pop().unwrap_or_default()
        }
    }
}

/// Returns the growth of a command's costs since the previous run, scaled to a tenfold size.
fn growth(runs: &[Run], run: usize, command: usize) -> Option<[(&'static str, f64); 4]> {
    let (small, large) = (runs.get(run.checked_sub(1)?)?, runs.get(run)?);
    let tenfolds = (large.size as f64 / small.size as f64).log10();
    let before = small.costs.get(command)?.figures();
    let after = large.costs.get(command)?.figures();
    Some(std::array::from_fn(|at| {
        let ((name, before, least), (_, after, _)) = (before[at], after[at]);
        let ratio = after.max(least) / before.max(least);
        (name, ratio.powf(1.0 / tenfolds))
    }))
}

impl Report {
    fn series(&self) -> [(&'static str, &[Run]); 2] {
        [("tasks", &self.tasks), ("services", &self.services)]
    }

    /// Returns a message for each violated limit.
    pub(super) fn violations(&self) -> Vec<String> {
        let mut violations = Vec::new();
        for (unit, runs) in self.series() {
            for (at, run) in runs.iter().enumerate() {
                let size = run.size;
                if run.elections > 0 {
                    violations.push(format!("the leader was unseated at {size} {unit}"));
                }
                let memory = run.managers_after_mib.iter().zip(&run.managers_before_mib);
                let kept = memory.map(|(after, before)| after / before).fold(0.0, f64::max);
                if kept > MEMORY_AFTER_MAX && self.rest_secs >= REST_SECS {
                    violations.push(format!(
                        "a manager keeps {kept:.2} times its memory after {size} {unit}"
                    ));
                }
                for (index, Cost { command, .. }) in run.costs.iter().enumerate() {
                    let grown = growth(runs, at, index).into_iter().flatten();
                    violations.extend(grown.filter(|(_, by)| *by > GROWTH_MAX).map(
                        |(what, by)| {
                            format!("{command}: the {what} grows by {by:.1} towards {size} {unit}")
                        },
                    ));
                }
            }
        }
        violations
    }

    /// Prints a table for each cluster.
    pub(super) fn print_table(&self) {
        for (unit, runs) in self.series() {
            for (at, run) in runs.iter().enumerate() {
                println!(
                    "{:<28}  time s  client: CPU s     MiB  leader: CPU s     MiB   their growth",
                    format!("{} {unit}", run.size)
                );
                for (index, c) in run.costs.iter().enumerate() {
                    let grown = growth(runs, at, index).into_iter().flatten();
                    let grown: String = grown.map(|(_, by)| format!("{by:>6.1}")).collect();
                    println!(
                        "{:<28}{:>8.2}{:>15.2}{:>8.0}{:>15.2}{:>8.0}{grown}",
                        c.command,
                        c.secs,
                        c.client_cpu_secs,
                        c.client_mib,
                        c.leader_cpu_secs,
                        c.leader_mib
                    );
                }
                println!(
                    "{} elections; managers had {:.0?} MiB before, {:.0?} MiB after\n",
                    run.elections, run.managers_before_mib, run.managers_after_mib
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(runs: &[(u64, f64)], elections: u64) -> Vec<String> {
        let run = |&(size, client_cpu_secs): &(u64, f64)| Run {
            size,
            costs: vec![Cost { command: "service rm", client_cpu_secs, ..Cost::default() }],
            elections,
            ..Run::default()
        };
        let report = Report { tasks: runs.iter().map(run).collect(), ..Report::default() };
        report.violations()
    }

    #[test]
    fn growth_is_scaled_to_a_tenfold_size() {
        assert_eq!(violations(&[(100, 1.0), (1_000, 11.9)], 0), [""; 0]);
        assert_eq!(violations(&[(100, 1.0), (10_000, 140.0)], 0), [""; 0]);
        assert_eq!(
            violations(&[(100, 1.0), (200, 2.0), (400, 8.0)], 0),
            ["service rm: the client's CPU grows by 100.0 towards 400 tasks"]
        );
    }

    #[test]
    fn merged_runs_have_median_cost_and_total_elections() {
        let run = |(leader_cpu_secs, elections)| Run {
            costs: vec![Cost { leader_cpu_secs, ..Cost::default() }],
            elections,
            ..Run::default()
        };
        let median = Run::median([(2.0, 1), (9.0, 0), (1.0, 0)].map(run).into());
        assert_eq!((median.costs[0].leader_cpu_secs, median.elections), (2.0, 1));
    }

    #[test]
    fn retained_memory_fails_after_the_idle_period() {
        let violations = |rest_secs, after| {
            let run = Run {
                size: 100,
                managers_before_mib: vec![30.0, 20.0],
                managers_after_mib: vec![40.0, after],
                ..Run::default()
            };
            let report = Report { rest_secs, tasks: vec![run], ..Report::default() };
            report.violations()
        };
        let kept = "a manager keeps 1.55 times its memory after 100 tasks";
        assert_eq!(violations(60, 31.0), [kept]);
        assert!(violations(60, 30.0).is_empty() && violations(5, 31.0).is_empty());
    }

    #[test]
    fn ignores_tiny_costs_but_reports_elections() {
        assert_eq!(violations(&[(100, 0.0), (1_000, 0.5)], 0), [""; 0]);
        assert_eq!(violations(&[(100, 1.0)], 1), ["the leader was unseated at 100 tasks"]);
    }
}
