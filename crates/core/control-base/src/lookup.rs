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

/// Finds a pushed image by name. With a digest, it also finds an untagged one.
pub fn image_named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<StoredImage>> {
    let wanted = image::qualified(name);
    let digest = name.split_once('@').map(|(_, digest)| digest);
    state.stored_images().iter().find(|image| {
        let has_version = match digest {
            Some(digest) => digest.parse() == Ok(image.manifest.config.digest),
            None => image.kind == ImageKind::Tagged,
        };
        has_version
            && image.kind != ImageKind::Copy
            && image::qualified(&image.manifest.name) == wanted
    })
}
