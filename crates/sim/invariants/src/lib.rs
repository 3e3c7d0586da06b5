//! The invariants of a cluster.
//!
//! The checks are pure functions of the committed cluster state and its changes, so the simulators
//! and the integration tests share them. `design/reliability.md` explains their names (O1, R7, L1).
//!
//! The checks derive every decision independently of the code under test. They share only the
//! definition of a slot and the evaluation of constraints with it.

mod access;
mod addresses;
mod checker;
mod convergence;
mod members;
mod networks;
mod reboots;
mod releases;
mod replication;
mod services;
mod slots;
mod state_equality;
mod stops;
mod tasks;
#[cfg(test)]
mod testing;
mod volumes;

pub use access::{Certificate, Certificates, ForeignReports, Proof, admitted};
pub use addresses::holders_are_eligible;
pub use checker::Checker;
pub use convergence::{
    check_converged, history_is_bounded, is_updating, must_run, nothing_misplaced,
    updates_timed_out,
};
pub use replication::{Position, Replication};
pub use state_equality::{first_difference, state_hash};

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{rule}: {text}")]
pub struct Violation {
    /// Name of the invariant.
    pub rule: &'static str,
    /// What was found.
    pub text: String,
}

impl Violation {
    /// A violation of a named rule.
    pub fn new(rule: &'static str, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { rule, text }
    }
}

/// The result of a check.
pub type Verdict = Result<(), Violation>;

/// Fails with a violation unless a condition holds.
macro_rules! must {
    ($holds:expr, $rule:literal, $($text:tt)+) => {
        if !$holds {
            return Err($crate::Violation::new($rule, format!($($text)+)));
        }
    };
}
pub(crate) use must;
