//! Exports a registry image for the managers' copy, also for a platform other than this node's.
//!
//! All platforms of an image share its digest. The containerd image store keeps them side by side.
//! The classic store lets the digest name only one, and does not tell the ID of an image that it
//! has pulled without getting the digest. So the foreign image *borrows* the digest: the engine's
//! own image gives it up, and a second pull, which downloads no layer, returns it.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use bollard::query_parameters::{RemoveImageOptions, TagImageOptionsBuilder};
use bytes::Bytes;
use executor::{ByteSink, ExecError};
use futures_util::StreamExt;
use http::Request;
use http_body_util::{BodyExt, Empty};
use serde_json::json;
use tokio::time::timeout;
use types::ContainerSpec;
use types::node::Platform;

use super::{DIGEST_TAKEN, Images, is_present, not_here, split_reference};
use crate::engine::{Engine, root_cause};
use crate::stored_images;

/// The repository of the temporary tags. It contains [`types::image::PREFIX`], so no deployer can
/// name it. The tags are constant, so the next export removes those that a crash has left.
const REPOSITORY: &str = "export.swarmd.internal/copy";

/// Keeps the image that has lent its digest.
const LENDER_TAG: &str = "lender";

/// Keeps the foreign image during its export.
const FOREIGN_TAG: &str = "foreign";

/// The classic image store responds only after it has written all layers to a temporary file.
const SAVE_TIMEOUT: Duration = Duration::from_secs(60 * 60);

impl Images {
    /// Sends the image of a spec as `docker save` writes it. Afterwards, its reference means the
    /// same to this node's tasks as before.
    pub(crate) async fn export(
        &self,
        engine: &Engine,
        spec: &ContainerSpec,
        platform: Option<&Platform>,
        sink: ByteSink,
    ) -> Result<(), ExecError> {
        let Some(wanted) = platform else {
            self.fetch(engine, spec).await?;
            return stored_images::export(engine, &spec.image, sink).await;
        };

        let is_native = self.architecture.get() == Some(&wanted.architecture);
        if is_native {
            self.fetch(engine, spec).await?;
        }
        if is_native && platform_of(engine, &spec.image).await.as_ref() == Some(wanted) {
            return stored_images::export(engine, &spec.image, sink).await;
        }

        remove_temporary_tags(engine).await;
        let exported = match Box::pin(self.pull_foreign(engine, spec, wanted)).await {
            Ok(name) => save_platform(engine, &name, wanted, &sink).await,
            Err(error) => Err(error),
        };
        remove_temporary_tags(engine).await;
        exported
    }

    /// Pulls an image for a platform, and returns a name under which the engine exports it.
    async fn pull_foreign(
        &self,
        engine: &Engine,
        spec: &ContainerSpec,
        wanted: &Platform,
    ) -> Result<String, ExecError> {
        let was_present = is_present(engine, &spec.image).await;
        match self.pull_for(engine, spec, wanted).await {
            // The engine keeps both platforms, or has had this one.
            Ok(()) if was_present => Ok(by_digest(&spec.image)),
            Ok(()) => set_aside(engine, &spec.image, FOREIGN_TAG).await,
            Err(error) if error.to_string().to_lowercase().contains(DIGEST_TAKEN) => {
                self.borrow_digest(engine, spec, wanted).await
            }
            Err(error) => Err(error),
        }
    }

    /// Gives a temporary tag to an image whose layers the engine has just downloaded.
    async fn borrow_digest(
        &self,
        engine: &Engine,
        spec: &ContainerSpec,
        wanted: &Platform,
    ) -> Result<String, ExecError> {
        let lender = platform_of(engine, &spec.image).await;
        set_aside(engine, &spec.image, LENDER_TAG).await?;

        let foreign = match self.pull_for(engine, spec, wanted).await {
            Ok(()) => set_aside(engine, &spec.image, FOREIGN_TAG).await,
            Err(error) => Err(error),
        };

        // If this fails, the next task pulls the image, or takes the managers' copy.
        if let Some(lender) = lender
            && let Err(error) = self.pull_for(engine, spec, &lender).await
        {
            tracing::warn!(image = spec.image, %error, "cannot pull the node's own image again");
        }
        foreign
    }

    async fn pull_for(
        &self,
        engine: &Engine,
        spec: &ContainerSpec,
        platform: &Platform,
    ) -> Result<(), ExecError> {
        let mut spec = spec.clone();
        spec.labels.insert(run_options::label("platform"), platform.to_string());

        let pulled = Box::pin(self.obtain(engine, &spec)).await;
        pulled.map_err(|error| not_here(&spec.image, &error.to_string()))
    }
}

/// Sends one platform of an image. Without the parameter, the containerd image store fails if it
/// lacks the node's own platform. Engines before Docker 28 ignore it.
async fn save_platform(
    engine: &Engine,
    name: &str,
    platform: &Platform,
    sink: &ByteSink,
) -> Result<(), ExecError> {
    let failed = |why: &dyn Display| ExecError::retry(format!("cannot export the image: {why}"));

    let wanted = json!({"os": platform.os, "architecture": platform.architecture}).to_string();
    let wanted: String = form_urlencoded::byte_serialize(wanted.as_bytes()).collect();
    let request = Request::get(format!("/images/{name}/get?platform={wanted}"))
        .body(Empty::<Bytes>::new().map_err(io::Error::other))
        .map_err(|error| failed(&error))?;

    let response = timeout(SAVE_TIMEOUT, engine.address.send(request)).await;
    let response = response.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
    if !response.status().is_success() {
        let body = response.into_body().collect().await.map_err(|error| failed(&error))?;
        return Err(failed(&String::from_utf8_lossy(&body.to_bytes()).trim()));
    }

    let mut chunks = response.into_body().into_data_stream();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|error| failed(&error))?;
        if sink.send(chunk).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Returns a pinned reference without its tag.
fn by_digest(image: &str) -> String {
    let (name, digest) = split_reference(image);
    format!("{name}@{digest}")
}

async fn platform_of(engine: &Engine, image: &str) -> Option<Platform> {
    let found = engine.inspect_image(image).await.ok()?;
    Some(Platform { architecture: found.architecture?, os: found.os? }.of_images())
}

/// Replaces the digest of an image with a temporary tag, and returns its new name.
async fn set_aside(engine: &Engine, image: &str, tag: &str) -> Result<String, ExecError> {
    let reference = by_digest(image);
    let failed = |error| engine.operation_error("cannot rename the image", &error);

    let options = TagImageOptionsBuilder::default().repo(REPOSITORY).tag(tag).build();
    engine.docker().tag_image(&reference, Some(options)).await.map_err(failed)?;

    // An image with a tag in another repository loses only the digest, even if containers use it.
    let options = None::<RemoveImageOptions>;
    engine.docker().remove_image(&reference, options, None).await.map_err(failed)?;
    Ok(format!("{REPOSITORY}:{tag}"))
}

/// Removes the temporary tags, and with them the images that have no other name.
async fn remove_temporary_tags(engine: &Engine) {
    for tag in [FOREIGN_TAG, LENDER_TAG] {
        let name = format!("{REPOSITORY}:{tag}");
        let removed = engine.docker().remove_image(&name, None::<RemoveImageOptions>, None).await;
        if let Err(error) = removed {
            tracing::trace!(name, error = root_cause(&error), "cannot remove a temporary tag");
        }
    }
}
