//! Looks up the digest of a service's tag. [`image_tag`] has the rules.

use docker_api::Result;
use docker_api::change::image_tag::{self, Lookup};
use rpc::v1::images_client::ImagesClient;
use wire::api::ServiceSpec;
use wire::swarm::v1::ResolveImageRequest;

use crate::body::uri;
use crate::context::Context;

/// Pins a spec to the image that its registry has now. Returns a warning if the service keeps an
/// earlier digest instead. The lookup is authorized as the client's own.
pub(crate) async fn resolve(
    cx: &Context,
    lookup: Lookup,
    spec: &mut ServiceSpec,
) -> Result<Option<String>> {
    let Lookup { tag, registry_auth, current_image } = lookup;
    let request = ResolveImageRequest { image: tag.clone(), registry_auth };
    let failure = match ImagesClient::new(cx.channel()?).resolve(request).await {
        Ok(found) => {
            image_tag::pin(spec, &tag, &found.get_ref().image);
            return Ok(None);
        }
        Err(failure) => failure,
    };

    // An image that is in no registry is common, and dockerd does not warn about it either.
    let Some(current_image) = current_image else {
        return Ok(None);
    };
    if is_rebuilt_here(cx, &tag, &current_image).await {
        return Ok(None);
    }

    // Nodes have pulled the digest. Under the tag, they have nothing or an older release.
    image_tag::pin(spec, &tag, &current_image);
    Ok(Some(format!("cannot look up image {tag}: {}; keeping {current_image}", failure.message())))
}

/// Whether this node has a newer image under the tag than the one that the service runs.
async fn is_rebuilt_here(cx: &Context, tag: &str, current_image: &str) -> bool {
    match (created_at(cx, tag).await, created_at(cx, current_image).await) {
        (Some(tagged), Some(current)) => tagged > current,
        _ => false,
    }
}

async fn created_at(cx: &Context, image: &str) -> Option<jiff::Timestamp> {
    let path = uri(format!("/images/{image}/json")).ok()?;
    let inspected = cx.engine()?.get_json(path).await.ok()?;
    inspected["Created"].as_str()?.parse().ok()
}
