//! Keeps from older managers what they would take for something else.

use types::level::{LOCALHOST_PORTS, LOCALHOST_PORTS_REFUSAL};
use types::service::LOCALHOST_PORT;
use wire::api;
use wire::swarm::v1::StatusRequest;

use crate::client::{Client, call};
use crate::error::{CliError, Result};

/// Refuses a spec that needs a higher feature level than the cluster has. A leader of 0.1.0 would
/// open a port of localhost to everybody.
pub(crate) async fn check(
    client: &Client,
    attempt: &str,
    spec: Option<&api::ServiceSpec>,
) -> Result<()> {
    let endpoint = spec.and_then(|spec| spec.endpoint.as_ref());
    if !endpoint.is_some_and(|e| e.ports.iter().any(|port| port.name == LOCALHOST_PORT)) {
        return Ok(());
    }
    let status = call(attempt, client.cluster().status(StatusRequest {})).await?;
    match status.feature_level < LOCALHOST_PORTS {
        true => Err(CliError::Failed(format!(
            "cannot {attempt}: {LOCALHOST_PORTS_REFUSAL}"
        ))),
        false => Ok(()),
    }
}
