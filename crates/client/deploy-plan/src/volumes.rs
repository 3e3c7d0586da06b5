//! What a deploy needs to know of the cluster's volumes.

use wire::swarm::v1::volume_location::Status;
use wire::swarm::v1::{LocalVolume, VolumeLocation};

/// The volumes of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Volumes(pub Vec<LocalVolume>);

impl Volumes {
    /// Whether a volume is replicated, or is being converted.
    pub fn is_replicated(&self, name: &str) -> bool {
        let mut named = self.0.iter().filter(|volume| volume.name == name);
        named.any(|volume| volume.mirror.is_some())
    }

    /// The copies of a volume that exist, those with a claim first.
    pub fn copies(&self, name: &str) -> Vec<&VolumeLocation> {
        let named = self.0.iter().filter(|volume| volume.name == name);
        let mut existing: Vec<_> = named.flat_map(|volume| &volume.locations).collect();
        existing.retain(|location| !location.is_planned && location.status() != Status::Missing);
        existing.sort_by_key(|location| location.slots.is_empty());
        existing
    }
}
