//! Runs restic on one repository.

mod check;
mod completeness;
mod diagnostics;
mod epochs;
mod hold;
#[cfg(test)]
mod retention_tests;
mod sparing;
mod steps;

use std::ffi::OsStr;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use sandbox::Writable;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use types::Timestamp;
use types::backup::{CLUSTER_REPOSITORY, Retention, Snapshot};
use types::writer::ServiceImage;
use wire::swarm::v1::{self, OperationOrder};

pub(crate) use self::check::{Damage, Reading};
use self::diagnostics::{Diagnostics, explain};
use self::epochs::TAG_EPOCH;
use crate::disk::DATA;
use crate::error::{Context, Error, Result};
use crate::timeline::{Step, Timeline};

/// The first version whose exit codes tell a missing repository from an unreachable one.
const VERSION_MIN: (u32, u32) = (0, 17);

const INCOMPLETE: i32 = 3;
const NO_REPOSITORY: i32 = 10;
const LOCKED: i32 = 11;
const WRONG_PASSWORD: i32 = 12;

const TAG_SCHEDULED: &str = "scheduled";
const TAG_DUMP: &str = "dump";
const TAG_ORIGIN: &str = "origin=";
const TAG_INNER: &str = "inner=";

/// Precedes `SERVICE=IMAGE`.
const TAG_IMAGE: &str = "image=";

/// The maximum number of retries while opening a repository. By itself, restic would retry for 15
/// minutes.
const PROBE_RETRIES_MAX: usize = 4;
const PROBE_TIMEOUT: Duration = Duration::from_secs(120);

/// The maximum number of retries of any command against a target that is full or refuses the key.
const FUTILE_RETRIES_MAX: usize = 5;

/// How long an interrupted restic may take to remove its lock from the repository.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

const OUTPUT_BYTES_MAX: u64 = 64 << 20;
const LINE_BYTES_MAX: u64 = 16 << 10;

/// Makes restic wait for a lock that is about to be released, such as that of a canceled job.
const RETRY_LOCK: &str = "--retry-lock=15s";

/// The daemon's variables that restic gets.
const INHERITED: &str = "PATH TMPDIR HTTP_PROXY HTTPS_PROXY NO_PROXY http_proxy https_proxy \
                         no_proxy SSL_CERT_FILE SSL_CERT_DIR RESTIC_CACERT";

/// The repository of an operation.
pub(crate) struct Restic<'a> {
    pub(crate) order: &'a OperationOrder,
    /// The lock of the operation's journal.
    pub(crate) lock: File,
    pub(crate) cancel: &'a CancellationToken,
}

/// What kind of snapshot is taken.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tags {
    pub(crate) is_scheduled: bool,
    pub(crate) is_dump: bool,
}

/// What the directory of a target must already hold.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Directory {
    /// Nothing, because this is the test of a new target.
    MayBeNew,
    /// The repository of the cluster state, which shows that the right directory is mounted.
    InUse,
}

/// Which files a backup reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Files {
    All,
    /// Those whose metadata differs from that in the previous snapshot.
    Changed,
    /// Those whose name, size or modification time is new. That suits links to immutable files.
    New,
}

/// How long restic may keep trying.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Patience {
    /// For [`PROBE_RETRIES_MAX`] retries, and at most for [`PROBE_TIMEOUT`].
    Limited,
    Unlimited,
}

struct Exit {
    /// The exit code, or `None` if the runner stopped restic.
    code: Option<i32>,
    output: Vec<u8>,
    errors: Diagnostics,
}

#[derive(Deserialize)]
struct ListedSnapshot {
    id: String,
    time: String,
    #[serde(default)]
    hostname: String,
    tags: Option<Vec<String>>,
    summary: Option<Summary>,
}

#[derive(Deserialize)]
struct Summary {
    #[serde(default)]
    snapshot_id: String,
    #[serde(default)]
    total_files_processed: u64,
    #[serde(default)]
    total_bytes_processed: u64,
}

impl Restic<'_> {
    /// Checks the program and the location. Returns whether the repository exists.
    pub(crate) async fn probe(&self, directory: Directory) -> Result<bool> {
        let version =
            self.run(self.command(&["version"]), Patience::Limited).await?.into_output()?;
        check_version(&String::from_utf8_lossy(&version))?;
        check_directory(Path::new(&self.order.location), directory)?;
        let command = self.command(&["cat", "config", "--no-lock"]);
        match self.run(command, Patience::Limited).await? {
            exit if exit.code == Some(NO_REPOSITORY) => Ok(false),
            exit => exit.into_output().map(|_| true).cannot("open the repository"),
        }
    }

    /// Creates the repository unless it exists. Returns whether it is new.
    pub(crate) async fn create(&self, directory: Directory) -> Result<bool> {
        if self.probe(directory).await? {
            return Ok(false);
        }
        // An interrupted `init` may leave a key without a configuration, which blocks later ones.
        let uninterrupted = Restic {
            order: self.order,
            lock: self.lock.try_clone().cannot("start restic")?,
            cancel: &CancellationToken::new(),
        };
        let exit = uninterrupted.run(self.command(&["init"]), Patience::Limited).await?;
        exit.into_output().map(|_| true).cannot("create the repository")
    }

    /// All snapshots of a volume, oldest first. An empty name stands for the cluster's state.
    pub(crate) async fn snapshots(&self, volume: &str) -> Result<Vec<Snapshot>> {
        Ok(self.timeline_of(volume).await?.snapshots())
    }

    /// Like [`Self::timeline`], but explains a repository that does not exist.
    pub(crate) async fn timeline_of(&self, volume: &str) -> Result<Timeline> {
        if !self.probe(Directory::InUse).await? {
            return Err(self.missing(volume));
        }
        self.timeline().await
    }

    /// Returns the error for a repository that does not exist.
    pub(crate) fn missing(&self, volume: &str) -> Error {
        let location = &self.order.location;
        Error::new(match volume {
            "" => format!("{location} holds no backup of the cluster"),
            _ => format!("{location} {} {volume:?}", types::message::NO_REPOSITORY),
        })
    }

    /// Stores the directory `_data` of `dir` as a snapshot of `time`. Returns its ID and size.
    #[cfg(test)]
    pub(crate) async fn backup(
        &self,
        dir: &Path,
        tags: Tags,
        time: Timestamp,
        files: Files,
    ) -> Result<(String, u64)> {
        let step = Step { snapshot: Snapshot { time, ..<_>::default() }, ..Step::default() };
        self.back_up_step(dir, tags, &step, files).await
    }

    /// Stores the directory `_data` of `dir` as the snapshot of a step. Returns its ID and size.
    pub(crate) async fn back_up_step(
        &self,
        dir: &Path,
        tags: Tags,
        step: &Step,
        files: Files,
    ) -> Result<(String, u64)> {
        let mut names = vec![self.origin()];
        names.extend(steps::tags_of(step));
        if self.order.epoch > 0 {
            names.push(format!("{TAG_EPOCH}{}", self.order.epoch));
        }
        if tags.is_scheduled {
            names.push(TAG_SCHEDULED.to_owned());
            names.extend(self.settings_tag());
        }
        if tags.is_dump {
            names.push(TAG_DUMP.to_owned());
        } else {
            names.extend(self.order.inner_volumes.iter().map(|name| format!("{TAG_INNER}{name}")));
        }
        for v1::SnapshotImage { service, image } in &self.order.writers {
            names.push(format!("{TAG_IMAGE}{service}={image}"));
        }

        let expected_files = completeness::count_files(dir).await?;
        let stored = self.upload_counted(dir, names, step.snapshot.time, files, expected_files);
        stored.await.map(|stored| (stored.snapshot_id, stored.total_bytes_processed))
    }

    /// Uploads a snapshot that states how many files it must have.
    async fn upload_counted(
        &self,
        dir: &Path,
        tags: Vec<String>,
        time: Timestamp,
        files: Files,
        expected_files: u64,
    ) -> Result<Summary> {
        let with_count = [tags.clone(), vec![completeness::tag(expected_files)]].concat();
        let counted = self.upload(dir, with_count, time, files).await?;
        if counted.total_files_processed >= expected_files {
            return Ok(counted);
        }

        // restic has read everything, so a task has deleted files of a live volume since the count.
        // The snapshot is whole, but would not be listed.
        let uncounted = self.upload(dir, tags, time, Files::Changed).await?;
        let _is_unlisted_anyway = self.forget(&counted.snapshot_id).await;
        Ok(uncounted)
    }

    async fn forget(&self, snapshot: &str) -> Result<()> {
        self.run_locking(|| self.command(&["forget", snapshot])).await?.into_output().map(drop)
    }

    async fn upload(
        &self,
        dir: &Path,
        tags: Vec<String>,
        time: Timestamp,
        files: Files,
    ) -> Result<Summary> {
        let tags = format!("--tag={}", tags.join(","));
        let host = format!("--host={}", self.order.hostname);
        let time = format!("--time={time}").replace('T', " ").replace('Z', "");
        let targets = crate::host_path::backup_targets(dir)?;

        let command = || {
            let mut command = self.command(&["backup", "--json", &tags, &host, &time]);
            // Targets that change, as those of a host path do, must not select the previous
            // snapshot.
            let has_new_targets = files == Files::New || dir.join(DATA).is_symlink();
            command.args(has_new_targets.then_some("--group-by=host"));
            command.args((files == Files::New).then_some("--ignore-inode"));
            command.args(&targets);
            command.args((files == Files::All).then_some("--force")).current_dir(dir);
            command
        };
        let exit = self.run_locking(command).await?;
        let summary = exit
            .output
            .split(|byte| *byte == b'\n')
            .filter_map(|line| serde_json::from_slice::<Summary>(line).ok())
            .rfind(|summary| !summary.snapshot_id.is_empty());

        // restic skips files that vanish, so the snapshot is incomplete if the volume was removed
        // during the upload.
        let is_gone = !dir.join(DATA).is_dir();
        if let Some(summary) = &summary
            && (is_gone || exit.code == Some(INCOMPLETE))
        {
            let forgotten = self.forget(&summary.snapshot_id).await;
            forgotten.cannot(&format!("remove the incomplete backup {}", summary.snapshot_id))?;
        }

        exit.into_output().cannot("upload")?;
        match summary {
            Some(summary) if !is_gone => Ok(summary),
            _ => Err(Error::new("the files were removed during the upload")),
        }
    }

    /// Deletes the scheduled snapshots that the retention policy no longer keeps. Only snapshots
    /// with this volume's origin tag are considered: snapshots of an earlier volume with the same
    /// name may be the only copy of that volume's data.
    ///
    /// They form one group, whatever else their tags record. Only dumps and copies of the files
    /// never replace each other, and `is_dump` says which kind the volume gets now. The snapshots
    /// of other [`epochs`] stay for a while, and those with the IDs in `spared` stay in any case.
    pub(crate) async fn apply(
        &self,
        retention: Retention,
        is_dump: bool,
        spared: &[String],
    ) -> Result<()> {
        let own = format!("--tag={TAG_SCHEDULED},{}{}", self.origin(), self.unless_held());
        let mut selection = if is_dump {
            vec![format!("{own},{TAG_DUMP}")]
        } else {
            vec![own, format!("--keep-tag={TAG_DUMP}")]
        };
        selection.extend(self.recent_epochs().await?.iter().map(|tag| format!("--keep-tag={tag}")));

        let command = || {
            let mut command = self.command(&["forget", "--prune", "--group-by="]);
            command.args(&selection);
            command.args(retention.rules().map(|(period, n)| format!("--keep-{period}={n}")));
            command
        };
        self.forget_except(command, spared).await
    }

    /// Restores a snapshot into an empty directory, and verifies the files. The repository is not
    /// locked, so a restore works with read-only credentials, and despite a lost node's lock.
    pub(crate) async fn restore(&self, snapshot: &str, into: &Path) -> Result<()> {
        self.restore_part(snapshot, None, into).await
    }

    /// Like [`Self::restore`], but only for one entry of the snapshot's data, if that is given.
    pub(crate) async fn restore_part(
        &self,
        snapshot: &str,
        entry: Option<&str>,
        into: &Path,
    ) -> Result<()> {
        let mut command = self.command(&["restore", "--no-lock", "--verify", "--sparse"]);
        command.args(entry.map(|entry| format!("--include=/{DATA}/{entry}")));
        command.arg("--target").arg(into).args(["--", snapshot]);
        let exit = self.run_with(command, Patience::Unlimited, vec![into.to_owned()]).await?;
        exit.into_output().map(drop).cannot("download")
    }

    /// Returns the content of one file of the snapshot's data, without writing it to a disk.
    pub(crate) async fn read_file(&self, snapshot: &str, name: &str) -> Result<Vec<u8>> {
        let path = format!("/{DATA}/{name}");
        let command = self.command(&["dump", "--no-lock", "--", snapshot, &path]);
        let exit = self.run_with_limit(command, Patience::Unlimited, Vec::new(), u64::MAX).await?;
        exit.into_output().cannot("download")
    }

    fn origin(&self) -> String {
        format!("{TAG_ORIGIN}{}", self.order.origin)
    }

    fn command(&self, args: &[&str]) -> Command {
        tracing::debug!(program = "restic", ?args, "running a program");

        let mut command = Command::new("restic");
        command.args(["--no-cache", "--quiet"]).args(args).env_clear();
        for name in INHERITED.split_whitespace() {
            command.envs(std::env::var_os(name).map(|value| (name, value)));
        }
        for credential in &self.order.credentials {
            command.env(&credential.name, OsStr::from_bytes(&credential.value));
        }
        let repository = self.order.repository.clone().unwrap_or_default();
        command.env("RESTIC_REPOSITORY", repository.address);
        command.env("RESTIC_PASSWORD", repository.password);
        command.env("TZ", "UTC");
        command
    }

    /// Runs a command that locks the repository. `unlock` removes only stale locks.
    async fn run_locking(&self, command: impl Fn() -> Command) -> Result<Exit> {
        let exit = self.run(command(), Patience::Unlimited).await?;
        if exit.code != Some(LOCKED) {
            return Ok(exit);
        }
        self.run(self.command(&["unlock"]), Patience::Limited).await?.into_output()?;
        let mut again = command();
        again.arg(RETRY_LOCK);
        self.run(again, Patience::Unlimited).await
    }

    /// Runs a command that may write to the repository.
    async fn run(&self, command: Command, patience: Patience) -> Result<Exit> {
        self.run_with(command, patience, self.repository_directories()).await
    }

    fn repository_directories(&self) -> Vec<PathBuf> {
        // The repository may not exist yet, and any directory on its path may be a symbolic link.
        let location = Path::new(&self.order.location);
        let repository = self.order.repository.iter();
        let directories = repository
            .flat_map(|repository| Path::new(&repository.address).ancestors())
            .filter(|directory| location.is_absolute() && directory.starts_with(location));
        directories.map(Path::to_owned).collect()
    }

    async fn run_with(
        &self,
        command: Command,
        patience: Patience,
        writable: Vec<PathBuf>,
    ) -> Result<Exit> {
        self.run_with_limit(command, patience, writable, OUTPUT_BYTES_MAX).await
    }

    async fn run_with_limit(
        &self,
        mut command: Command,
        patience: Patience,
        mut writable: Vec<PathBuf>,
        output_bytes_max: u64,
    ) -> Result<Exit> {
        // restic builds its pack files in the temporary directory. Go treats an empty `TMPDIR` as
        // unset.
        let temporary = std::env::var_os("TMPDIR").filter(|directory| !directory.is_empty());
        writable.push(temporary.map_or_else(|| "/tmp".into(), PathBuf::from));

        // restic inherits the journal's lock as its standard input, and holds it until it exits.
        command.stdin(self.lock.try_clone().cannot("start restic")?);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let (mut child, _group) = match sandbox::spawn(command, &Writable::Below(writable)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(install("is not installed"));
            }
            spawned => spawned.cannot("start restic")?,
        };
        let (Some(stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) else {
            return Err(Error::new("cannot read the output of restic"));
        };

        // Read both pipes until restic exits. A probe gives up early on an unreachable location.
        let mut output = Vec::new();
        let mut errors = Diagnostics::default();
        let gives_up = self.cancel.child_token();
        let mut stdout = stdout.take(output_bytes_max);
        let is_limited = patience == Patience::Limited;
        let retries_max = if is_limited { PROBE_RETRIES_MAX } else { usize::MAX };
        let work = async {
            let errors = read_errors(stderr, &mut errors, retries_max, &gives_up);
            let _reported_by_the_status = tokio::join!(stdout.read_to_end(&mut output), errors);
            child.wait().await
        };
        let status = tokio::select! {
            status = work => Some(status.cannot("wait for restic")?),
            () = gives_up.cancelled() => None,
            () = sleep(PROBE_TIMEOUT), if is_limited => None,
        };

        if status.is_none() {
            interrupt(child).await;
        }
        if self.cancel.is_cancelled() {
            return Err(Error::canceled());
        }

        let code = status.map(|status| status.code().unwrap_or(-1));
        Ok(Exit { code, output, errors })
    }
}

impl Exit {
    /// Returns the output, or why restic has failed.
    fn into_output(mut self) -> Result<Vec<u8>> {
        match (self.code, self.errors.lines.is_empty()) {
            (Some(0), _) => Ok(self.output),
            (Some(WRONG_PASSWORD), _) => {
                Err(Error::new("it was created with a different password")
                    .hint("add the target with its original password, using --password-file"))
            }
            (Some(LOCKED), _) => Err(self.errors.lock()),
            (None, _) => {
                Err(explain(self.errors.lines.pop_back().unwrap_or("restic timed out".into())))
            }
            (Some(-1), true) => Err(Error::new("restic was killed by a signal")),
            (Some(code), true) => Err(Error::new(format!("restic exited with code {code}"))),
            (Some(_), false) => Err(explain(self.errors.text())),
        }
    }
}

async fn interrupt(mut child: Child) {
    if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
        let _may_have_exited = kill(Pid::from_raw(pid), Signal::SIGINT);
    }
    if timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        let _may_have_exited = child.kill().await;
    }
}

/// Reads restic's diagnostics, and gives up after too many retries.
async fn read_errors(
    stderr: impl AsyncRead + Unpin,
    errors: &mut Diagnostics,
    retries_max: usize,
    gives_up: &CancellationToken,
) {
    let mut stderr = BufReader::new(stderr);
    let mut line = Vec::new();
    loop {
        line.clear();
        let mut bounded = (&mut stderr).take(LINE_BYTES_MAX);
        if !matches!(bounded.read_until(b'\n', &mut line).await, Ok(1..)) {
            return;
        }

        errors.read(&String::from_utf8_lossy(&line));
        if errors.retries >= retries_max || errors.futile_retries >= FUTILE_RETRIES_MAX {
            gives_up.cancel();
        }
    }
}

fn install(problem: &str) -> Error {
    let (major, minor) = VERSION_MIN;
    Error::new(format!("restic {problem}"))
        .hint(format!("install restic {major}.{minor} or later on this node"))
}

fn check_version(output: &str) -> Result<()> {
    let version = output.split_whitespace().nth(1).unwrap_or_default();
    let mut numbers = version.split('.').map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) if (major, minor) >= VERSION_MIN => Ok(()),
        _ => Err(install(&format!("has version {version:?}"))),
    }
}

/// Checks that a target's shared directory is mounted on this node. Otherwise backups would be
/// written to the local disk, and lost together with the node.
fn check_directory(location: &Path, directory: Directory) -> Result<()> {
    let (needed, fault) = match directory {
        Directory::MayBeNew => (location.to_owned(), "does not exist"),
        Directory::InUse => (location.join(CLUSTER_REPOSITORY), "is not the target's directory"),
    };
    if location.is_absolute() && !needed.is_dir() {
        Err(Error::new(format!("{} {fault} on this node", location.display()))
            .hint("mount the same shared directory there on every node"))
    } else {
        Ok(())
    }
}

fn read_image(tag: &str) -> Option<ServiceImage> {
    let (service, image) = tag.strip_prefix(TAG_IMAGE)?.split_once('=')?;
    Some(ServiceImage { service: service.to_owned(), image: image.to_owned() })
}

fn read_snapshot(entry: ListedSnapshot) -> Result<Snapshot> {
    let time = entry.time.parse::<prost_types::Timestamp>().cannot("read the time of a backup")?;
    let has_tag = |wanted: &str| entry.tags.iter().flatten().any(|tag| tag == wanted);
    let origin = entry.tags.iter().flatten().find_map(|tag| tag.strip_prefix(TAG_ORIGIN));
    let inner = entry.tags.iter().flatten().filter_map(|tag| tag.strip_prefix(TAG_INNER));

    Ok(Snapshot {
        time: Timestamp::from_parts(time.seconds, time.nanos),
        bytes: entry.summary.map_or(0, |summary| summary.total_bytes_processed),
        is_dump: has_tag(TAG_DUMP),
        is_scheduled: has_tag(TAG_SCHEDULED),
        origin: origin.unwrap_or_default().to_owned(),
        inner_volumes: inner.map(str::to_owned).collect(),
        images: entry.tags.iter().flatten().filter_map(|tag| read_image(tag)).collect(),
        host: entry.hostname,
        id: entry.id,
        ..Snapshot::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_snapshots(json: &[u8]) -> Result<Vec<Snapshot>> {
        Ok(Timeline::new(steps::read_steps(json)?, &OperationOrder::default()).snapshots())
    }

    #[test]
    fn an_old_restic_is_refused_with_its_version() {
        let old = check_version("restic 0.14.0 compiled with go1.19.8 on linux/amd64");
        assert!(old.unwrap_err().to_string().contains("\"0.14.0\"\nhint: install restic 0.17"));
        assert!(check_version("restic 0.17.0-dev (compiled manually)").is_ok());
        assert!(check_version("restic 1.0.0").is_ok());
        assert!(check_version("").is_err());
    }

    #[test]
    fn a_snapshot_names_its_inner_volumes() {
        let json = br#"[{"id": "a", "time": "2026-01-01T09:00:00Z", "tags": ["x", "inner=pg"]}]"#;
        assert_eq!(read_snapshots(json).unwrap()[0].inner_volumes, ["pg"]);
    }

    #[test]
    fn a_snapshot_names_the_images_that_wrote_it() {
        let json = br#"[{"id": "a", "time": "2026-01-01T09:00:00Z",
                         "tags": ["image=shop_db=pg:17@sha256:00", "image=damaged"]}]"#;
        let expected = ServiceImage { service: "shop_db".into(), image: "pg:17@sha256:00".into() };
        assert_eq!(read_snapshots(json).unwrap()[0].images, [expected]);
    }

    #[test]
    fn snapshots_are_ordered_by_time_whatever_their_time_zone() {
        let json = br#"[{"id": "b", "time": "2026-01-01T09:00:00.5Z", "tags": ["dump"]},
                        {"id": "a", "time": "2026-01-01T10:00:00+02:00", "tags": null}]"#;
        let all = read_snapshots(json).unwrap();
        let found: Vec<_> = all.iter().map(|one| (&*one.id, one.is_dump)).collect();
        assert_eq!(found, [("a", false), ("b", true)]);
    }
}
