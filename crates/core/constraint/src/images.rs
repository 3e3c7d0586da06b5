//! The names of the images that nodes report.
//!
//! Agents list them in an engine label. Stock engines report none, so placement assumes that they
//! have none.

use types::Node;

/// The default registry and repository prefixes, which engines omit.
const IMPLIED: [&str; 3] = ["docker.io/library/", "docker.io/", "index.docker.io/"];

/// Returns the images that a node reports, each with its tag or the digest that it was pulled by.
pub fn held(node: &Node) -> impl Iterator<Item = &str> {
    node.conditions().images()
}

/// The name without its tag and digest.
pub(crate) fn without_tag(image: &str) -> &str {
    let image = image.split_once('@').map_or(image, |(name, _)| name);
    match image.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => name,
        _ => image,
    }
}

/// Returns the names under which a node may report an image: by digest first, then by tag.
pub fn reported(reference: &str) -> impl Iterator<Item = String> {
    let pinned = reference.split_once('@');
    let by_digest = pinned
        .map(|(name, digest)| format!("{}@{digest}", without_tag(strip_default_prefix(name))));
    by_digest.into_iter().chain(tagged(reference))
}

/// Strips the default registry and repository.
fn strip_default_prefix(name: &str) -> &str {
    let implied = IMPLIED.iter().find_map(|prefix| name.strip_prefix(prefix));
    implied.unwrap_or(name)
}

/// Returns the short `NAME:TAG` form, or `None` if the reference has a digest and no tag.
fn tagged(reference: &str) -> Option<String> {
    let (name, pinned) = match reference.split_once('@') {
        Some((name, _)) => (name, true),
        None => (reference, false),
    };
    let name = strip_default_prefix(name);
    if name.is_empty() {
        return None;
    }
    match (without_tag(name) == name, pinned) {
        (true, true) => None,
        (true, false) => Some(format!("{name}:latest")),
        (false, _) => Some(name.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_read_as_engines_list_them() {
        for (reference, want) in [
            ("redis", Some("redis:latest")),
            ("redis:7", Some("redis:7")),
            ("docker.io/library/redis:7", Some("redis:7")),
            ("docker.io/grafana/loki", Some("grafana/loki:latest")),
            ("localhost:5000/app", Some("localhost:5000/app:latest")),
            ("redis:7@sha256:00", Some("redis:7")),
            ("redis@sha256:00", None),
            ("", None),
        ] {
            assert_eq!(tagged(reference).as_deref(), want, "{reference}");
        }
        let names: Vec<_> = reported("docker.io/library/redis:7@sha256:00").collect();
        assert_eq!(names, ["redis@sha256:00", "redis:7"]);
        assert_eq!(without_tag("redis@sha256:00"), "redis");
        assert_eq!(without_tag("localhost:5000/app"), "localhost:5000/app");
        assert_eq!(without_tag("localhost:5000/app:1"), "localhost:5000/app");
    }
}
