//! Falls back to the node's own copy of a [pinned tag](types::pinned_tag).

use std::collections::HashMap;

use bollard::query_parameters::ListImagesOptionsBuilder;
use executor::ExecError;
use types::{Task, pinned_tag};

use super::without_tag;
use crate::engine::Engine;

/// Returns the tag to run after the pull of a task's digest has failed with `error`.
///
/// # Errors
/// Returns `error` if the pull will be retried, or the node has no copy that the task may use.
pub(crate) async fn fall_back(
    engine: &Engine,
    task: &Task,
    error: ExecError,
) -> Result<String, ExecError> {
    if !error.is_temporary()
        && let Some(tag) = pinned_tag::fallback(task)
        && is_newest_copy(engine, tag).await == Some(true)
    {
        tracing::warn!(image = tag, %error, "using what is on the node, pull failed");
        return Ok(tag.to_owned());
    }
    Err(error)
}

/// Whether no image that was pulled by digest is newer than the tag. Such pulls do not move the
/// tag, so it may name a release that the node has long replaced. Returns `None` without the tag.
async fn is_newest_copy(engine: &Engine, tag: &str) -> Option<bool> {
    let docker = engine.docker();
    let id = engine.inspect_image(tag).await.ok()?.id?;

    let repository =
        without_tag(tag).trim_start_matches("docker.io/").trim_start_matches("library/");
    let filters = HashMap::from([("reference", vec![repository])]);
    let options = ListImagesOptionsBuilder::default().filters(&filters).build();
    let images = docker.list_images(Some(options)).await.ok()?;

    let tagged = images.iter().find(|image| image.id == id)?;
    let mut untagged =
        images.iter().filter(|image| image.repo_tags.iter().all(|name| name.contains('@')));
    Some(untagged.all(|image| image.created < tagged.created))
}
