//! Finds the objects that requests and specs name.

use std::sync::Arc;

use cluster_state::{Kind, State};
use types::image::{self, ImageKind, StoredImage};
use types::{Service, Task};

use crate::{ControlError, Result, crud};

/// Finds a service by its exact name. The index of names ignores case.
pub fn service_named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Service>> {
    state.services().by_name(name).find(|service| service.spec.annotations.name == name)
}

/// A task by id.
pub fn find_task<'a>(state: &'a State, id: &str) -> Result<&'a Arc<Task>> {
    let key = crud::parse_id::<Task>(id)?;
    state.tasks().get(key).ok_or_else(|| ControlError::not_found(Kind::Task, id))
}

/// Returns the pushed images with a name, whether or not a tag points to them.
pub fn image_versions<'a>(
    state: &'a State,
    name: &str,
) -> impl Iterator<Item = &'a Arc<StoredImage>> + use<'a> {
    let wanted = image::qualified(name);
    state.stored_images().iter().filter(move |image| {
        image.kind != ImageKind::Copy && image::qualified(&image.manifest.name) == wanted
    })
}

/// Finds the newest build or push of a name, in any project. With a digest, it also finds an
/// untagged image. Within a project, use `control::image::meaning`.
pub fn image_named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<StoredImage>> {
    let mut versions = image_versions(state, name);
    if let Some((_, digest)) = name.split_once('@') {
        return versions.find(|image| digest.parse() == Ok(image.manifest.config.digest));
    }

    // A push removes the tags of projects, so those that exist are newer than the shared one.
    let tagged = versions.filter(|image| image.has_tag());
    tagged.max_by_key(|image| image.builds.values().filter_map(|build| build.tagged_at).max())
}
