//! The random choices of a run, which follow from its seed.

use types::entropy::{Entropy, SeededEntropy};

/// A seeded pseudorandom number generator.
#[derive(Debug, Clone)]
pub struct Rng(SeededEntropy);

impl Rng {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self(SeededEntropy::new(seed))
    }

    /// Returns a number below `end`, which must not be 0.
    pub fn below(&mut self, end: u64) -> u64 {
        self.0.below(end)
    }

    /// Returns an index below `length`.
    pub fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or(0)
    }

    /// Returns a number in `first..=last`.
    pub fn between(&mut self, first: u64, last: u64) -> u64 {
        first + self.below(last - first + 1)
    }

    /// Derives an independent generator.
    pub fn fork(&mut self) -> Self {
        Self::new(self.0.next_u64())
    }
}
