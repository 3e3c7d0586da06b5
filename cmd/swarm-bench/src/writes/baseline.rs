//! `swarm-bench writes --baseline`: compares two builds, which take turns under the same clients.
//!
//! The speed of a machine drifts, so each ratio is the median of the ratios within a round.

use std::path::Path;

use anyhow::{Context, ensure};
use integration::Binaries;
use serde::Serialize;

use super::{Args, measure};
use crate::{Format, stats};

/// The results of one turn, their medians, or their ratios.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
struct Figures {
    writes_per_sec: f64,
    managers_cpu_us: f64,
    leader_cpu_us: f64,
}

/// One turn of each build.
#[derive(Debug, Serialize)]
struct Round {
    this_build: Figures,
    baseline: Figures,
}

/// The medians of all rounds.
#[derive(Debug, Serialize)]
struct Comparison {
    this_build: Figures,
    baseline: Figures,
    /// This build's figures, divided by those of the baseline.
    ratio: Figures,
    rounds: Vec<Round>,
}

impl Figures {
    fn median(all: impl Iterator<Item = Self> + Clone) -> Self {
        Self {
            writes_per_sec: stats::median(all.clone().map(|figures| figures.writes_per_sec)),
            managers_cpu_us: stats::median(all.clone().map(|figures| figures.managers_cpu_us)),
            leader_cpu_us: stats::median(all.map(|figures| figures.leader_cpu_us)),
        }
    }
}

impl Round {
    fn ratio(&self) -> Figures {
        Figures {
            writes_per_sec: self.this_build.writes_per_sec / self.baseline.writes_per_sec,
            managers_cpu_us: self.this_build.managers_cpu_us / self.baseline.managers_cpu_us,
            leader_cpu_us: self.this_build.leader_cpu_us / self.baseline.leader_cpu_us,
        }
    }
}

impl Comparison {
    fn of(rounds: Vec<Round>) -> Self {
        Self {
            this_build: Figures::median(rounds.iter().map(|round| round.this_build)),
            baseline: Figures::median(rounds.iter().map(|round| round.baseline)),
            ratio: Figures::median(rounds.iter().map(Round::ratio)),
            rounds,
        }
    }
}

/// Compares this build with the programs in `dir`, and prints the results.
pub(super) async fn run(args: &Args, dir: &Path, format: Format) -> anyhow::Result<()> {
    let own_programs = Binaries::beside_this_program()?;
    let baseline_programs = Binaries::in_dir(std::path::absolute(dir)?)?;

    let mut rounds = Vec::new();
    for number in 0..args.rounds {
        // The order alternates, so that a steady drift favors neither build.
        let round = if number.is_multiple_of(2) {
            let this_build = take_turn(args, &own_programs).await?;
            Round { this_build, baseline: take_turn(args, &baseline_programs).await? }
        } else {
            let baseline = take_turn(args, &baseline_programs).await?;
            Round { this_build: take_turn(args, &own_programs).await?, baseline }
        };
        rounds.push(round);
    }

    stats::print(&Comparison::of(rounds), format, print_table)
}

/// Measures a new cluster, because a write costs more in a larger cluster state.
async fn take_turn(args: &Args, programs: &Binaries) -> anyhow::Result<Figures> {
    let dir = programs.dir().display();
    let report = Box::pin(measure(args, programs.clone()))
        .await
        .with_context(|| format!("measure the programs in {dir}"))?;
    ensure!(report.failed == 0, "{} writes failed with the programs in {dir}", report.failed);

    Ok(Figures {
        writes_per_sec: report.writes_per_sec,
        managers_cpu_us: report.managers_cpu_us,
        leader_cpu_us: report.leader_cpu_us,
    })
}

fn print_table(comparison: &Comparison) {
    let print_row = |name: &str, figures: Figures, decimals: usize| {
        println!(
            "{name:<12} {:>10.decimals$} {:>14.decimals$} {:>12.decimals$}",
            figures.writes_per_sec, figures.managers_cpu_us, figures.leader_cpu_us
        );
    };

    println!("medians of {} rounds; processor time is for each write", comparison.rounds.len());
    println!("{:<12} {:>10} {:>14} {:>12}", "", "writes/s", "managers (µs)", "leader (µs)");
    print_row("this build", comparison.this_build, 0);
    print_row("baseline", comparison.baseline, 0);
    print_row("ratio", comparison.ratio, 2);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(scale: f64) -> Figures {
        Figures { writes_per_sec: scale, managers_cpu_us: 4.0 * scale, leader_cpu_us: 3.0 * scale }
    }

    #[test]
    fn ratios_compare_the_turns_of_one_round() {
        let round = |own, baseline| Round { this_build: figures(own), baseline: figures(baseline) };
        let comparison = Comparison::of(vec![round(2.0, 1.0), round(3.0, 4.0), round(10.0, 5.0)]);

        assert_eq!(comparison.this_build, figures(3.0));
        assert_eq!(comparison.baseline, figures(4.0));
        let doubled = Figures { writes_per_sec: 2.0, managers_cpu_us: 2.0, leader_cpu_us: 2.0 };
        assert_eq!(comparison.ratio, doubled);
    }
}
