//! The node's copies of replicated volumes.
//!
//! A *replication group* replicates volumes between nodes with DRBD. The `drbd` crate does the
//! work, and this module supplies it with the node's settings.

use agent::Agent;
use types::{ClusterId, NodeId};
use wire::swarm::v1::ReplicationFacts;

use crate::config::NodeConfig;

/// Follows the leader's orders for groups until the future is dropped.
pub(crate) fn run(
    config: &NodeConfig,
    cluster: ClusterId,
    node: NodeId,
    agent: &Agent,
) -> impl Future<Output = !> + Send + use<> {
    Box::pin(volume_drbd::run(volume_drbd::Config {
        cluster,
        node,
        state_dir: config.state_dir.clone(),
        executor: config.executor.clone(),
        plane: config.plane.clone(),
        session: agent.channel(),
    }))
}

/// Examines the node for `swarmctl doctor`.
pub(crate) async fn facts(config: &NodeConfig, cluster: ClusterId) -> ReplicationFacts {
    let obstacle = volume_drbd::obstacle(&config.state_dir, &*config.executor, &config.plane).await;
    let copies = volume_drbd::stored_copies(&config.state_dir, cluster).unwrap_or_default();
    ReplicationFacts {
        unsupported: obstacle.unwrap_or_default(),
        copies: copies.len().try_into().unwrap_or(u32::MAX),
    }
}
