//! The variables that the cluster stores for compose projects.

use types::level::VARIABLES;
use wire::swarm::v1 as pb;

use crate::client::{Client, call};
use crate::error::{CliError, Result};

/// Lists the variables of a project without their values.
///
/// # Errors
/// If the call fails.
pub async fn list(client: &Client, project: &str) -> Result<Vec<pb::StoredVariable>> {
    let request = pb::ListVariablesRequest { project: project.to_owned() };
    match call("list the stored variables", client.variables().list(request)).await {
        // A cluster stores no variables while any of its managers lacks this call.
        Err(error) if error.is_unimplemented() => Ok(Vec::new()),
        answer => Ok(answer?.variables),
    }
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
    match call("change the stored variables", client.variables().change(request)).await {
        Err(error) if error.is_unimplemented() => Err(CliError::Failed(format!(
            "a stored variable needs feature level {VARIABLES}; upgrade all managers"
        ))),
        answer => answer,
    }
}
