//! The size of the specs of a release.

use prost::Message;
use types::ServiceSpec;

/// Returns the size of a spec, as it counts towards the limit of a release.
pub fn encoded_bytes(spec: &ServiceSpec) -> usize {
    crate::api::ServiceSpec::from(spec).encoded_len()
}
