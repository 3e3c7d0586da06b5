//! Why a node has no leader or no session, with the advice that fits the cause.

use agent::SessionError;

/// The hint for a node that reaches no manager.
pub(crate) const MOVED_HINT: &str =
    "if the managers have new addresses, name them with `swarmd run --manager`";

/// Explains that the manager at `addr` has a different root CA. The node only reports this and
/// keeps its tasks running, because an unauthenticated peer must not be able to stop them.
fn explain_other_root(addr: &str) -> String {
    format!(
        "the manager at {addr} uses a different root CA than this node: the root was rotated after \
         this node was removed, or that manager runs a drill, another cluster, or a backup from \
         before a rotation; to join its cluster, stop this node, run `swarmd leave --force` (which \
         deletes its containers and their anonymous volumes) and join again"
    )
}

/// Explains why a manager has no leader. `other_root` is a peer that has a different root CA.
pub(crate) fn no_leader(other_root: Option<&str>, has_autolock: bool) -> String {
    let why = other_root.map(explain_other_root).unwrap_or_else(|| {
        let locked = if has_autolock { ", and the others may be locked" } else { "" };
        format!("a majority of the managers must run and reach each other{locked}; {MOVED_HINT}")
    });
    format!("no leader is known: {why}")
}

/// Explains why an agent has no session.
pub(crate) fn no_session(error: &SessionError) -> String {
    match (error.root_ca_mismatch(), error) {
        (Some(addr), _) => explain_other_root(addr),
        (None, SessionError::Connect { source, .. }) => format!("{error} ({source}); {MOVED_HINT}"),
        (None, SessionError::NoAnswer(_)) => format!("{error}; {}", transport::MTU_HINT),
        (None, _) => error.to_string(),
    }
}
