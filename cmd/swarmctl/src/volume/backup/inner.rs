//! Finds the image volumes that cover a part of other volumes. A snapshot of the outer volume lacks
//! their files.

use wire::swarm::v1::{ImageVolume, ListLocalVolumesRequest};

use crate::client::Client;

/// A volume that only an image declares, inside the mount of another.
pub(super) struct InnerVolume {
    pub(super) name: String,
    pub(super) details: ImageVolume,
}

/// Returns the volumes inside these, other than those among them. A failed listing must not prevent
/// a backup or a restore, so it counts as empty.
pub(super) async fn find(client: &Client, outer: &[String]) -> Vec<InnerVolume> {
    let listed = crate::volume::list(client, ListLocalVolumesRequest::default()).await;
    let others = listed.into_iter().flatten().filter(|volume| !outer.contains(&volume.name));
    others
        .filter_map(|volume| Some(InnerVolume { details: volume.image_volume?, name: volume.name }))
        .filter(|inner| outer.contains(&inner.details.outer_volume))
        .collect()
}

impl InnerVolume {
    /// Says that a backup of the outer volume lacks these files.
    pub(super) fn missing_from_backup(&self) -> String {
        let ImageVolume { path, outer_volume, .. } = &self.details;
        format!(
            "warning: the backup of {outer_volume} lacks {path}, whose files are in volume {}",
            self.name
        )
    }
}
