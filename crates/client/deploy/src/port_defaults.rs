//! Keeps the defaults for ports from a cluster whose managers do not all apply them.

use compose::Stack;
use manager_client::client::{Client, call};
use manager_client::error::Result;
use types::level::PORT_DEFAULTS;
use types::port_set::LABEL_PREFIX;
use wire::swarm::v1::StatusRequest;

/// Removes the labels that list the ports, unless the cluster has their feature level. A leader of
/// the last release would ignore them, and the upgrade of that leader would then close the ports.
pub(crate) async fn remove_below_level(client: &Client, stack: &mut Stack) -> Result<()> {
    let all = stack.services.iter().flat_map(|service| &service.spec.annotations);
    if !all
        .flat_map(|annotations| annotations.labels.keys())
        .any(|key| key.starts_with(LABEL_PREFIX))
    {
        return Ok(());
    }

    let mut cluster = client.cluster();
    let status = call("read the cluster status", cluster.status(StatusRequest {})).await?;
    if status.feature_level >= PORT_DEFAULTS {
        return Ok(());
    }

    for annotations in stack.services.iter_mut().flat_map(|service| &mut service.spec.annotations) {
        annotations.labels.retain(|key, _| !key.starts_with(LABEL_PREFIX));
    }
    Ok(())
}
