//! Refuses an image that no task could run, before anything is changed.

use types::conditions::NodeConditions;
use types::node::UNKNOWN_TAG;
use wire::api::Node;

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::list;

/// Fails if the registry reported an unknown tag and every node is known to lack the image. `why`
/// is the error of the registry lookup. Other lookup errors are tolerated, because the registry may
/// be down, or the image may exist only on the nodes.
pub(crate) async fn check(client: &Client, image: &str, why: &CliError) -> Result<()> {
    if !why.to_string().contains(UNKNOWN_TAG) {
        return Ok(());
    }
    let nodes = list::nodes(client, Vec::new()).await;
    if !nodes.is_ok_and(|nodes| nodes.iter().all(|node| lacks(node, image))) {
        return Ok(());
    }
    Err(CliError::Failed(format!(
        "image {image} is neither in its registry nor on a node; nothing was changed\n\
         hint: correct the tag or push the image; if you have just loaded it on a node, skip the \
         lookup with --no-resolve-image, or with --pull never for compose"
    )))
}

/// Returns whether a node is known to lack `image`. Stock engines do not report their images.
fn lacks(node: &Node, image: &str) -> bool {
    let engine = node.description.as_ref().and_then(|d| d.engine.as_ref());
    engine.map(|engine| NodeConditions::of(&engine.labels)).is_some_and(|conditions| {
        conditions.agent_version().is_some()
            && !conditions.images().any(|name| identity(name) == identity(image))
    })
}

/// Returns the part that all spellings of an image reference share: the digest, or else the last
/// path component with its tag.
fn identity(reference: &str) -> &str {
    let last = reference.rsplit(['@', '/']).next().unwrap_or(reference);
    last.strip_suffix(":latest").unwrap_or(last)
}

#[cfg(test)]
mod tests {
    use wire::api::{EngineDescription, NodeDescription};

    use super::*;

    fn node(labels: &[(&str, &str)]) -> Node {
        let labels = labels.iter().map(|(k, v)| ((*k).into(), (*v).into()));
        let engine = EngineDescription { labels: labels.collect(), ..EngineDescription::default() };
        Node {
            description: Some(NodeDescription {
                engine: Some(engine),
                ..NodeDescription::default()
            }),
            ..Node::default()
        }
    }

    #[test]
    fn only_a_node_that_reports_its_images_is_known_to_lack_one() {
        let held = "nginx:latest host:5000/app:1 redis@sha256:00";
        let own = node(&[("swarm.agent", "0.8.0"), ("swarm.images", held)]);
        for image in ["docker.io/library/nginx", "host:5000/app:1", "redis:7@sha256:00"] {
            assert!(!lacks(&own, image), "{image}");
        }
        assert!(lacks(&own, "host:5000/app:2") && lacks(&own, "nginx:1.99"));
        assert!(!lacks(&node(&[]), "nginx:1.99"), "a stock engine");
    }
}
