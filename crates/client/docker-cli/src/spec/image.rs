//! The image of a spec, after its tag has been resolved.

use wire::api::{Platform, ServiceSpec};

use super::build::container_mut;
use super::error::Result;

/// An image reference to put into a spec.
#[derive(Debug, Clone, PartialEq)]
pub struct Pinned {
    image: String,
    /// The image's platforms. `None` keeps those of the spec.
    platforms: Option<Vec<Platform>>,
}

impl Pinned {
    /// Returns an image that runs on these platforms.
    pub fn new(image: String, platforms: Vec<Platform>) -> Self {
        Self { image, platforms: Some(platforms) }
    }

    /// Returns an image that leaves the platforms of a spec as they are.
    pub fn keeping_platforms(image: &str) -> Self {
        Self { image: image.to_owned(), platforms: None }
    }

    /// Returns the reference unchanged, without a digest.
    pub fn as_named(image: &str) -> Self {
        Self::new(image.to_owned(), Vec::new())
    }

    /// Returns the reference.
    pub fn reference(&self) -> &str {
        &self.image
    }

    /// Replaces the reference with another version of the same image, and keeps the platforms.
    pub fn set_reference(&mut self, image: String) {
        self.image = image;
    }

    /// Returns whether the image is in the cluster's own image store.
    pub fn is_stored(&self) -> bool {
        types::image::is_stored(&self.image)
    }

    /// Sets the image and its platforms in a spec.
    ///
    /// # Errors
    /// Fails if the spec does not describe a container.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        let task = spec.task.get_or_insert_default();
        container_mut(task)?.image.clone_from(&self.image);
        match &self.platforms {
            // Do not create a placement only to hold an empty list, which would change the spec.
            Some(known) if !known.is_empty() || task.placement.is_some() => {
                task.placement.get_or_insert_default().platforms.clone_from(known);
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns whether `before` is `image` with a digest appended.
pub fn is_pinned(before: &str, image: &str) -> bool {
    let name = before.split_once('@').map(|(name, _)| name);
    name.is_some_and(|name| name == image || name.strip_suffix(":latest") == Some(image))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_pinned_compares_names_without_the_digest() {
        assert!(is_pinned("app:1@sha256:00", "app:1"));
        assert!(is_pinned("host:5000/app:latest@sha256:00", "host:5000/app"));
        assert!(!is_pinned("app:1@sha256:00", "app"));
        assert!(!is_pinned("app:1", "app:1"));
    }
}
