//! Images for several platforms: their IDs, their limits, and the nodes that can run them.
//!
//! A [list](Manifest) is one record, so tags, releases and garbage collection treat it like any
//! other image. See `design/images.md`.

use std::collections::BTreeSet;

use aws_lc_rs::digest::{Context, SHA256};
use types::image::{Blob, Manifest, PLATFORMS_MAX, Sha256};
use types::node::Platform;

use super::Result;
use crate::error::ControlError;

/// Gives a list its ID. Any other manifest stays as it is.
pub fn identify(manifest: &mut Manifest) {
    if manifest.is_list() {
        manifest.config = id_of(manifest);
    }
}

/// Like the ID of any image, that of a list depends neither on its name nor on the compression of
/// its layers. Specs contain it, so it must stay the same in every release.
fn id_of(list: &Manifest) -> Blob {
    let mut hash = Context::new(&SHA256);
    for entry in &list.entries {
        hash.update(format!("{} {}\n", entry.platform, entry.config.digest).as_bytes());
    }

    let mut digest = Sha256([0; 32]);
    digest.0.copy_from_slice(hash.finish().as_ref());
    Blob { digest, size_bytes: 0 }
}

/// Refuses a list that the cluster cannot store, or from which a node could not choose.
pub(super) fn check(list: &Manifest) -> Result<()> {
    let is_complete =
        |platform: &Platform| !platform.os.is_empty() && !platform.architecture.is_empty();
    let distinct: BTreeSet<_> = list.platforms().map(Platform::of_images).collect();

    let why = if list.entries.len() > PLATFORMS_MAX {
        format!("the image has more than {PLATFORMS_MAX} platforms")
    } else if distinct.len() < list.entries.len() || !distinct.iter().all(is_complete) {
        "each image of a list needs a platform of its own".to_owned()
    } else if !list.platforms().is_sorted()
        || list.config != id_of(list)
        || list.platform != Platform::default()
        || !list.layers.is_empty()
    {
        "a list must be sorted, and can have no platform, configuration or layer itself".to_owned()
    } else {
        return Ok(());
    };
    Err(ControlError::Argument(why))
}

/// Returns the entries of a placement that select the nodes which can run a list.
pub(super) fn node_platforms(list: &Manifest) -> Vec<Platform> {
    list.platforms().flat_map(|platform| platform.of_images().of_nodes()).collect()
}
