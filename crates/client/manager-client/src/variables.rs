//! The variables that the cluster stores for compose projects.

use wire::swarm::v1 as pb;

use crate::client::{Client, call};
use crate::error::Result;

/// Lists the variables of a project without their values.
///
/// # Errors
/// If the call fails.
pub async fn list(client: &Client, project: &str) -> Result<Vec<pb::StoredVariable>> {
    let request = pb::ListVariablesRequest { project: project.to_owned() };
    Ok(call("list the stored variables", client.variables().list(request)).await?.variables)
}

/// Lists the variables of a project with their values.
///
/// # Errors
/// If the call fails, or the caller may not deploy the project.
pub async fn read(client: &Client, project: &str) -> Result<Vec<pb::StoredVariable>> {
    // Viewers may not make the second call, but they may work with a project without variables.
    if list(client, project).await?.is_empty() {
        return Ok(Vec::new());
    }

    let request = pb::ListVariablesRequest { project: project.to_owned() };
    Ok(call("read the stored variables", client.variables().read(request)).await?.variables)
}

/// Sets and removes variables.
///
/// # Errors
/// If the change is refused.
pub async fn change(
    client: &Client,
    request: pb::ChangeVariablesRequest,
) -> Result<pb::ChangeVariablesResponse> {
    call("change the stored variables", client.variables().change(request)).await
}
