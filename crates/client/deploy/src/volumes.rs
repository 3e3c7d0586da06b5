//! What a deploy needs to know of the cluster's volumes.

use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use wire::swarm::v1::volume_location::Status;
use wire::swarm::v1::{ListLocalVolumesRequest, LocalVolume, StatusRequest, VolumeLocation};

/// The volumes of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Volumes(pub Vec<LocalVolume>);

impl Volumes {
    /// Lists the volumes.
    pub(crate) async fn list(client: &Client) -> Result<Self> {
        const ATTEMPT: &str = "list volumes";
        let mut volumes = client.volumes();
        let mut all = Vec::new();
        let request = ListLocalVolumesRequest::default();
        let mut stream = call(ATTEMPT, volumes.list(request)).await?;
        let failed = |status| CliError::call(ATTEMPT, &status);
        while let Some(volume) = stream.message().await.map_err(failed)? {
            all.push(volume);
        }
        Ok(Self(all))
    }

    /// Whether a volume is replicated, or is being converted.
    pub(crate) fn is_replicated(&self, name: &str) -> bool {
        let mut named = self.0.iter().filter(|volume| volume.name == name);
        named.any(|volume| volume.mirror.is_some())
    }

    /// The copies of a volume that exist, those with a claim first.
    pub(crate) fn copies(&self, name: &str) -> Vec<&VolumeLocation> {
        let named = self.0.iter().filter(|volume| volume.name == name);
        let mut existing: Vec<_> = named.flat_map(|volume| &volume.locations).collect();
        existing.retain(|location| !location.is_planned && location.status() != Status::Missing);
        existing.sort_by_key(|location| location.slots.is_empty());
        existing
    }
}

/// Tells a project which volumes the cluster knows, how they were used, and where its nodes have
/// network storage.
///
/// # Errors
/// If the request fails.
pub async fn learn_volumes(client: &Client, project: &mut compose::Project) -> Result<()> {
    let Volumes(volumes) = Volumes::list(client).await?;
    project.set_volumes(volumes.iter().map(|volume| volume.name.clone()).collect());

    let writers = volumes.into_iter().flat_map(|volume| volume.former_writers);
    project.set_former_writers(writers.map(Into::into).collect());

    let status = call("ask for the status", client.cluster().status(StatusRequest {})).await?;
    project.set_network_mounts(status.network_mounts);
    Ok(())
}
