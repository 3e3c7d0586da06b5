//! Randomness as an input: the shell gives system entropy, tests and simulators a seed.

/// A source of random words. Core code draws from it and never from the system.
pub trait Entropy {
    /// The next random word.
    fn next_u64(&mut self) -> u64;

    /// The next two, for a source that draws them more cheaply together.
    fn next_u128(&mut self) -> u128 {
        (u128::from(self.next_u64()) << 64) | u128::from(self.next_u64())
    }

    /// A number in `0..bound`; 0 when the bound is 0.
    ///
    /// The modulo bias is below `bound / 2^64`, which no use here can notice.
    fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 {
            0
        } else {
            self.next_u64() % bound
        }
    }
}

/// SplitMix64 (Steele, Lea, Flood 2014): reproducible, for tests, simulators and seeded choices.
#[derive(Debug, Clone)]
pub struct SeededEntropy {
    state: u64,
}

impl SeededEntropy {
    /// A source whose whole sequence follows from the seed.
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
