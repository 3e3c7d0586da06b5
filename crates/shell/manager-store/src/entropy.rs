//! The one place where a manager draws random numbers of its machine.

use types::Entropy;

/// A name that nobody can guess.
pub fn fresh_id() -> String {
    format!("{:032x}", SystemEntropy.next_u128())
}

/// Randomness of the operating system.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn next_u64(&mut self) -> u64 {
        self.next_u128() as u64
    }

    /// # Panics
    /// If the operating system has no randomness: ids and secrets cannot be made then.
    fn next_u128(&mut self) -> u128 {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).expect("the operating system has randomness");
        u128::from_ne_bytes(bytes)
    }
}
