//! The one place where a manager draws random numbers of its machine.

use types::Entropy;

/// A name that nobody can guess.
pub(crate) fn fresh_id() -> String {
    let mut entropy = SystemEntropy;
    format!("{:016x}{:016x}", entropy.next_u64(), entropy.next_u64())
}

/// Randomness of the operating system.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    /// # Panics
    /// If the operating system has no randomness: ids and secrets cannot be made then.
    fn next_u64(&mut self) -> u64 {
        let mut bytes = [0; 8];
        getrandom::fill(&mut bytes).expect("the operating system has randomness");
        u64::from_ne_bytes(bytes)
    }
}
