//! Takes a backup: captures the data in a directory, and uploads that with restic.
//!
//! Dumps and the cluster state are also written to files first. From a pipe, restic would store
//! truncated data as a valid snapshot.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use executor::{CommandOutput, ExecCommand, Output, RunningCommand};
use rpc::v1::cluster_client::ClusterClient;
use tokio::io::AsyncWriteExt;
use types::OperationId;
use types::backup::{
    DUMP_TIMEOUT_MAX, INCOMPLETE_PREFIX, Method, PAUSE_DEFAULT, Retention, Snapshot,
};
use types::operation::{Integrity, OperationOutcome};
use wire::swarm::v1::{BackupRequest, OperationOrder};

use crate::disk::{self, DATA};
use crate::error::{Context, Error, Result};
use crate::history::NextStep;
use crate::job::Job;
use crate::journal::Journal;
use crate::moment::{self, Moment, Seat, explain_copy_failure};
use crate::pipelines;
use crate::queue::Resource;
use crate::restic::{Damage, Directory, Files, Reading, Restic, Tags};
use crate::retention::apply_retention;
use crate::snapshot::Copier;
use crate::stored_images;
use crate::verify::{self, DAMAGE_HINT};

/// The file that holds the output of a command.
const DUMP_FILE: &str = "dump";

/// The file that holds the cluster state.
pub(crate) const CLUSTER_FILE: &str = "cluster.backup";

/// How much of a command's standard error is kept.
const STDERR_BYTES_MAX: usize = 1_000;

/// How long no container is paused after a dump command was started. The engine confirms a command
/// before its process exists.
const DUMP_START_TIME: Duration = Duration::from_secs(2);

/// Takes a backup, and then applies the retention.
pub(crate) async fn run(
    job: &Job,
    journal: &mut Journal,
    method: &Method,
    retention: Option<Retention>,
) -> Result<OperationOutcome> {
    let id = job.operation.id;
    let seat = job.take_seat().await;
    if !job.operation.outcome.message.is_empty() {
        // What the job waited for before a restart is out of date.
        job.say("").await;
    }

    let address = job.order.repository.clone().unwrap_or_default().address;
    let _repository = job.turn(Resource::Repository(address), id).await?;
    let restic = job.restic(journal)?;
    let source = job.source().await?;
    // If the repository has to be created although an earlier backup exists, it was lost.
    let was_lost = restic.create(Directory::InUse).await? && job.order.has_predecessor;
    let mut next = Box::new(Box::pin(NextStep::begin(job, &restic)).await);

    // Capture the data. A snapshot needs disk space for a copy, so it waits for its turn.
    let _space = match (&source, method) {
        (Some(_), Method::Snapshot(_)) => Some(job.turn(Resource::Copy, seat.group_id).await?),
        _ => None,
    };
    let (dir, moment) = capture(job, journal, source.as_deref(), method, seat).await?;
    next.record(job).await;
    let order = OperationOrder { writers: job.writers.borrow().clone(), ..job.order.clone() };
    let restic = Restic { order: &order, ..restic };
    check_room_on_target(job, &dir).await?;
    let missing_blobs = stored_images::add_to_state(job, &dir).await?;

    // Repair any damage first, so that the new snapshot does not build on it.
    let _upload = job.turn(Resource::Upload, id).await?;
    let checked = restic.check(Reading::Structure).await;
    if let Ok(Some(damage)) = &checked {
        verify::repair(job, journal, damage).await?;
    }

    let tags = Tags {
        is_scheduled: retention.is_some(),
        is_dump: matches!(method, Method::Command { .. }),
    };
    let files = files_to_read(source.as_deref(), method, matches!(checked, Ok(None)));
    next.step.snapshot.time = moment.time;
    let (id, bytes) = restic.back_up_step(&dir, tags, &next.step, files).await?;

    next.step.snapshot = Snapshot {
        id,
        bytes,
        host: job.order.hostname.clone(),
        is_dump: tags.is_dump,
        is_scheduled: tags.is_scheduled,
        origin: job.order.origin.clone(),
        ..next.step.snapshot.clone()
    };
    let mut outcome = first_outcome(&next, moment, source.as_deref()).await;

    // The backup is stored. What fails from here on is only noted in the outcome.
    job.clean_up(journal).await;
    // A snapshot that lacks images must not displace the last ones that have them.
    if let Some(retention) = retention.filter(|_| missing_blobs == 0)
        && let Err(why) = Box::pin(expire(job, &restic, retention, &next)).await
    {
        outcome.message = format!("old backups were not removed: {why}");
    }

    if source.is_some() && !tags.is_dump {
        note_covered_files(job, &mut outcome).await;
    }
    stored_images::note_missing(job, missing_blobs, &mut outcome);
    record_integrity(&restic, checked, &mut outcome).await;
    if was_lost {
        outcome.integrity = Integrity::Damaged;
        outcome.message =
            format!("the repository was gone, with all earlier backups\n{DAMAGE_HINT}");
    }
    Ok(outcome)
}

/// Returns the outcome of a backup that has been uploaded.
async fn first_outcome(next: &NextStep, moment: Moment, source: Option<&Path>) -> OperationOutcome {
    let snapshot = next.step.snapshot.clone();
    let mut history = next.report.clone();
    if let Some(source) = source.map(Path::to_owned)
        && snapshot.is_dump
    {
        let search = blocking(move || Ok(executor::volume_files::may_hold_files(&source)));
        history.has_files = search.await.unwrap_or_default();
    }

    OperationOutcome {
        snapshots: vec![snapshot],
        history,
        paused_millis: u64::try_from(moment.paused.as_millis()).unwrap_or(u64::MAX),
        ..OperationOutcome::default()
    }
}

/// Deletes the snapshots that neither the retention nor the history of the data keeps.
async fn expire(
    job: &Job,
    restic: &Restic<'_>,
    retention: Retention,
    next: &NextStep,
) -> Result<()> {
    let spared = next.spared(job)?;
    apply_retention(job, restic, retention, next.step.snapshot.bytes, &spared).await?;
    next.check_uncontested()
}

/// Chooses the files that restic reads. The inodes and change times of a copy do not show whether
/// the original has changed, and a damaged repository may lack the data of files that have not.
fn files_to_read(source: Option<&Path>, method: &Method, is_intact: bool) -> Files {
    match (source, method) {
        _ if !is_intact => Files::All,
        (None, _) => Files::New,
        (Some(_), Method::Live) => Files::Changed,
        (Some(_), _) => Files::All,
    }
}

/// Names the files that a container has in an anonymous volume inside this one. The managers do not
/// know such a volume, so only the node can tell that the backup lacks them.
async fn note_covered_files(job: &Job, outcome: &mut OperationOutcome) {
    let users = job.node.volumes().users(&job.operation.volume).await.unwrap_or_default();
    let search = blocking(move || {
        let mut inner = users.into_iter().flat_map(|user| user.inner_volumes);
        Ok(inner.find(|volume| executor::volume_files::may_hold_files(&volume.directory)))
    });

    if let Ok(Some(volume)) = search.await {
        outcome.message = format!(
            "{INCOMPLETE_PREFIX}the files in {}: they are in an anonymous volume, which the next \
             task does not get\nhint: copy them out, and then mount a named volume at that path",
            volume.target
        );
    }
}

/// Records what the check before the upload has found, and whether the backup has healed it.
async fn record_integrity(
    restic: &Restic<'_>,
    checked: Result<Option<Damage>>,
    outcome: &mut OperationOutcome,
) {
    match checked {
        Ok(None) => outcome.integrity = Integrity::Intact,
        Ok(Some(Damage { finding, .. })) => {
            let state;
            (outcome.integrity, state) = match restic.check(Reading::Structure).await {
                Ok(None) => (Integrity::Repaired, "all backups are complete again"),
                _ => (Integrity::Damaged, "only older backups lack data"),
            };
            outcome.message =
                format!("the repository had lost data ({finding}); {state}\n{DAMAGE_HINT}");
        }
        Err(why) if outcome.message.is_empty() => outcome.message = format!("restic {why}"),
        Err(_) => {}
    }
}

/// Returns the directory whose `_data` is to be uploaded, and when its data was captured.
async fn capture(
    job: &Job,
    journal: &mut Journal,
    source: Option<&Path>,
    method: &Method,
    seat: Seat,
) -> Result<(PathBuf, Moment)> {
    let volume = &job.operation.volume;
    let mut moment = Moment::now();
    if let (Some(source), Method::Live) = (source, method)
        && let Some(dir) = job.host_paths().live_directory(volume, source).await?
    {
        return Ok((dir, moment));
    }

    // The staging directory is next to the volume's files, so that they can be cloned. The engine
    // ignores it.
    let host_path_home = job.host_paths().staging_home(volume).await?;
    let home = host_path_home.as_deref().or(source.and_then(Path::parent)).unwrap_or(&job.node.dir);
    let staging = home.join(format!("swarmd-backup-{}", job.operation.id));

    match (source, method) {
        (Some(source), Method::Live | Method::Snapshot(_)) => {
            // A host path that is a file or empty cannot be read in place.
            let limit = match method {
                Method::Snapshot(limit) => *limit,
                _ => PAUSE_DEFAULT,
            };
            let pool = journal.stage(staging.clone()).await?.join("pool");
            disk::create_private(&pool)?;
            let copier = Copier {
                source: source.to_owned(),
                reserve: reserve_for(job, &pool)?,
                pool,
                cancel: job.cancel.clone(),
                deadline: None,
            };
            moment = snapshot(job, journal, (seat, limit), copier, &staging.join(DATA)).await?;
        }
        (Some(_), Method::Command { service, line, timeout }) => {
            let data = journal.stage(staging.clone()).await?.join(DATA);
            job.unless_canceled(dump(job, service, line, *timeout, &data)).await??;
        }
        (None, _) => {
            let data = journal.stage(staging.clone()).await?.join(DATA);
            job.unless_canceled(cluster_state(job, &data)).await??;
        }
    }

    Ok((staging, moment))
}

/// Returns how much of the disk of `dir` a backup leaves free beyond the usual reserve.
fn reserve_for(job: &Job, dir: &Path) -> Result<u64> {
    if !job.order.is_default {
        return Ok(0);
    }
    disk::default_reserve(dir).cannot_at("measure", dir)
}

/// Keeps the first default backup from filling a directory target that shares a disk with the
/// volume. Later ones add only what has changed.
async fn check_room_on_target(job: &Job, copy: &Path) -> Result<()> {
    let target = Path::new(&job.order.location);
    let is_first_default = job.order.is_default && !job.order.has_predecessor;
    if !is_first_default || !target.is_absolute() || !disk::is_same_device(target, copy) {
        return Ok(());
    }

    let root = copy.to_owned();
    let bytes = blocking(move || Ok(disk::usage(&root, None).bytes)).await.unwrap_or_default();
    let room = disk::ensure_free_space_above(target, bytes, reserve_for(job, target)?);
    room.cannot("store the backup on the disk of its volume").map_err(|error| {
        error.hint("use a target on another disk, or give the volume x-backup: false")
    })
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
    let first = copier.clone();
    let second = copier.clone();
    if let Some(wait) = blocking(move || first.prefetch()).await? {
        tokio::time::sleep(wait).await;
        blocking(move || second.prefetch()).await?;
    }
    Ok(())
}

/// Takes a point-in-time copy of the volume.
async fn snapshot(
    job: &Job,
    journal: &mut Journal,
    (seat, limit): (Seat, Duration),
    copier: Copier,
    copy: &Path,
) -> Result<Moment> {
    let pool = copier.pool.clone();
    prefetch(&copier).await.map_err(explain_copy_failure)?;
    let moment = moment::capture(job, journal, seat, copier.clone(), limit).await?;
    let copy = copy.to_owned();
    let assembled = blocking(move || copier.assemble(&copy)).await;
    assembled.cannot("copy the volume")?;
    // The copy consists of hard links into the pool. Remove the pool, or restic would record every
    // file as a hard link.
    disk::remove(&pool).await?;
    Ok(moment)
}

/// Writes the output of a command in a task to a file in `dir`.
async fn dump(
    job: &Job,
    service: &str,
    line: &str,
    timeout: Option<Duration>,
    dir: &Path,
) -> Result<()> {
    // Dumps start side by side, so they are all of one group.
    let unpaused = job.turn(Resource::Pause, OperationId::MIN).await?;
    let users = job.node.volumes().users(&job.operation.volume).await?;
    let task = users
        .iter()
        .filter(|user| user.service_name.as_deref() == Some(service))
        .find_map(|user| user.task)
        .ok_or_else(|| Error::new(format!("no task of service {service} runs with the volume")))?;

    let command = ExecCommand {
        args: vec!["sh".to_owned(), "-c".to_owned(), pipelines::guard(line)],
        ..ExecCommand::default()
    };
    let running = job.node.executor.command(task, command).await.cannot("run the dump command")?;

    let allow_pauses = async {
        tokio::time::sleep(DUMP_START_TIME).await;
        drop(unpaused);
    };
    let (stored, ()) = tokio::join!(store_dump(running, service, timeout, dir), allow_pauses);
    stored
}

/// Stores the output of a command. One that exceeds its timeout is ended.
async fn store_dump(
    running: RunningCommand,
    service: &str,
    timeout: Option<Duration>,
    dir: &Path,
) -> Result<()> {
    let limit = timeout.unwrap_or(DUMP_TIMEOUT_MAX);
    let stored = tokio::time::timeout(limit, store_output(running, service, dir)).await;
    stored.unwrap_or_else(|_| {
        Err(Error::new(format!(
            "the dump command in service {service} did not end within {}s",
            limit.as_secs()
        ))
        .hint("correct the command, or raise its timeout"))
    })
}

async fn store_output(mut running: RunningCommand, service: &str, dir: &Path) -> Result<()> {
    disk::create_private(dir)?;
    let path = dir.join(DUMP_FILE);
    let mut file = tokio::fs::File::create(&path).await.cannot_at("create", &path)?;

    // Standard output is the dump. Of standard error, only the end is kept.
    let mut is_empty = true;
    let mut stderr = Vec::new();
    let code = loop {
        let output = running.output.recv().await;
        match output
            .ok_or_else(|| Error::new("the dump broke off"))?
            .cannot("run the dump command")?
        {
            CommandOutput::Data(Output::Stdout, data) => {
                disk::ensure_free_space(dir, data.len() as u64).cannot("store the dump")?;
                file.write_all(&data).await.cannot("store the dump")?;
                is_empty &= data.is_empty();
            }
            CommandOutput::Data(Output::Stderr, data) => {
                stderr.extend_from_slice(&data);
                stderr.drain(..stderr.len().saturating_sub(STDERR_BYTES_MAX));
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
    let errors = String::from_utf8_lossy(&stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    let text = format!("the dump command in service {service} {fault}: {errors}");
    Err(Error::new(text.trim_end_matches([':', ' '])))
}

/// Writes the cluster state to a file in `dir`. Only a manager is authorized to read it.
async fn cluster_state(job: &Job, dir: &Path) -> Result<()> {
    let failed = |status: tonic::Status| {
        Error::new(format!("cannot read the cluster state: {}", status.message()))
    };
    let mut client = ClusterClient::new(job.node.channel().await);
    let mut chunks = client.backup(BackupRequest {}).await.map_err(failed)?.into_inner();

    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.message().await.map_err(failed)? {
        bytes.extend_from_slice(&chunk.data);
    }
    wire::state_backup::verify_checksum(&bytes)
        .ok_or_else(|| Error::new("the cluster state broke off"))?;

    disk::create_private(dir)?;
    let path = dir.join(CLUSTER_FILE);
    disk::ensure_free_space(dir, bytes.len() as u64).cannot_at("write", &path)?;

    let mut file = tokio::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)
        .await
        .cannot_at("create", &path)?;
    file.write_all(&bytes).await.cannot_at("write", &path)?;
    file.flush().await.cannot_at("write", &path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores the dump of a command that prints `text`, and then exits with a code or hangs.
    async fn stored(text: &'static str, code: Option<i32>) -> Result<String> {
        let (dir, (running, command)) = (tempfile::tempdir().unwrap(), RunningCommand::channel());
        let printed = CommandOutput::Data(Output::Stdout, text.into());
        for output in [printed].into_iter().chain(code.map(CommandOutput::Exit)) {
            command.output.send(Ok(output)).await.unwrap();
        }
        let timeout = code.is_none().then_some(Duration::from_millis(10));
        let result = store_dump(running, "db", timeout, dir.path()).await;
        assert!(command.output.is_closed(), "the command is ended");
        result.map(|()| std::fs::read_to_string(dir.path().join(DUMP_FILE)).unwrap())
    }

    #[tokio::test]
    async fn a_dump_must_print_something_succeed_and_end_in_time() {
        assert_eq!(stored("rows", Some(0)).await.unwrap(), "rows");
        for (text, code, fault) in [
            ("", Some(0), "wrote nothing"),
            ("rows", Some(2), "exited with code 2"),
            ("rows", None, "did not end within"),
        ] {
            let error = stored(text, code).await.unwrap_err().to_string();
            assert!(error.contains(fault), "{error}");
        }
    }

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
            reserve: 0,
        };
        prefetch(&copier).await.unwrap();
        // The directory has an entry too.
        assert_eq!(std::fs::read_dir(&pool).unwrap().count(), 601);
    }
}
