//! Keeps the defaults for ports from a cluster whose managers do not all apply them.

use compose::Stack;
use types::level::PORT_DEFAULTS;
use types::port_set::LABEL_PREFIX;

use crate::{Cluster, Result};

/// Removes the labels that list the ports, unless the cluster has their feature level. A leader of
/// the last release would ignore them, and the upgrade of that leader would then close the ports.
pub(crate) fn remove_below_level(stack: &mut Stack, cluster: &dyn Cluster) -> Result<()> {
    let all = stack.services.iter().flat_map(|service| &service.spec.annotations);
    let mut keys = all.flat_map(|annotations| annotations.labels.keys());
    if !keys.any(|key| key.starts_with(LABEL_PREFIX)) || cluster.feature_level()? >= PORT_DEFAULTS {
        return Ok(());
    }

    for annotations in stack.services.iter_mut().flat_map(|service| &mut service.spec.annotations) {
        annotations.labels.retain(|key, _| !key.starts_with(LABEL_PREFIX));
    }
    Ok(())
}
