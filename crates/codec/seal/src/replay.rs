//! What a manager must leave alone while it replays the log of the first release.

use types::Cluster;

/// Whether a cluster is still at level 1, whose managers cannot read an encrypted log.
pub(crate) fn predates_encryption(cluster: &Cluster) -> bool {
    cluster.feature_level <= 1
}
