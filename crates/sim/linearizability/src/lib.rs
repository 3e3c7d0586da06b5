//! A linearizability checker for histories of concurrent clients.
//!
//! [`check`] takes a sequential [`Model`] and a list of [`Operation`]s. It returns a [`Witness`],
//! which is a valid order, or a [`Failure`]. The search is Wing and Gong's with Lowe's memoization:
//! it orders operations one at a time, and never revisits a configuration (the set of ordered
//! operations and the resulting state). Keys are checked separately, because linearizability is a
//! local property.
//!
//! An operation with an unknown outcome may take effect at any time after its call, or never. Equal
//! timestamps count as overlapping, because clocks are too coarse to order them.
//!
//! # Cost and limits
//!
//! The problem is NP-complete. With `n` operations on a key, `c` of them concurrent, there are at
//! most `n · 2^c` sets, times the states that each can lead to. A linearizable history usually
//! takes about `n` steps.
//!
//! Operations with unknown outcomes stay pending to the end, so many unconditional ones make a
//! rejection slow. For 10,000 operations of 5 clients on one register with 10 lost writes, an
//! unoptimized build takes 0.1 s to accept, and 7 s to reject and explain. With 100 lost writes it
//! takes a minute or more. Writes that name the version they replace cost almost nothing.
//!
//! A search that exceeds its configuration limit is undecided, which is never a pass. Each
//! configuration takes about 100 bytes plus the state.

mod explain;
mod history;
mod model;
pub mod models;
mod placed;
mod search;

use std::collections::BTreeMap;

pub use explain::Violation;
pub use history::{Malformed, Operation, Outcome};
pub use model::Model;

use history::Calls;
use search::{Search, Verdict};

/// A default search limit, which takes a few seconds and a few hundred megabytes.
pub const CONFIGURATIONS_MAX: usize = 2_000_000;

/// A linearization: for each key, the indexes of the operations that took effect, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Witness<K> {
    /// Orders by key.
    pub orders: BTreeMap<K, Vec<usize>>,
    /// The number of configurations visited.
    pub configurations: usize,
}

/// Why a history was not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The history is not linearizable.
    Violation(Box<Violation>),
    /// The search reached its limit.
    Undecided {
        /// The affected key.
        key: String,
        /// The number of configurations visited.
        configurations: usize,
    },
    /// The history is invalid.
    Malformed(Malformed),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Violation(violation) => violation.fmt(f),
            Self::Undecided { key, configurations } => write!(
                f,
                "{key}: not decided after {configurations} configurations; allow more of them or \
                 record shorter histories"
            ),
            Self::Malformed(why) => why.fmt(f),
        }
    }
}

impl std::error::Error for Failure {}

/// Checks a history. `configurations_max` bounds the search for each key.
///
/// # Errors
/// Returns a [`Failure`]. A violation names the shortest non-linearizable prefix.
pub fn check<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    configurations_max: usize,
) -> Result<Witness<M::Key>, Failure> {
    history::check_form(history).map_err(Failure::Malformed)?;
    let mut keys: BTreeMap<M::Key, Vec<usize>> = BTreeMap::new();
    for (at, operation) in history.iter().enumerate() {
        keys.entry(model.key(&operation.input)).or_default().push(at);
    }
    let mut witness = Witness { orders: BTreeMap::new(), configurations: 0 };
    for (key, places) in keys {
        let calls = Calls::of(places.iter().map(|at| &history[*at]));
        let found = Search::new(model, &calls, configurations_max).run();
        witness.configurations += found.configurations;
        match found.verdict {
            Verdict::Explained(order) => {
                let order = order.into_iter().map(|at| places[at]).collect();
                witness.orders.insert(key, order);
            }
            Verdict::Impossible => {
                let violation = explain::violation(model, &key, &calls, configurations_max);
                return Err(Failure::Violation(Box::new(violation)));
            }
            Verdict::GaveUp => {
                return Err(Failure::Undecided {
                    key: key.to_string(),
                    configurations: found.configurations,
                });
            }
        }
    }
    Ok(witness)
}
