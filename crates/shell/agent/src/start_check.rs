//! Holds back a task until the leader has confirmed that the node's copies of its volumes are the
//! current ones.

use executor::{ExecError, Executor, TaskRun, Volume, Volumes};
use rpc::v1::volumes_client::VolumesClient;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};
use types::container::{Mount, MountKind};
use types::image_volume;
use wire::swarm::v1::{CheckStartRequest, CheckStartResponse};

use crate::copy_records::Homes;
use crate::limits::CALL_TIMEOUT;

/// Asks the leader, and stores its records before the task can write.
///
/// # Errors
/// [`ExecError::Retry`] while a copy is superseded, or has a generation that no leader confirms.
pub(crate) async fn check(
    executor: &dyn Executor,
    session: Option<Channel>,
    run: &TaskRun,
) -> Result<(), ExecError> {
    let may_have_claims = run.task.service_id.is_some() && !run.task.service_spec.mode.is_global();
    let Some(volumes) = executor.volumes() else {
        return Ok(());
    };
    if !may_have_claims {
        return Ok(());
    }

    let homes = find_homes(volumes, run).await?;
    // If the listing of image volumes has failed, the leader still has their reported records.
    if homes.is_empty() && !image_volume::are_kept(&run.task.service_spec) {
        return Ok(());
    }

    let copies = homes.read().await;
    let has_generations = !copies.is_empty();
    let task_id = run.id().to_string();
    let answer = match Box::pin(ask_leader(session, CheckStartRequest { task_id, copies })).await {
        Ok(answer) => answer,
        Err(status) if status.code() == Code::Unimplemented || !has_generations => return Ok(()),
        Err(status) => {
            return Err(ExecError::retry(format!(
                "waiting for a manager to confirm that its volumes are current: {}",
                status.message()
            )));
        }
    };
    if !answer.wait_reason.is_empty() {
        return Err(ExecError::retry(answer.wait_reason));
    }

    // The engine may be on another machine. Its copies then have no generation.
    if let Err(error) = homes.store(answer.copies.unwrap_or_default()).await {
        tracing::warn!(task = %run.id(), %error, "cannot store the generation of a volume");
    }
    Ok(())
}

/// Finds the directories that hold the records of the task's volumes.
async fn find_homes(volumes: &dyn Volumes, run: &TaskRun) -> Result<Homes, ExecError> {
    let is_named = |mount: &&Mount| mount.kind == MountKind::Volume && !mount.source.is_empty();
    let spec = executor::expand(run)?;

    let mut found = Vec::new();
    for mount in spec.mounts.iter().filter(is_named) {
        // An engine that fails here must not fail the task.
        let inspected = volumes.inspect(&mount.source).await;
        found.extend(inspected.map_err(|error| ExecError::retry(error.to_string()))?);
    }

    found.extend(image_volumes(volumes, run).await);
    Ok(Homes::of(&found))
}

/// The volumes that only the task's image declares. Most tasks have none, so a volume plugin that
/// fails the listing must not hold them back.
async fn image_volumes(volumes: &dyn Volumes, run: &TaskRun) -> Vec<Volume> {
    if !image_volume::are_kept(&run.task.service_spec) {
        return Vec::new();
    }

    let prefix = image_volume::slot_prefix(&run.task.service_annotations().name, run.task.slot);
    let Ok(Ok(mut listed)) = timeout(CALL_TIMEOUT, volumes.list()).await else {
        return Vec::new();
    };
    listed.retain(|volume| volume.name.starts_with(&prefix));
    listed
}

async fn ask_leader(
    session: Option<Channel>,
    request: CheckStartRequest,
) -> Result<CheckStartResponse, Status> {
    let session = session.ok_or_else(|| Status::unavailable("the node is not connected"))?;
    let mut client = VolumesClient::new(session);
    match timeout(CALL_TIMEOUT, client.check_start(request)).await {
        Ok(answer) => answer.map(tonic::Response::into_inner),
        Err(_) => Err(Status::unavailable("it did not answer")),
    }
}
