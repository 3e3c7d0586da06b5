//! Serves 0.7.0: its `swarmctl` states no version, and checks that the leader takes an unlock key.

use crate::error::ControlError;

/// Metadata of the `GetUnlockKey` response, which says that the leader accepts a chosen key.
pub const TAKES_KEY_METADATA: &str = "swarm-takes-unlock-key";

/// Returns the refusal of an image lookup without a `source`.
///
/// Every supported `swarmctl` sets that field. An older one would ignore the `refusal` of the
/// answer, and could deploy the wrong build.
pub(crate) fn outdated_client() -> ControlError {
    ControlError::Precondition(
        "this swarmctl is too old for the cluster\nhint: upgrade swarmctl to the version of the \
         managers"
            .to_owned(),
    )
}
