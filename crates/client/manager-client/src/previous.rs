//! Serves 0.7.0: tells it from this release, and from those beside which this one cannot run.

use tonic::{Code, Status};
pub use types::previous::{RELEASE, is_supported};

/// The version of this program.
pub const OWN_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns whether a version is of this release or a later one.
pub fn is_upgraded(version: &str) -> bool {
    is_supported(version) && !version.starts_with(RELEASE.trim_suffix('0'))
}

/// Names the supported ways to upgrade a cluster that has a node which is too old.
pub fn upgrade_hint() -> String {
    format!(
        "upgrade all nodes to {RELEASE} first, with the swarmctl of that release; or stop swarmd \
         on all nodes, and then start them with {OWN_VERSION}"
    )
}

/// Returns whether a call has failed because the manager lacks its method.
pub(crate) fn is_unknown_method(status: &Status) -> bool {
    status.code() == Code::Unimplemented
        && status.message().ends_with("is not offered by this manager")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_after_the_last_release_is_upgraded() {
        for version in ["0.0.9", RELEASE, "0.7.12"] {
            assert!(!is_upgraded(version), "{version}");
        }
        for version in [OWN_VERSION, "0.70.0", "1.0.0"] {
            assert!(is_upgraded(version), "{version}");
        }
    }
}
