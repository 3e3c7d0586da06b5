//! Image tags that the Engine API has pinned to a digest.
//!
//! A client of that API may name an image without a digest, and expects to read the same name back.
//! The spec stores the digest, so that all nodes run one image. A service label remembers the name
//! that the client sent. See `design/decisions/0400-pin-tags-in-the-engine-api.md`.

use crate::assignment::AssignmentOptions;
use crate::{Labels, ServiceSpec, Task};

/// The service label with the name that the client sent, followed by `@` and the digest.
pub const LABEL: &str = "swarmctl.pinned-tag";

/// Returns the value of [`LABEL`], or `None` unless `image` is `tag` with a digest.
pub fn label_value(tag: &str, image: &str) -> Option<String> {
    let (name, digest) = image.split_once('@')?;
    let is_same_tag = name == tag || name.strip_suffix(":latest") == Some(tag);
    is_same_tag.then(|| format!("{tag}@{digest}"))
}

/// Returns the name that the client sent, unless another client has changed the image since.
pub fn sent_name<'a>(service_labels: &'a Labels, image: &str) -> Option<&'a str> {
    let value = service_labels.get(LABEL)?;
    let (tag, _) = value.split_once('@')?;
    (label_value(tag, image)? == *value).then_some(tag)
}

/// Returns the [`sent_name`] of a spec.
pub fn of(spec: &ServiceSpec) -> Option<&str> {
    sent_name(&spec.annotations.labels, &spec.task.container()?.image)
}

/// Returns the tag that a node may run if it cannot pull the digest of an assigned task.
pub fn fallback(task: &Task) -> Option<&str> {
    if !AssignmentOptions::of(task).allows_local_image {
        return None;
    }
    of(&task.service_spec)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_counts_only_for_the_image_that_it_was_written_for() {
        let image = "host:5000/app:latest@sha256:01";
        let labels = [(LABEL.to_owned(), label_value("host:5000/app", image).unwrap())].into();

        assert_eq!(sent_name(&labels, image), Some("host:5000/app"));
        for other in ["host:5000/app:latest@sha256:02", "other:latest@sha256:01", "host:5000/app"] {
            assert_eq!(sent_name(&labels, other), None, "{other}");
        }
    }
}
