//! Parses and evaluates placement constraints and affinities.
//!
//! A [`Constraint`] matches the attributes of a node, and an [`affinity`] the tasks and images on
//! it. Both use the syntax of [`expression`].
//!
//! Validation, networking and the API need these without the scheduler, so this crate depends on
//! neither the scheduler nor the cluster state.

pub mod affinity;
pub mod expression;
pub mod images;
mod node;

pub use expression::{Operator, ParseError};
pub use node::{Constraint, Key, Value, check_all, constraints_hold, matches, parse, parse_all};
