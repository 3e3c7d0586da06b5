//! An incremental digest of the cluster state, which managers compare after every log entry.
//!
//! It covers each object's kind, ID and version, and each task's node and states. That detects an
//! entry that was skipped, applied twice or interpreted differently. Hashing every field would cost
//! more than applying the entry.
//!
//! Releases before 0.6.0 gave three kinds other numbers, so a state has two digests. Below
//! [`KIND_NUMBERS`], a manager accepts both, and the leader writes the one that the oldest manager
//! computes. See "Digest" in `design/store.md`.

use std::fmt;

use types::{Node, NodeRole};

use crate::error::Kind;
use crate::record::Record;
use crate::state::State;

/// The feature level from which every manager uses the numbers of [`Kind`].
const KIND_NUMBERS: u32 = 6;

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
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The digests that the releases compute for the same objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Digests {
    /// That of 0.6.0 and later.
    current: Digest,
    /// That of 0.5.0 and earlier.
    early: Digest,
}

impl Digests {
    /// Adds an object to the digests.
    pub(crate) fn add<T: Record>(&mut self, row: &T) {
        self.combine(row, u64::wrapping_add);
    }

    /// Removes an object from the digests.
    pub(crate) fn remove<T: Record>(&mut self, row: &T) {
        self.combine(row, u64::wrapping_sub);
    }

    fn combine<T: Record>(&mut self, row: &T, operation: impl Fn(u64, u64) -> u64) {
        let current = hash(T::KIND as u64, row);
        let early = early_number(T::KIND).map_or(current, |number| hash(number, row));
        self.current.0 = operation(self.current.0, current);
        self.early.0 = operation(self.early.0, early);
    }
}

impl State {
    /// Returns the digest that a leader records with the entry that leads to this state. It is the
    /// one that the cluster's oldest manager expects.
    pub fn digest(&self) -> Digest {
        let Digests { current, early } = self.digests;
        if current == early || self.feature_level() >= KIND_NUMBERS {
            return current;
        }

        // A cluster may be held at a low level under 0.6.0. Without such a manager, the early
        // digest also suits a downgrade to the release that introduced the level.
        let managers = self.nodes().iter().filter(|node| node.role == NodeRole::Manager);
        match managers.filter_map(|node| expectation(node)).min() {
            Some(Expectation::Current) => current,
            Some(Expectation::Early) | None => early,
        }
    }

    /// Returns whether a leader of any release that can lead this cluster would record `digest`.
    pub(crate) fn has_digest(&self, digest: Digest) -> bool {
        let may_be_early = self.feature_level() < KIND_NUMBERS;
        digest == self.digests.current || (may_be_early && digest == self.digests.early)
    }
}

/// The only digest that a manager accepts, in the order of the releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Expectation {
    Early,
    Current,
}

/// Returns `None` for a node that accepts both digests, or has not reported its version yet.
fn expectation(node: &Node) -> Option<Expectation> {
    let version = node.description.as_ref()?.engine.conditions().agent_version()?;
    match version.strip_prefix("0.")?.split('.').next()? {
        "1" | "2" | "3" | "4" | "5" => Some(Expectation::Early),
        "6" => Some(Expectation::Current),
        _ => None,
    }
}

/// Returns the number that a kind had before 0.6.0, if it was another one.
fn early_number(kind: Kind) -> Option<u64> {
    match kind {
        Kind::Webhook => Some(21),
        Kind::Release => Some(22),
        Kind::ReplicationGroup => Some(23),
        _ => None,
    }
}

fn hash<T: Record>(kind_number: u64, row: &T) -> u64 {
    let (high, low) = halves(row.id_number());
    let state = halves(row.state_number());
    let words = [kind_number, high, low, row.meta().version, state.0, state.1];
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
