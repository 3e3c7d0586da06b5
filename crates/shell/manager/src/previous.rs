//! Serves 0.7.0: its programs ask whether the leader has features that every leader now has.

use tonic::metadata::{AsciiMetadataValue, MetadataMap};

/// Tells a joining node that it may become a witness.
pub(crate) fn announce_witnesses(reply: &mut MetadataMap) {
    reply.insert(types::witness::METADATA_KEY, AsciiMetadataValue::from_static("1"));
}
