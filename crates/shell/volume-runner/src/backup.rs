//! Takes a backup: captures the data in a directory, and uploads that with restic.
//!
//! Dumps and the cluster state are also written to files first. From a pipe, restic would store
//! truncated data as a valid snapshot.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use executor::{CommandOutput, ExecCommand, Output};
use rpc::v1::cluster_client::ClusterClient;
use tokio::io::AsyncWriteExt;
use types::Timestamp;
use types::backup::{Method, Retention, Snapshot};
use types::operation::OperationOutcome;
use wire::swarm::v1::BackupRequest;

use crate::choice::apply_retention;
use crate::disk::{self, DATA};
use crate::error::{Context, Result};
use crate::job::Job;
use crate::journal::Journal;
use crate::pause_guard::PauseGuard;
use crate::restic::Tags;
use crate::snapshot::Copier;

/// The file that holds the output of a command.
const DUMP_FILE: &str = "dump";

/// The file that holds the cluster state.
const CLUSTER_FILE: &str = "cluster.backup";

/// How much of a command's standard error is kept.
const STDERR_BYTES_MAX: usize = 1_000;

/// Takes a backup, and then applies the retention.
pub(crate) async fn run(
    job: &Job,
    journal: &mut Journal,
    method: &Method,
    retention: Option<Retention>,
) -> Result<OperationOutcome> {
    // Backups run one at a time: each needs disk space for a copy, and two must not pause the same
    // container.
    let _exclusive = job.unless_canceled(job.node.backups.lock()).await?;
    let restic = job.restic(journal)?;
    let source = job.source().await?;
    restic.create(false).await?;
    let mut outcome = OperationOutcome::default();
    let dir = capture(job, journal, source.as_deref(), method, &mut outcome).await?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let tags = Tags {
        is_scheduled: retention.is_some(),
        is_dump: matches!(method, Method::Command { .. }),
    };
    let (id, bytes) = restic.backup(&dir, tags, *method != Method::Live).await?;
    outcome.snapshots.push(Snapshot {
        id,
        time: Timestamp::ZERO.plus(now.unwrap_or_default()),
        bytes,
        host: job.order.hostname.clone(),
        is_dump: tags.is_dump,
        is_scheduled: tags.is_scheduled,
        origin: job.order.origin.clone(),
    });
    job.clean_up(journal).await;
    if let Some(retention) = retention
        && let Err(why) = apply_retention(job, &restic, retention, bytes).await
    {
        outcome.message = format!("old backups were not removed: {why}");
    }
    Ok(outcome)
}

/// Returns the directory whose `_data` is to be uploaded.
async fn capture(
    job: &Job,
    journal: &mut Journal,
    source: Option<&Path>,
    method: &Method,
    outcome: &mut OperationOutcome,
) -> Result<PathBuf> {
    // The staging directory is next to the volume's files, so that they can be cloned. The engine
    // ignores it.
    let elsewhere = job.host_paths().staging_home(&job.operation.volume).await?;
    let home = elsewhere.as_deref().or(source.and_then(Path::parent));
    let home = home.unwrap_or(&job.node.dir);
    let staging = home.join(format!("swarmd-backup-{}", job.operation.id));
    match (source, method) {
        (Some(_), Method::Live) if elsewhere.is_some() => {
            let why =
                "a host path cannot be backed up live\nhint: use a snapshot or a dump command";
            return Err(why.to_owned());
        }
        (Some(_), Method::Live) => return Ok(home.to_owned()),
        (Some(source), Method::Snapshot(limit)) => {
            let copier = Copier {
                source: source.to_owned(),
                pool: journal.stage(staging.clone()).await?.join("pool"),
                cancel: job.cancel.clone(),
                deadline: None,
            };
            let paused = snapshot(job, journal, copier, &staging.join(DATA), *limit).await?;
            outcome.paused_millis = u64::try_from(paused.as_millis()).unwrap_or(u64::MAX);
        }
        (Some(_), Method::Command { service, line }) => {
            let data = journal.stage(staging.clone()).await?.join(DATA);
            job.unless_canceled(dump(job, service, line, &data))
                .await??;
        }
        (None, _) => {
            let data = journal.stage(staging.clone()).await?.join(DATA);
            job.unless_canceled(cluster_state(job, &data)).await??;
        }
    }
    Ok(staging)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(io::Error::other(error)))
}

/// Copies files into the [pool](crate::snapshot) while tasks still run. Makes at most two passes,
/// because each pass may add another copy of every file that is being written.
async fn prefetch(copier: &Copier) -> io::Result<()> {
    let (first, second) = (copier.clone(), copier.clone());
    if let Some(wait) = blocking(move || first.prefetch()).await? {
        tokio::time::sleep(wait).await;
        blocking(move || second.prefetch()).await?;
    }
    Ok(())
}

/// Takes a point-in-time copy of the volume. Returns how long its containers were paused.
async fn snapshot(
    job: &Job,
    journal: &mut Journal,
    copier: Copier,
    copy: &Path,
    limit: Duration,
) -> Result<Duration> {
    let pool = copier.pool.clone();
    disk::create_private(&pool)?;
    prefetch(&copier).await.cannot("copy the volume")?;
    let writers = writers(job).await?;
    journal
        .update(|record| record.paused.clone_from(&writers))
        .await?;
    let guard = PauseGuard::start(job.node.docker_host.as_deref(), &writers, limit)?;
    let began = Instant::now();
    let with_deadline = Copier {
        deadline: (!writers.is_empty()).then(|| began + limit),
        ..copier.clone()
    };
    let copied = copy_paused(job, &writers, with_deadline, limit).await;
    let paused = began.elapsed();
    journal.resume(job.node.volumes()).await?;
    drop(guard);
    copied?;
    let copy = copy.to_owned();
    let assembled = blocking(move || copier.assemble(&copy)).await;
    assembled.cannot("copy the volume")?;
    // The copy consists of hard links into the pool. Remove the pool, or restic would record every
    // file as a hard link.
    disk::remove(&pool).await?;
    Ok(if writers.is_empty() {
        Duration::ZERO
    } else {
        paused
    })
}

async fn writers(job: &Job) -> Result<Vec<String>> {
    let volume = &job.operation.volume;
    let users = job.node.volumes().users(volume).await?.into_iter();
    let writers = users.filter(|user| user.is_running && user.can_write);
    Ok(writers.map(|user| user.id).collect())
}

async fn copy_paused(
    job: &Job,
    containers: &[String],
    copier: Copier,
    limit: Duration,
) -> Result<()> {
    for container in containers {
        let paused = job.node.volumes().pause(container).await;
        paused.cannot("pause a container")?;
    }
    match blocking(move || copier.capture()).await {
        Err(error) if error.kind() == io::ErrorKind::TimedOut => {
            return Err(format!(
                "the snapshot needs a pause of more than {}s\nhint: raise max-pause, use a dump \
                 command, or keep the volumes on XFS or Btrfs",
                limit.as_secs()
            ));
        }
        copied => copied.cannot("copy the volume")?,
    }
    match writers(job).await?.is_empty() {
        true => Ok(()),
        false => Err("a container started during the snapshot\nhint: try again".to_owned()),
    }
}

/// Writes the output of a command in a task to a file in `dir`.
async fn dump(job: &Job, service: &str, line: &str, dir: &Path) -> Result<()> {
    let users = job.node.volumes().users(&job.operation.volume).await?;
    let mut own = users
        .iter()
        .filter(|user| user.service_name.as_deref() == Some(service));
    let task = own.find_map(|user| user.task);
    let task = task.ok_or_else(|| format!("no task of service {service} runs with the volume"))?;
    let command = ExecCommand {
        args: ["sh", "-c", line].map(str::to_owned).into(),
        ..ExecCommand::default()
    };
    let running = job.node.executor.command(task, command).await;
    let mut running = running.cannot("run the dump command")?;
    disk::create_private(dir)?;
    let path = dir.join(DUMP_FILE);
    let file = tokio::fs::File::create(&path).await;
    let mut file = file.cannot_at("create", &path)?;
    let (mut is_empty, mut errors) = (true, Vec::new());
    let code = loop {
        let output = running.output.recv().await;
        match output
            .ok_or("the dump broke off")?
            .cannot("run the dump command")?
        {
            CommandOutput::Data(Output::Stdout, data) => {
                disk::ensure_free_space(dir, data.len() as u64).cannot("store the dump")?;
                file.write_all(&data).await.cannot("store the dump")?;
                is_empty &= data.is_empty();
            }
            CommandOutput::Data(Output::Stderr, data) => {
                errors.extend_from_slice(&data);
                errors.drain(..errors.len().saturating_sub(STDERR_BYTES_MAX));
            }
            CommandOutput::Exit(code) => break code,
            CommandOutput::Response(..) | CommandOutput::InputAck => {}
        }
    };
    file.flush().await.cannot("store the dump")?;
    let fault = match code {
        0 if !is_empty => return Ok(()),
        0 => "wrote nothing to standard output".to_owned(),
        _ => format!("exited with code {code}"),
    };
    let errors = String::from_utf8_lossy(&errors);
    let errors = errors.split_whitespace().collect::<Vec<_>>().join(" ");
    let text = format!("the dump command in service {service} {fault}: {errors}");
    Err(text.trim_end_matches([':', ' ']).to_owned())
}

/// Writes the cluster state to a file in `dir`. Only a manager is authorized to read it.
async fn cluster_state(job: &Job, dir: &Path) -> Result<()> {
    let failed =
        |status: tonic::Status| format!("cannot read the cluster state: {}", status.message());
    let mut client = ClusterClient::new(job.node.channel().await);
    let chunks = client.backup(BackupRequest {}).await;
    let (mut chunks, mut bytes) = (chunks.map_err(failed)?.into_inner(), Vec::new());
    while let Some(chunk) = chunks.message().await.map_err(failed)? {
        bytes.extend_from_slice(&chunk.data);
    }
    wire::state_backup::verify_checksum(&bytes).ok_or("the cluster state broke off")?;
    disk::create_private(dir)?;
    let path = dir.join(CLUSTER_FILE);
    disk::ensure_free_space(dir, bytes.len() as u64).cannot_at("write", &path)?;
    let mut options = tokio::fs::File::options();
    let file = options.write(true).create_new(true).mode(0o600).open(&path);
    let mut file = file.await.cannot_at("create", &path)?;
    file.write_all(&bytes).await.cannot_at("write", &path)?;
    file.flush().await.cannot_at("write", &path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn prefetches_a_burst_of_new_files() {
        let (source, pool) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for name in 0..600 {
            std::fs::write(source.path().join(name.to_string()), "").unwrap();
        }
        let copier = Copier {
            source: source.path().to_owned(),
            pool: pool.path().to_owned(),
            cancel: <_>::default(),
            deadline: None,
        };
        prefetch(&copier).await.unwrap();
        // The directory has an entry too.
        assert_eq!(std::fs::read_dir(&pool).unwrap().count(), 601);
    }
}
