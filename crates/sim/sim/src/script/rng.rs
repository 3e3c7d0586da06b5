//! Random numbers of a simulation: everything in a run follows from its seed.

use types::entropy::{Entropy, SeededEntropy};

/// A seeded generator with the draws that a simulation needs.
#[derive(Debug, Clone)]
pub(crate) struct Rng(SeededEntropy);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SeededEntropy::new(mix(seed)))
    }

    /// Returns a number below `end`.
    pub(crate) fn under(&mut self, end: u64) -> u64 {
        self.next_u64() % end.max(1)
    }

    /// Returns a number in `low..=high`.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.under(high - low + 1)
    }

    /// Returns a 63-bit number.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.next_u64() >> 1
    }

    /// Returns true with the given probability.
    pub(crate) fn chance(&mut self, in_ten_thousand: u64) -> bool {
        self.under(10_000) < in_ten_thousand
    }

    /// Picks an element uniformly.
    pub(crate) fn one_of<T: Clone>(&mut self, from: &[T]) -> T {
        from[usize::try_from(self.under(from.len() as u64)).unwrap_or(0)].clone()
    }

    /// Like [`Self::one_of`], but returns `None` for an empty slice.
    pub(crate) fn pick<T: Clone>(&mut self, from: &[T]) -> Option<T> {
        (!from.is_empty()).then(|| self.one_of(from))
    }
}

impl Entropy for Rng {
    fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }
}

/// Scatters the bits of a number.
pub(crate) fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// Adds a number to a running hash.
pub(crate) fn fold(hash: u64, value: u64) -> u64 {
    mix(hash.rotate_left(5) ^ mix(value.wrapping_add(0x51_7cc1_b727_220a)))
}
