//! Runs one seed, from cluster creation to the liveness checks.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::bugs::Bug;
use crate::script::params::SEC;
use crate::script::scenario::{Mix, Scenario};
use crate::world::{Marks, Show, TICK, World};

/// The result of a successful run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunOutcome {
    /// A hash of everything that happened.
    pub trace: u64,
    /// The coverage marks that were reached.
    pub marks: Marks,
    /// Simulated time, in seconds.
    pub simulated_secs: u64,
    /// The number of events.
    pub events: u64,
}

/// A run that broke an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Seed.
    pub seed: u64,
    /// The requested duration of faults, in ticks. A different duration gives a different run.
    pub ticks: Option<u64>,
    /// The mix of steps.
    pub mix: Mix,
    /// When, in simulated microseconds.
    pub at: u64,
    /// The violation or panic message.
    pub what: String,
}

impl Failure {
    /// Returns the arguments that generate the same scenario.
    pub fn arguments(&self) -> String {
        let mut arguments = format!("--seed {}", self.seed);
        if let Some(ticks) = self.ticks {
            arguments.push_str(&format!(" --ticks {ticks}"));
        }
        arguments.push_str(match self.mix {
            Mix::General => "",
            Mix::Volumes => " --volumes",
            Mix::Survival => " --survival",
        });
        arguments
    }

    /// Returns the violated invariant's name, or the start of the panic message.
    pub fn rule(&self) -> &str {
        let text = self.what.strip_prefix("panic: ").unwrap_or(&self.what);
        text.split(':').next().unwrap_or(text)
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { seed, at, what, .. } = self;
        let arguments = self.arguments();
        let (secs, ms) = (at / SEC, at / 1_000 % 1_000);
        let until = secs + 1;
        write!(
            f,
            "seed {seed} at {secs}.{ms:03} s: {what}\n  reproduce: \
             cargo xtask sim {arguments} --show --until {until}"
        )
    }
}

/// How to run a seed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// A bug to plant.
    pub bug: Option<Bug>,
    /// The duration of faults, in raft ticks of 100 ms. By default, the seed decides.
    pub ticks: Option<u64>,
    /// The mix of steps.
    pub mix: Mix,
}

/// Runs a seed.
///
/// # Errors
/// The first invariant that did not hold.
pub fn run(seed: u64, bug: Option<Bug>) -> Result<RunOutcome, Failure> {
    let options = Options { bug, ..Options::default() };
    run_with(seed, &options, None)
}

/// Runs a seed with options, and passes every event to `show`.
///
/// # Errors
/// The first invariant that did not hold.
pub fn run_with(seed: u64, options: &Options, show: Option<Show>) -> Result<RunOutcome, Failure> {
    let chaos = options.ticks.map(|ticks| ticks * TICK);
    run_scenario(&Scenario::of_seed_lasting(seed, chaos).with_mix(options.mix), options, show)
}

/// Runs a scenario.
///
/// # Errors
/// The first invariant that did not hold.
pub fn run_scenario(
    scenario: &Scenario,
    options: &Options,
    show: Option<Show>,
) -> Result<RunOutcome, Failure> {
    crate::bugs::plant(options.bug);
    let mut world = None;
    let went = catch_unwind(AssertUnwindSafe(|| {
        let world = world.insert(World::new(scenario, options.bug));
        if let Some(show) = show {
            world.show(show);
        }
        world.run_until(world.params.chaos)?;
        world.heal();
        world.check_liveness()
    }));
    let now = world.as_ref().map_or(0, |w| w.now);
    let what = match (went, world) {
        (Ok(Ok(())), Some(world)) => return Ok(outcome(world)),
        (Ok(Err(violation)), _) => violation.to_string(),
        (Err(panic), _) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned()));
            format!("panic: {}", text.unwrap_or_default())
        }
        (Ok(Ok(())), None) => "nothing was run".into(),
    };
    Err(Failure { seed: scenario.seed, ticks: options.ticks, mix: options.mix, at: now, what })
}

fn outcome(world: World) -> RunOutcome {
    RunOutcome {
        trace: world.trace,
        simulated_secs: world.now / SEC,
        events: world.events(),
        marks: world.marks(),
    }
}
