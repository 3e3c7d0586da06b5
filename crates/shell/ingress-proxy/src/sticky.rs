//! The cookies of sticky sessions.

use ingress_routes::Route;
use sha2::{Digest, Sha256};

/// Hashes a value for use in a cookie. The result is the same on every node.
fn token(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..8])
}

/// Returns the cookie that selects a task, as `NAME=VALUE`. Each route uses a different name.
pub(crate) fn cookie(route: &Route, task: &str) -> String {
    format!("swarm-{:.8}={}", token(&route.address()), token(task))
}
