//! Scenarios: the parameters and steps of a run, as text.
//!
//! ```text
//! # Why this is here.
//! seed 12
//! set managers 3
//! set chaos 60000000
//! 12.500000 crash-manager who=leader ms=3000
//! ```
//!
//! Parameters that are not set follow from the seed. A scenario passes if all invariants hold.

use std::fmt;
use std::str::FromStr;

use crate::script::params::Params;
use crate::script::rng::{Rng, mix};
use crate::script::schedule::{self, Step};
use crate::script::{maintenance, survival_mix, volume_mix};

/// Which kinds of steps a generated scenario emphasizes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mix {
    /// All faults and operations.
    #[default]
    General,
    /// Those, and many moves, backups and restores of volumes.
    Volumes,
    /// Only projects, and the loss of each machine in turn.
    Survival,
}

/// The complete input of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scenario {
    /// The seed of all other random numbers.
    pub seed: u64,
    /// The cluster's parameters.
    pub params: Params,
    /// The faults and operator actions.
    pub steps: Vec<Step>,
}

impl Scenario {
    /// Generates the scenario of a seed.
    pub fn of_seed(seed: u64) -> Self {
        Self::of_seed_lasting(seed, None)
    }

    /// Like [`Self::of_seed`], with an optional duration of faults.
    pub fn of_seed_lasting(seed: u64, chaos: Option<u64>) -> Self {
        let params = Self::params(seed);
        let params = Params { chaos: chaos.unwrap_or(params.chaos), ..params };
        let mut steps = schedule::from_seed(&mut Rng::new(mix(seed) ^ 0xfa01), &params);
        steps.extend(maintenance::from_seed(&mut Rng::new(mix(seed) ^ 0xfa02), &params));
        steps.extend(super::member_sets::from_seed(&mut Rng::new(mix(seed) ^ 0xfa37), &params));
        steps.extend(super::pauses::from_seed(&mut Rng::new(mix(seed) ^ 0xfa93), &params));
        steps.sort_by_key(|s| s.at);
        Self { seed, params, steps }
    }

    /// Adds the steps of a mix, or puts them in place of the others.
    #[must_use]
    pub fn with_mix(mut self, kind: Mix) -> Self {
        if kind == Mix::Volumes {
            let mut rng = Rng::new(mix(self.seed) ^ 0xfa03);
            volume_mix::adjust(&mut self.params);
            self.steps.extend(volume_mix::steps(&mut rng, &self.params));
            self.steps.sort_by_key(|step| step.at);
        } else if kind == Mix::Survival {
            let mut rng = Rng::new(mix(self.seed) ^ 0xfa04);
            self.steps = survival_mix::steps(&mut rng, &mut self.params);
        }

        self
    }

    fn params(seed: u64) -> Params {
        Params::from_rng(&mut Rng::new(seed))
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}", self.seed)?;
        let usual = Self::params(self.seed).all();
        for ((name, value), (_, usual)) in self.params.all().into_iter().zip(usual) {
            if value != usual {
                writeln!(f, "set {name} {value}")?;
            }
        }
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

impl FromStr for Scenario {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |word: Option<&str>, line: &str| {
            let number = word.and_then(|w| w.replace('_', "").parse().ok());
            number.ok_or_else(|| format!("{line:?}: a number is needed"))
        };
        let lines = text.lines().map(str::trim);
        let mut lines = lines.filter(|l| !l.is_empty() && !l.starts_with('#'));
        let first = lines.next().unwrap_or_default();
        let seed = number(first.strip_prefix("seed "), first)?;
        let (mut params, mut steps) = (Self::params(seed), Vec::new());
        for line in lines {
            let Some(rest) = line.strip_prefix("set ") else {
                steps.push(line.parse()?);
                continue;
            };
            let (name, value) = rest.split_once(' ').unwrap_or((rest, ""));
            if !params.set(name, number(Some(value), line)?) {
                return Err(format!("{line:?}: there is no parameter {name}"));
            }
        }
        Ok(Self { seed, params, steps })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_survives_being_written_and_read() {
        for seed in 0..20 {
            let scenario = Scenario::of_seed_lasting(seed, Some(70_000_000));
            assert_eq!(scenario.to_string().parse(), Ok(scenario));
        }
    }

    #[test]
    fn rejects_invalid_scenario() {
        for bad in ["", "sed 1", "seed 1\nset colour 3", "seed 1\nset managers x", "seed 1\nnow"] {
            assert!(bad.parse::<Scenario>().is_err(), "{bad:?}");
        }
    }
}
