//! Asks the cluster for its volumes.

use deploy_plan::Volumes;
use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use wire::swarm::v1::{ListLocalVolumesRequest, StatusRequest};

pub(crate) async fn list(client: &Client) -> Result<Volumes> {
    const ATTEMPT: &str = "list volumes";
    let mut volumes = client.volumes();
    let mut stream = call(ATTEMPT, volumes.list(ListLocalVolumesRequest::default())).await?;

    let mut all = Vec::new();
    let failed = |status| CliError::call(ATTEMPT, &status);
    while let Some(volume) = stream.message().await.map_err(failed)? {
        all.push(volume);
    }
    Ok(Volumes(all))
}

/// Tells a project which volumes the cluster knows, how they were used, and where its nodes have
/// network storage.
///
/// # Errors
/// If the request fails.
pub async fn learn_volumes(client: &Client, project: &mut compose::Project) -> Result<()> {
    let Volumes(volumes) = list(client).await?;
    project.set_volumes(volumes.iter().map(|volume| volume.name.clone()).collect());

    let writers = volumes.into_iter().flat_map(|volume| volume.former_writers);
    project.set_former_writers(writers.map(Into::into).collect());

    let status = call("ask for the status", client.cluster().status(StatusRequest {})).await?;
    project.set_network_mounts(status.network_mounts);
    Ok(())
}
