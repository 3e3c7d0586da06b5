//! Pushed images whose data no manager has, as after a restore of the cluster state.

use wire::swarm::v1::{ImageKind, ImageSummary, ListImagesRequest};

use crate::client::{Client, call};
use crate::out;

/// Lists the lost images. If the request fails, no image is known to be lost.
async fn list(client: &Client) -> Vec<ImageSummary> {
    let mut store = client.image_store();
    let listed = call("list images", store.list(ListImagesRequest {})).await;
    let mut images = listed.unwrap_or_default().images;
    images.retain(|image| image.copies == 0 && image.kind() != ImageKind::Copy);
    images
}

/// Whether a reference is that of a lost image.
pub(crate) async fn includes(client: &Client, reference: &str) -> bool {
    list(client).await.iter().any(|image| {
        format!("{}@{}", types::image::qualified(&image.name), image.digest) == reference
    })
}

/// Warns of the lost images that a service needs.
pub(crate) async fn warn(client: &Client) {
    let mut images = list(client).await;
    images.retain(|image| !image.services.is_empty());
    for image in &images {
        let name = &image.name;
        let services = image.services.join(", ");
        out::note(&format!(
            "warning: no manager has the data of image {name}, which {services} needs"
        ));
    }
    if !images.is_empty() {
        out::note("hint: push it again, or run `swarmctl compose up -d` in its project");
    }
}
