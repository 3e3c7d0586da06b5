//! The cookies of sticky sessions.

use ingress_routes::Route;
use sha2::{Digest, Sha256};

/// Hashes a value for use in a cookie. The result is the same on every node.
fn token(text: &str) -> String {
    let digest = Sha256::digest(text);
    digest[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the cookie that selects a task, as `NAME=VALUE`. Each route uses a different name.
pub(crate) fn cookie(route: &Route, task: &str) -> String {
    format!("swarm-{:.8}={}", token(&route.address()), token(task))
}
