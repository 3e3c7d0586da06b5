//! Looks up the digest of a service's tag. [`image_tag`] has the rules.

use docker_api::change::image_tag::{self, Lookup};
use docker_api::{ApiError, Result};
use rpc::v1::images_client::ImagesClient;
use wire::api::ServiceSpec;
use wire::swarm::v1::ResolveImageRequest;

use crate::body::uri;
use crate::context::Context;

/// Pins a spec to the image that its registry has now. The lookup is authorized as the client's
/// own.
///
/// # Errors
/// If the lookup fails for a forced update, which would then seem to have brought a newer image.
pub(crate) async fn resolve(cx: &Context, lookup: Lookup, spec: &mut ServiceSpec) -> Result<()> {
    let Lookup { tag, registry_auth, current_image } = lookup;
    let request = ResolveImageRequest { image: tag.clone(), registry_auth };
    let failure = match ImagesClient::new(cx.channel()?).resolve(request).await {
        Ok(found) => {
            image_tag::pin(spec, &tag, &found.get_ref().image);
            return Ok(());
        }
        Err(failure) => failure,
    };

    // An image that is in no registry is common, and dockerd does not warn about it either.
    let Some(current_image) = current_image else {
        return Ok(());
    };
    if is_rebuilt_here(cx, &tag, &current_image).await {
        return Ok(());
    }

    Err(ApiError::unavailable(format!(
        "cannot look up image {tag}: {}; nothing was changed\nhint: to restart the service with \
         the image that it has, run `swarmctl service update --force`",
        failure.message()
    )))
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
