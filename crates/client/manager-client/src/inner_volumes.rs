//! Finds the image volumes that cover a part of other volumes. A snapshot of the outer volume lacks
//! their files.

mod same_run;

use wire::swarm::v1::{ImageVolume, ListLocalVolumesRequest, LocalVolume};

pub use self::same_run::{Gaps, add_to_restore};
use crate::client::{Client, call};
use crate::error::Result;
use crate::list::collect;

/// A volume that only an image declares, inside the mount of another.
#[derive(Debug)]
pub struct InnerVolume {
    /// The name of the volume.
    pub name: String,
    /// Its place and its protection.
    pub details: ImageVolume,
    /// False after the outer volume has failed over, or has moved while this one had no replica.
    pub is_on_same_node: bool,
}

/// Returns the volumes inside these, other than those among them. A failed listing must not prevent
/// a backup, so it counts as empty.
pub async fn find(client: &Client, outer: &[String]) -> Vec<InnerVolume> {
    inside(&list_volumes(client).await.unwrap_or_default(), outer)
}

/// Like [`find`], for one copy of a volume. Slot 0 stands for its only copy.
pub async fn of_copy(client: &Client, outer: &str, slot: u64) -> Vec<InnerVolume> {
    inside_copy(list_volumes(client).await.unwrap_or_default(), outer, slot)
}

/// Lists all volumes of the cluster.
///
/// # Errors
/// Fails if the request fails.
pub async fn list_volumes(client: &Client) -> Result<Vec<LocalVolume>> {
    let mut volumes = client.volumes();
    call("list volumes", collect(volumes.list(ListLocalVolumesRequest::default()))).await
}

/// Returns the volumes inside one copy of a volume. Slot 0 stands for its only copy.
fn inside_copy(mut listed: Vec<LocalVolume>, outer: &str, slot: u64) -> Vec<InnerVolume> {
    let mut has_other_copies = false;
    if let Some(volume) = listed.iter_mut().find(|volume| volume.name == outer && slot > 0) {
        has_other_copies = claimed_nodes(volume).len() > 1;
        volume.locations.retain(|location| location.slots.contains(&slot));
    }

    let mut found = inside(&listed, &[outer.to_owned()]);
    found.retain(|inner| inner.is_on_same_node || !has_other_copies);
    found
}

fn inside(listed: &[LocalVolume], outer: &[String]) -> Vec<InnerVolume> {
    let others = listed.iter().filter(|volume| !outer.contains(&volume.name));
    others
        .filter_map(|volume| {
            let details = volume.image_volume.clone()?;
            let around = listed.iter().find(|other| other.name == details.outer_volume)?;
            let nodes = claimed_nodes(around);
            let is_on_same_node = claimed_nodes(volume).iter().any(|node| nodes.contains(node));
            Some(InnerVolume { name: volume.name.clone(), details, is_on_same_node })
        })
        .filter(|inner| outer.contains(&inner.details.outer_volume))
        .collect()
}

fn claimed_nodes(volume: &LocalVolume) -> Vec<&str> {
    let claimed = volume.locations.iter().filter(|location| !location.slots.is_empty());
    claimed.map(|location| location.node_id.as_str()).collect()
}

impl InnerVolume {
    /// Says that a backup of the outer volume lacks these files.
    pub fn missing_from_backup(&self) -> String {
        let ImageVolume { path, outer_volume, .. } = &self.details;
        format!(
            "warning: the backup of {outer_volume} lacks {path}, whose files are in volume {}",
            self.name
        )
    }
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::VolumeLocation;

    use super::*;

    pub(super) fn volume(name: &str, node: &str, outer: Option<&str>) -> LocalVolume {
        let location =
            VolumeLocation { node_id: node.to_owned(), slots: vec![1], ..<_>::default() };
        let inside_of =
            |outer: &str| ImageVolume { outer_volume: outer.to_owned(), ..<_>::default() };
        LocalVolume {
            name: name.to_owned(),
            locations: vec![location],
            image_volume: outer.map(inside_of),
            ..<_>::default()
        }
    }

    #[test]
    fn an_inner_volume_on_another_node_is_told_apart() {
        let listed = [
            volume("data", "a", None),
            volume("here", "a", Some("data")),
            volume("there", "b", Some("data")),
            volume("beside", "a", Some("")),
        ];
        let found = inside(&listed, &["data".to_owned()]);
        let found: Vec<_> =
            found.iter().map(|inner| (inner.name.as_str(), inner.is_on_same_node)).collect();
        assert_eq!(found, [("here", true), ("there", false)]);
    }

    #[test]
    fn a_copy_does_not_contain_the_volumes_of_other_replicas() {
        let mut outer = volume("data", "a", None);
        let second = VolumeLocation { node_id: "b".to_owned(), slots: vec![2], ..<_>::default() };
        outer.locations.push(second);
        let listed =
            vec![outer, volume("one", "a", Some("data")), volume("two", "b", Some("data"))];

        let found = inside_copy(listed, "data", 2);
        assert_eq!(found.iter().map(|inner| inner.name.as_str()).collect::<Vec<_>>(), ["two"]);
    }
}
