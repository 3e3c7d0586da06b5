//! Injected randomness: system entropy in production, a seeded generator in tests and simulators.

/// A source of random numbers. Core code uses it instead of the operating system's.
pub trait Entropy {
    /// Returns 64 random bits.
    fn next_u64(&mut self) -> u64;

    /// Returns 128 random bits. A source may override this if one draw is cheaper than two.
    fn next_u128(&mut self) -> u128 {
        (u128::from(self.next_u64()) << 64) | u128::from(self.next_u64())
    }

    /// A number in `0..bound`; 0 when the bound is 0.
    ///
    /// The modulo bias is below `bound / 2^64`, which is negligible for all callers.
    fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.next_u64() % bound }
    }
}

/// SplitMix64 (Steele, Lea, Flood 2014): reproducible, for tests, simulators and seeded choices.
#[derive(Debug, Clone)]
pub struct SeededEntropy {
    state: u64,
}

impl SeededEntropy {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self { state: seed }
    }
}

impl Entropy for SeededEntropy {
    fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_seed_gives_one_sequence() {
        let draw = |seed| {
            let mut e = SeededEntropy::new(seed);
            [e.next_u64(), e.next_u64(), e.below(10)]
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
        assert_eq!(SeededEntropy::new(3).below(0), 0);
    }
}
