//! Holds back a task until the leader has confirmed that the node's copies of its volumes are the
//! current ones, and that no snapshot of them is due.

use executor::{ExecError, Executor, TaskRun, Volume, VolumeStorage, Volumes};
use rpc::v1::volumes_client::VolumesClient;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;
use types::container::{Mount, MountKind};
use types::image_volume;
use wire::swarm::v1::{CheckStartRequest, CheckStartResponse};

use crate::copy_records::Homes;
use crate::data_age;
use crate::limits::CALL_TIMEOUT;

/// Returns the task's named volumes that hold no file. Call it before its container is created.
pub(crate) async fn empty_volumes(executor: &dyn Executor, run: &TaskRun) -> Vec<String> {
    match executor.volumes() {
        Some(volumes) if may_have_claims(run) => {
            data_age::empty_volumes(named_volumes(volumes, run).await.unwrap_or_default()).await
        }
        _ => Vec::new(),
    }
}

fn may_have_claims(run: &TaskRun) -> bool {
    run.task.service_id.is_some() && !run.task.service_spec.mode.is_global()
}

/// Asks the leader, and stores its records before the task can write. `empty_volumes` are those
/// that were empty before its container was created.
///
/// # Errors
/// [`ExecError::Retry`] while a copy is superseded or awaits its snapshot, and while no leader
/// answers for a task that may have local data.
pub(crate) async fn check(
    executor: &dyn Executor,
    session: Option<Channel>,
    run: &TaskRun,
    mut empty_volumes: Vec<String>,
) -> Result<(), ExecError> {
    let Some(volumes) = executor.volumes() else {
        return Ok(());
    };
    if !may_have_claims(run) {
        return Ok(());
    }

    let LocalData { homes, image_volumes, empty, may_exist } =
        find_local_data(volumes, run).await?;
    // If the listing of image volumes has failed, the leader still has their reported records.
    if homes.is_empty() && !types::assignment::keeps_image_volumes(&run.task) {
        return Ok(());
    }

    let copies = homes.read().await;
    empty_volumes.extend(empty);
    let task_id = run.id().to_string();
    let request = CheckStartRequest { task_id, copies, image_volumes, empty_volumes };
    let answer = match Box::pin(ask_leader(session, request)).await {
        Ok(answer) => answer,
        Err(_) if !may_exist => return Ok(()),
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

/// What a node knows about a task's volumes on its own disks.
struct LocalData {
    /// The directories that hold their records.
    homes: Homes,
    /// The names of those that only the image declares, and that the leader can claim.
    image_volumes: Vec<String>,
    /// The names of those that hold no file.
    empty: Vec<String>,
    /// Whether the task has such a volume, or the engine could not say.
    may_exist: bool,
}

/// Returns those volumes of a task's mounts that exist.
async fn named_volumes(volumes: &dyn Volumes, run: &TaskRun) -> Result<Vec<Volume>, ExecError> {
    let is_named = |mount: &&Mount| mount.kind == MountKind::Volume && !mount.source.is_empty();
    let spec = executor::expand(run)?;

    let mut found = Vec::new();
    for mount in spec.mounts.iter().filter(is_named) {
        // An engine that fails here must not fail the task.
        let inspected = volumes.inspect(&mount.source).await;
        found.extend(inspected.map_err(|error| ExecError::retry(error.to_string()))?);
    }
    Ok(found)
}

async fn find_local_data(volumes: &dyn Volumes, run: &TaskRun) -> Result<LocalData, ExecError> {
    let mut found = named_volumes(volumes, run).await?;
    let of_image = image_volumes(volumes, run).await;
    let is_incomplete = of_image.is_none();
    let of_image = of_image.unwrap_or_default();
    let image_volumes = claimable_names(&of_image);
    found.extend(of_image);

    let homes = Homes::of(&found);
    let empty = data_age::empty_volumes(found).await;
    Ok(LocalData { may_exist: is_incomplete || !homes.is_empty(), homes, image_volumes, empty })
}

/// A volume on network storage gets no claim, so its task would wait for one for ever.
fn claimable_names(volumes: &[Volume]) -> Vec<String> {
    let local = volumes.iter().filter(|volume| !matches!(volume.storage, VolumeStorage::External));
    local.map(|volume| volume.name.clone()).collect()
}

/// The volumes that only the task's image declares, or `None` if the listing fails. Most tasks have
/// none, so a broken volume plugin must not hold them back while a leader answers.
async fn image_volumes(volumes: &dyn Volumes, run: &TaskRun) -> Option<Vec<Volume>> {
    if !types::assignment::keeps_image_volumes(&run.task) {
        return Some(Vec::new());
    }

    let prefix = image_volume::slot_prefix(&run.task.service_annotations().name, run.task.slot);
    let mut listed = timeout(CALL_TIMEOUT, volumes.list()).await.ok()?.ok()?;
    listed.retain(|volume| volume.name.starts_with(&prefix));
    Some(listed)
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

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use executor::NodeFacts;
    use executor::testing::task;
    use executor_sim::{SimConfig, SimExecutor};
    use types::Task;

    use super::*;

    async fn waits_without_a_leader(root: &Path, task: Task) -> bool {
        let executor = SimExecutor::new(SimConfig::default()).with_volumes(root.to_owned());
        let run = TaskRun::new(Arc::new(task), NodeFacts::default());

        let checked = check(&executor, None, &run, Vec::new()).await;
        checked.is_err_and(|error| error.to_string().contains("waiting for a manager"))
    }

    fn keeping_image_volumes() -> Task {
        task("db", |spec| {
            spec.labels.insert(image_volume::LABEL.into(), "true".into());
        })
    }

    #[tokio::test]
    async fn a_volume_without_a_generation_is_not_used_without_a_leader() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("data/_data")).unwrap();
        let mount = Mount { kind: MountKind::Volume, source: "data".into(), ..Mount::default() };

        assert!(
            waits_without_a_leader(root.path(), task("db", |spec| spec.mounts.push(mount))).await
        );
        assert!(!waits_without_a_leader(root.path(), task("web", |_| {})).await);
    }

    #[tokio::test]
    async fn a_task_that_keeps_image_volumes_needs_a_leader_only_if_it_has_one() {
        let root = tempfile::tempdir().unwrap();
        let task = keeping_image_volumes();
        assert!(!waits_without_a_leader(root.path(), task.clone()).await);

        let volume = image_volume::slot_prefix("db", task.slot) + "data";
        std::fs::create_dir_all(root.path().join(volume).join("_data")).unwrap();
        assert!(waits_without_a_leader(root.path(), task).await);
    }

    #[test]
    fn the_leader_is_not_asked_to_claim_a_volume_on_network_storage() {
        let volumes = [
            Volume { name: "disk".into(), storage: VolumeStorage::Local("/disk".into()) },
            Volume { name: "nfs".into(), storage: VolumeStorage::External },
        ];
        assert_eq!(claimable_names(&volumes), ["disk"]);
    }

    #[tokio::test]
    async fn a_failed_listing_counts_as_local_data() {
        let not_a_directory = tempfile::NamedTempFile::new().unwrap();

        assert!(waits_without_a_leader(not_a_directory.path(), keeping_image_volumes()).await);
    }
}
