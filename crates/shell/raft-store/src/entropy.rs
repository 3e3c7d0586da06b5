//! A manager's only source of random numbers.

use types::Entropy;

/// Returns an unguessable random ID.
pub fn random_id() -> String {
    format!("{:032x}", SystemEntropy.next_u128())
}

/// The operating system's random number generator.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn next_u64(&mut self) -> u64 {
        self.next_u128() as u64
    }

    /// # Panics
    /// If the operating system provides no randomness, which IDs and secrets require.
    fn next_u128(&mut self) -> u128 {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).expect("the operating system has randomness");
        u128::from_ne_bytes(bytes)
    }
}
