//! Fallbacks for older releases.

/// Returns whether an agent of this version does not accept engine requests.
pub(crate) fn lacks_engine_requests(agent_version: &str) -> bool {
    agent_version == "0.1.0"
}
