//! The destination of a move. It receives each volume into a temporary *spare* volume, and then
//! exchanges the directories of the two.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use types::ContainerSpec;
use types::container::PullOptions;
use types::operation::{Move, OperationOutcome, Phase};
use wire::swarm::v1::transfer_frame::Step;

use super::link::{Connector, Link};
use super::rsync;
use crate::disk;
use crate::error::{Context, Error, Result};
use crate::job::Job;
use crate::journal::{IncomingVolume, Journal};

/// The interval between checks of the free disk space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long rsync may take to end once its socket is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Receives the volumes, and returns once they are durable under their own names.
pub(crate) async fn run(
    job: &Job,
    journal: &mut Journal,
    moved: &Move,
) -> Result<OperationOutcome> {
    // A move does not resume after a restart, because a power failure may have damaged files that
    // the source considers copied.
    if job.operation.phase != Phase::Assigned {
        return Err(Error::new("swarmd was restarted during the move"));
    }

    rsync::check().await?;
    job.unless_canceled(Box::pin(pull_images(job))).await??;

    // Receive each volume into a spare one, so that a failure leaves any earlier copy intact.
    let work = journal.stage(job.node.dir.join(job.operation.id.to_string())).await?;
    let mut spares = BTreeMap::new();
    for volume in job.host_paths().copied(moved) {
        spares.insert(volume, prepare(job, journal, volume).await?);
    }
    let served = Box::pin(serve(job, &work, &spares));
    job.unless_canceled(served).await??;

    let mut previous = Vec::new();
    for index in 0..spares.len() {
        previous.extend(exchange(job, journal, index).await?);
    }

    job.host_paths().record_others(moved).await?;
    Ok(OperationOutcome { previous: previous.join(", "), ..OperationOutcome::default() })
}

async fn pull_images(job: &Job) -> Result<()> {
    for image in &job.order.images {
        let login = Some(image.registry_auth.clone()).filter(|auth| !auth.is_empty());
        let spec = ContainerSpec {
            image: image.name.clone(),
            pull_options: login.map(|registry_auth| PullOptions { registry_auth }),
            ..ContainerSpec::default()
        };
        let fetched = job.node.executor.fetch_image(&spec).await;
        fetched.cannot("get the image of a task")?;
    }
    Ok(())
}

/// Creates the spare volume, and returns its directory.
async fn prepare(job: &Job, journal: &mut Journal, volume: &str) -> Result<PathBuf> {
    let volumes = job.node.volumes();
    let index = journal.record.incoming.len();
    let spare = format!("{volume:.200}.before-{:.8}", job.operation.id);
    if journal.record.incoming.iter().any(|incoming| incoming.spare == spare) {
        return Err(Error::new("two volume names begin with the same 200 characters"));
    }

    let incoming = IncomingVolume {
        is_new: volumes.directory(volume).await?.is_none(),
        volume: volume.to_owned(),
        spare: spare.clone(),
        inode: None,
    };
    check_unused(job, volume).await?;
    job.host_paths().check_destination(volume).await?;

    journal.update(|record| record.incoming.push(incoming)).await?;
    let dir = job.host_paths().create_spare(volume, &spare).await?;
    journal.update(|record| record.incoming[index].inode = disk::inode(&dir)).await?;
    Ok(dir)
}

async fn check_unused(job: &Job, volume: &str) -> Result<()> {
    match job.node.volumes().users(volume).await?.pop() {
        Some(user) => Err(Error::new(format!(
            "container {:.12} uses this node's own volume {volume:?}",
            user.id
        ))
        .hint("stop it first")),
        None => Ok(()),
    }
}

/// Serves the source's requests until it declares the copy final.
async fn serve(job: &Job, work: &Path, spares: &BTreeMap<&str, PathBuf>) -> Result<()> {
    let mut connector = Connector::new(job);
    let mut begun = BTreeSet::new();
    loop {
        let Some((mut link, request)) = connector.connect(None).await else {
            continue;
        };
        link.confirm().await;

        match request.step() {
            Step::Copy => {
                let dir = spares.get(request.volume.as_str()).ok_or_else(|| {
                    Error::new("the source sent a volume that is not being moved")
                })?;
                if begun.insert(dir) {
                    disk::ensure_free_space(dir, request.size_bytes)
                        .cannot("receive the volume")?;
                }
                Box::pin(copy(link, work, dir)).await?;
            }
            Step::Flush => {
                sync(spares).await?;
                link.confirm().await;
                // Keep the stream open until the source has read the confirmation and closed it.
                link.next().await;
            }
            Step::Commit if begun.len() == spares.len() => break,
            Step::Commit => return Err(Error::new("the source did not send every volume")),
            Step::Unspecified => return Err(Error::new("the source asked for an unknown step")),
        }
    }

    // Only the leader can allow the exchange.
    let mut phase = job.phase.clone();
    if phase.wait_for(|current| *current == Phase::Swapping).await.is_err() {
        return Err(Error::canceled());
    }
    sync(spares).await
}

async fn sync(spares: &BTreeMap<&str, PathBuf>) -> Result<()> {
    for dir in spares.values() {
        disk::sync(dir).await?;
    }
    Ok(())
}

/// Runs the receiving rsync once. The source checks whether the run succeeded.
async fn copy(link: Link, work: &Path, dir: &Path) -> Result<()> {
    let (mut child, socket) = rsync::receiver(work, dir)?;
    let sent = AtomicU64::new(0);

    let watch_free_space = async {
        loop {
            sleep(SPACE_CHECK_INTERVAL).await;
            disk::ensure_free_space(dir, 0).cannot("receive the volume")?;
        }
    };
    let result = tokio::select! {
        () = link.relay(socket, &sent) => Ok(()),
        full = watch_free_space => full,
    };

    let ended = timeout(EXIT_TIMEOUT, child.wait()).await;
    result.and(ended.map(drop).cannot("wait for rsync"))
}

/// Gives a volume the received data. Returns the spare volume if it now holds an earlier copy.
async fn exchange(job: &Job, journal: &mut Journal, index: usize) -> Result<Option<String>> {
    let volumes = job.node.volumes();
    let incoming = &journal.record.incoming[index];
    let volume = &incoming.volume.clone();
    let spare = &incoming.spare.clone();

    // A volume that was pruned and created again must not be mistaken for the complete copy.
    let Some(received) = volumes.directory(spare).await?.filter(|dir| incoming.is_received(dir))
    else {
        return Err(Error::new(format!("the received data is no longer in volume {spare:?}")));
    };

    let host_paths = job.host_paths();
    host_paths.unwrap_file(volume, &received).await?;
    journal.update(|record| record.incoming[index].inode = disk::inode(&received)).await?;

    host_paths.check_destination(volume).await?;
    // The users of a host path are found through its record, so that is created first.
    let destination = host_paths.create_destination(volume).await?;
    check_unused(job, volume).await?;
    if job.cancel.is_cancelled() {
        return Err(Error::canceled());
    }

    disk::exchange_directories(&received, &destination)?;
    disk::sync_parents(received.clone(), destination).await.cannot("sync the volume")?;
    Ok((!disk::is_empty(&received)).then(|| spare.clone()))
}
