//! Lists the engine's images, which the node reports for placement.

use std::time::{Duration, Instant};

use bollard::models::ImageSummary;
use bollard::query_parameters::ListImagesOptions;
use tokio::sync::Mutex;
use tokio::time::timeout;
use types::conditions::{IMAGES_BYTES_MAX, IMAGES_MAX};

use crate::engine::Engine;

/// The minimum interval between refreshes. Each change of the list updates the node's record.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// The timeout of a refresh. An engine with a slow disk could otherwise exceed the timeout of the
/// node description, and placement works without the list.
pub(crate) const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);

/// The name of an untagged image.
const UNTAGGED: &str = "<none>";

/// The cached list of images.
#[derive(Debug, Default)]
pub(crate) struct ImageList {
    last: Mutex<Option<(Instant, String)>>,
}

impl ImageList {
    /// Returns the image references, newest first and separated by spaces. An image without a tag
    /// is listed by its digest. If the engine does not respond in time, returns the previous list.
    pub(crate) async fn names(&self, engine: &Engine) -> String {
        let mut last = self.last.lock().await;
        let previous = match &*last {
            Some((listed_at, names)) if listed_at.elapsed() < REFRESH_INTERVAL => {
                return names.clone();
            }
            Some((_, names)) => names.clone(),
            None => String::new(),
        };

        let docker = engine.docker();
        let listed = docker.list_images(None::<ListImagesOptions>);
        let names = match timeout(REFRESH_TIMEOUT, listed).await {
            Ok(Ok(images)) => names(images),
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot list the images");
                previous
            }
            Err(_) => {
                tracing::debug!("listing the images takes too long");
                previous
            }
        };

        *last = Some((Instant::now(), names.clone()));
        names
    }
}

fn names(images: Vec<ImageSummary>) -> String {
    let mut named: Vec<_> = images
        .into_iter()
        .flat_map(|image| {
            let created = image.created;
            let untagged = image.repo_tags.iter().all(|tag| tag.starts_with(UNTAGGED));
            let digests = if untagged { image.repo_digests } else { Vec::new() };
            let names = image.repo_tags.into_iter().chain(digests);
            names.map(move |name| (std::cmp::Reverse(created), name))
        })
        .filter(|(_, tag)| !tag.starts_with(UNTAGGED) && !tag.contains(' '))
        .collect();
    named.sort();

    let mut list = String::new();
    for (_, tag) in named.into_iter().take(IMAGES_MAX) {
        if list.len() + 1 + tag.len() > IMAGES_BYTES_MAX {
            break;
        }
        if !list.is_empty() {
            list.push(' ');
        }
        list.push_str(&tag);
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(created: i64, tags: &[&str]) -> ImageSummary {
        ImageSummary {
            created,
            repo_tags: tags.iter().map(|t| (*t).to_owned()).collect(),
            ..ImageSummary::default()
        }
    }

    #[test]
    fn lists_newest_first_and_omits_unnamed_images() {
        let images = vec![
            image(1, &["old:1"]),
            image(3, &["new:2", "new:latest"]),
            image(2, &["<none>:<none>"]),
            image(9, &[]),
            ImageSummary { repo_digests: vec!["pinned@sha256:00".to_owned()], ..image(4, &[]) },
        ];
        assert_eq!(names(images), "pinned@sha256:00 new:2 new:latest old:1");
    }

    #[test]
    fn the_list_is_bounded_in_number_and_size() {
        let many = (0..100).map(|n| image(n, &[&format!("app:{n}")]));
        let list = names(many.collect());
        assert_eq!(list.split(' ').count(), IMAGES_MAX);
        assert!(list.starts_with("app:99 "));
        let long = (0..100).map(|n| image(n, &[&format!("{}:{n}", "x".repeat(300))]));
        assert!(names(long.collect()).len() <= IMAGES_BYTES_MAX);
    }
}
