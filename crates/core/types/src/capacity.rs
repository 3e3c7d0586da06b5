//! How much a node may be given: its processors and memory with the cluster's overcommitment, and
//! its limit on tasks.

use std::fmt;
use std::str::FromStr;

use crate::{Labels, Node, Resources};

/// The node label or engine label that limits the number of tasks on a node.
pub const SLOTS_LABEL: &str = "containerslots";

/// The cluster label that holds the [`Overcommit`] for new placements.
pub const OVERCOMMIT_LABEL: &str = "swarmd.overcommit";

/// The cluster label that holds the highest [`Overcommit`] so far. Only the leader writes it. Tasks
/// are evicted by this ratio, so that lowering the other one evicts nothing.
pub const HIGHEST_OVERCOMMIT_LABEL: &str = "swarmd.overcommit-highest";

/// The ratio by which reservations may exceed the processors and the memory of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Overcommit {
    thousandths: u32,
}

impl Overcommit {
    /// Reservations cannot exceed what a node has.
    pub const NONE: Self = Self { thousandths: 0 };

    /// The highest ratio. Somebody who types more has probably meant a percentage.
    const MAX: Self = Self { thousandths: 4_000 };

    /// Reads a ratio from one of the cluster's labels. An invalid value counts as none.
    pub fn of(labels: &Labels, key: &str) -> Self {
        labels.get(key).and_then(|text| text.parse().ok()).unwrap_or_default()
    }

    /// Returns what may be reserved of a node's resources. Generic ones are never overcommitted.
    pub fn reservable(self, resources: &Resources) -> Resources {
        Resources {
            nano_cpus: self.apply(resources.nano_cpus),
            memory_bytes: self.apply(resources.memory_bytes),
            generic: resources.generic.clone(),
        }
    }

    /// Returns how much of an amount may be reserved.
    fn apply(self, amount: i64) -> i64 {
        let extra = i128::from(amount) * i128::from(self.thousandths) / 1_000;
        amount.saturating_add(i64::try_from(extra).unwrap_or(i64::MAX))
    }
}

impl FromStr for Overcommit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected a ratio from 0 to 4 with at most three decimals, such as \
                                0.25 for 25 % more than a node has";

        let text = text.trim();
        let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
        let is_number = text.bytes().any(|byte| byte.is_ascii_digit())
            && whole.bytes().chain(decimals.bytes()).all(|byte| byte.is_ascii_digit());
        let decimals = decimals.trim_end_matches('0');
        if !is_number || decimals.len() > 3 {
            return Err(EXPECTED);
        }

        let thousandths = format!("{whole}{decimals:0<3}").parse().map_err(|_| EXPECTED)?;
        Some(Self { thousandths }).filter(|ratio| *ratio <= Self::MAX).ok_or(EXPECTED)
    }
}

impl fmt::Display for Overcommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}.{:03}", self.thousandths / 1_000, self.thousandths % 1_000);
        f.write_str(text.trim_end_matches('0').trim_end_matches('.'))
    }
}

/// What the tasks on a node may take together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Capacity {
    /// CPU, in billionths of a core.
    pub nano_cpus: i64,
    /// Memory, in bytes.
    pub memory_bytes: i64,
    /// The number of tasks, if it is limited.
    pub slots: Option<u32>,
}

impl Capacity {
    /// Returns the capacity of a node. One that has not described itself has no CPU or memory.
    pub fn of(node: &Node, overcommit: Overcommit) -> Self {
        let description = node.description.as_deref();
        let resources = description.map(|description| &description.resources);

        // An admin's label takes precedence over the one that the node reports about itself.
        let slots_in = |labels: &Labels| parse_slots(labels.get(SLOTS_LABEL)?).ok();
        let slots = slots_in(&node.spec.annotations.labels)
            .or_else(|| slots_in(&description?.engine.labels));

        Self {
            nano_cpus: resources.map_or(0, |has| overcommit.apply(has.nano_cpus)),
            memory_bytes: resources.map_or(0, |has| overcommit.apply(has.memory_bytes)),
            slots,
        }
    }
}

/// Parses the value of [`SLOTS_LABEL`].
///
/// # Errors
/// Fails unless the text is a whole number.
pub fn parse_slots(text: &str) -> Result<u32, String> {
    let expected = |_| format!("label {SLOTS_LABEL}: expected a number of tasks, not {text:?}");
    text.trim().parse().map_err(expected)
}

/// Checks the value of a node label or an engine label, if placement reads it.
///
/// # Errors
/// Fails if the label limits the node's tasks, and its value is not a number.
pub fn check_label(key: &str, value: &str) -> Result<(), String> {
    if key == SLOTS_LABEL { parse_slots(value).map(drop) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_read_as_people_type_it() {
        for (typed, shown) in
            [("0", "0"), ("0.25", "0.25"), (" .5\r\n", "0.5"), ("1.", "1"), ("4.0000", "4")]
        {
            assert_eq!(typed.parse::<Overcommit>().unwrap().to_string(), shown);
        }
        for typed in ["", ".", "25", "25%", "0,25", "-0.1", "+1", "1e0", "NaN", "0.0001", "1.2.3"] {
            assert!(typed.parse::<Overcommit>().is_err(), "{typed}");
        }
    }

    #[test]
    fn every_ratio_round_trips() {
        for thousandths in 0..=Overcommit::MAX.thousandths {
            let ratio = Overcommit { thousandths };
            assert_eq!(ratio.to_string().parse(), Ok(ratio));
        }
    }

    #[test]
    fn a_small_ratio_counts_on_a_small_node_and_never_overflows() {
        let ratio: Overcommit = "0.05".parse().unwrap();
        assert_eq!(ratio.apply(2_000_000_000), 2_100_000_000);
        assert_eq!(Overcommit::MAX.apply(i64::MAX), i64::MAX);
    }
}
