//! Serves 0.7.0: admits its agents, and tells them from those of the releases before it.
//!
//! No other code expects an older agent, so such a node must get no session. Everything else that a
//! node receives, such as networks and routes, it requests only while it has one.

use types::message::NEEDS_UPGRADE;
use types::node::NodeDescription;
use types::previous::{RELEASE, is_supported};

/// How much of a node's version is stored in its status.
const VERSION_CHARS_MAX: usize = 32;

/// Returns the status message for a node whose `swarmd` is too old, or `None` if it is supported.
pub(crate) fn upgrade_request(description: &NodeDescription) -> Option<String> {
    // A stock engine has no such label.
    let version = description.engine.conditions().agent_version()?;
    if is_supported(version) {
        return None;
    }

    let version: String = version.escape_default().take(VERSION_CHARS_MAX).collect();
    Some(format!("{NEEDS_UPGRADE}: it runs {version}, and the managers need {RELEASE} or later"))
}
