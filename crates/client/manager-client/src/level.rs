//! Rejects specs that managers at a lower feature level would misinterpret.

use types::level::{INGRESS, LOCALHOST_PORTS, LOCALHOST_PORTS_REFUSAL, PORT_SCOPES, RUN_OPTIONS};
use types::service::LOCALHOST_PORT;
use types::{port_scope, route};
use wire::api;
use wire::swarm::v1::StatusRequest;

use crate::client::{Client, call};
use crate::error::{CliError, Result};

/// Refuses a spec that needs a higher feature level than the cluster has. A leader of 0.1.0 would
/// open a port of localhost to everybody, and one of 0.2.0 would ignore run options and routes.
pub(crate) async fn check(
    client: &Client,
    attempt: &str,
    spec: Option<&api::ServiceSpec>,
) -> Result<()> {
    let Some((level, refusal)) = spec.and_then(needed) else {
        return Ok(());
    };
    let status = call(attempt, client.cluster().status(StatusRequest {})).await?;
    match status.feature_level < level {
        true => Err(CliError::Failed(format!("cannot {attempt}: {refusal}"))),
        false => Ok(()),
    }
}

/// The highest level that a spec needs, and what to say below it.
fn needed(spec: &api::ServiceSpec) -> Option<(u32, &'static str)> {
    let runtime = spec.task.as_ref().and_then(|task| task.runtime.as_ref());
    if let Some(api::task_spec::Runtime::Container(container)) = runtime
        && run_options::given(&container.labels).next().is_some()
    {
        return Some((RUN_OPTIONS, RUN_OPTIONS_REFUSAL));
    }
    let mut labels = spec.annotations.iter().flat_map(|a| a.labels.keys());
    if labels.any(|key| key.starts_with(route::LABEL_PREFIX)) {
        return Some((INGRESS, ROUTES_REFUSAL));
    }
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    if ports
        .clone()
        .any(|port| port.name.starts_with(port_scope::PREFIX))
    {
        return Some((PORT_SCOPES, PORT_SCOPES_REFUSAL));
    }
    let is_local = ports.any(|port| port.name == LOCALHOST_PORT);
    is_local.then_some((LOCALHOST_PORTS, LOCALHOST_PORTS_REFUSAL))
}

const RUN_OPTIONS_REFUSAL: &str = "a service with run options needs feature level 3; upgrade all \
    managers, and see `swarmctl cluster status` for what the level waits for";

const PORT_SCOPES_REFUSAL: &str = "a port with an address, interface or constraint needs feature \
    level 3; upgrade all managers";

const ROUTES_REFUSAL: &str = "a route needs feature level 3; upgrade all managers, and see \
    `swarmctl cluster status` for what the level waits for";
