//! The result type that all checks of a deployer's spec share.

/// The result of a check. The error says why a deployer may not use the spec.
pub type Verdict = Result<(), String>;

/// Refuses the feature that `what` describes if the spec uses it.
pub fn admin_only(is_used: bool, what: &str) -> Verdict {
    if is_used { Err(format!("only an admin may use {what}")) } else { Ok(()) }
}
