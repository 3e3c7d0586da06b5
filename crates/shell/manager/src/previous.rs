//! Serves 0.7.0: its programs ask whether the leader has features that every leader now has.

use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use wire::swarm::v1::VolumePolicy;

/// What a status says about volumes, which every cluster now pins.
pub(crate) const VOLUME_POLICY: VolumePolicy = VolumePolicy::Pin;

/// Tells a joining node that it may become a witness.
pub(crate) fn announce_witnesses(reply: &mut MetadataMap) {
    reply.insert(types::witness::METADATA_KEY, AsciiMetadataValue::from_static("1"));
}
