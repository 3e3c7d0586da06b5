//! An incremental digest of the cluster state, which managers compare after every log entry.
//!
//! It covers each object's kind, ID and version, and each task's node and states. That detects an
//! entry that was skipped, applied twice or interpreted differently. Hashing every field would cost
//! more than applying the entry.
//!
//! See "Digest" in `design/store.md`.

use std::fmt;

use crate::record::Record;
use crate::state::State;

/// The sum of the hashes of all objects, which is independent of their order.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Digest(u64);

impl Digest {
    /// Returns the number that is stored in the log.
    pub fn get(self) -> u64 {
        self.0
    }

    /// Restores a digest from the result of [`Digest::get`].
    pub fn from_number(number: u64) -> Self {
        Self(number)
    }

    /// Adds an object to the digest.
    pub(crate) fn add<T: Record>(&mut self, row: &T) {
        self.0 = self.0.wrapping_add(hash(row));
    }

    /// Removes an object from the digest.
    pub(crate) fn remove<T: Record>(&mut self, row: &T) {
        self.0 = self.0.wrapping_sub(hash(row));
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl State {
    /// Returns the digest that a leader records with the entry that leads to this state.
    pub fn digest(&self) -> Digest {
        self.digest
    }
}

fn hash<T: Record>(row: &T) -> u64 {
    let (high, low) = halves(row.id_number());
    let state = halves(row.state_number());
    let words = [T::KIND as u64, high, low, row.meta().version, state.0, state.1];
    words.into_iter().fold(0, |sum, word| mix(sum ^ word))
}

fn halves(number: u128) -> (u64, u64) {
    ((number >> 64) as u64, number as u64)
}

/// Mixes the bits of a word with the finalizer of SplitMix64 (Steele, Lea and Flood, 2014).
fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

#[cfg(test)]
mod tests;
