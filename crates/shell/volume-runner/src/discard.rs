//! Deletes the volumes that previews and drills have finished with.

use std::sync::Arc;

use tokio::time::sleep;

use crate::node::{Node, RETRY_DELAY};

/// Deletes the volumes that the leader has named. The engine refuses while a container refers to
/// one, so this retries until it is dropped.
pub(crate) async fn delete(node: Arc<Node>, mut volumes: Vec<String>) {
    while !volumes.is_empty() {
        let mut remaining = Vec::new();
        for volume in volumes {
            match node.volumes().remove(&volume).await {
                Ok(()) => tracing::info!(volume, "deleted a volume of a preview or a drill"),
                Err(error) => {
                    tracing::debug!(volume, ?error, "cannot delete a volume yet");
                    remaining.push(volume);
                }
            }
        }

        volumes = remaining;
        sleep(RETRY_DELAY).await;
    }
}
