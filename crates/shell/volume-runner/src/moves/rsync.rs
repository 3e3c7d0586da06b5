//! Runs the two ends of rsync, each confined to one volume and connected to a socket.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{ExitStatus, Output, Stdio};

use sandbox::{ProcessGroup, Writable};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use crate::error::{Context, Error, Result};

const VERSION_MIN: (u32, u32) = (3, 2);

/// The search path for rsync. It has only system directories, because no other programs are visible
/// to a [`jailed`] command.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The exit code after files have vanished, as they do while tasks run.
pub(super) const VANISHED: i32 = 24;

const ERROR_LINES_MAX: usize = 3;

/// Keeps links, ACLs, attributes and holes, and compares times to the nanosecond.
const FLAGS: &str = "--archive --hard-links --acls --xattrs --sparse --numeric-ids --force \
                     --modify-window=-1 --timeout=600";

/// The configuration of the receiver. It runs in daemon mode, in which rsync validates the sender's
/// options and changes its root directory to the volume.
const RECEIVER_CONFIG: &str = "log file = /dev/null
reverse lookup = no
[volume]
path = /volume
use chroot = yes
uid = 0
gid = 0
numeric ids = yes
munge symlinks = no
read only = no
write only = yes
";

/// Connects rsync's remote shell to the socket, and its standard input to the list of files.
const SENDER: &str = r#"exec 3<&0 </input >/dev/null
bridge='exec 4<&0 2>&-; cat <&4 >&3 & exec cat <&3'
exec rsync --rsh="sh -c '$bridge'" "$@" /volume/ peer::volume/"#;

/// Which files a run copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Every file, whatever the receiver has.
    All,
    /// The files of the list, whatever the receiver has.
    Listed,
    /// The files whose size or modification time differs. Files that exist only on the receiver are
    /// deleted.
    Different,
}

/// A running program. Dropping it kills the program and its children.
pub(super) struct Process {
    child: Child,
    _group: ProcessGroup,
}

impl Process {
    fn spawn(command: Command, writable: &Writable) -> io::Result<Self> {
        sandbox::spawn(command, writable).map(|(child, _group)| Self { child, _group })
    }

    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    pub(super) async fn wait_with_output(self) -> io::Result<Output> {
        self.child.wait_with_output().await
    }
}

fn command(program: &str) -> Command {
    tracing::debug!(program, "running a program");

    let mut command = Command::new(program);
    command.env_clear().env("PATH", PATH);
    command.stdin(Stdio::null()).stderr(Stdio::null());
    command
}

/// Fails unless a recent rsync is installed.
pub(super) async fn check() -> Result<()> {
    let mut command = command("rsync");
    command.arg("--version").stdout(Stdio::piped());
    let process = match Process::spawn(command, &Writable::Below(Vec::new())) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(install("is not installed"));
        }
        result => result.cannot("start rsync")?,
    };
    let output = process.wait_with_output().await.cannot("start rsync")?;
    check_version(&String::from_utf8_lossy(&output.stdout))
}

fn install(problem: &str) -> Error {
    let (major, minor) = VERSION_MIN;
    Error::new(format!("rsync {problem}"))
        .hint(format!("install rsync {major}.{minor} or later on this node"))
}

fn check_version(output: &str) -> Result<()> {
    let version = output.split_whitespace().nth(2).unwrap_or_default();
    let mut numbers = version.trim_start_matches('v').split('.').map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) if (major, minor) >= VERSION_MIN => Ok(()),
        _ => Err(install(&format!("has version {version:?}"))),
    }
}

/// Returns a command that runs its arguments without a network, and with no files but the system's
/// programs, `/volume` and `/input`. `mode` is the volume's mount option, `ro` or `rw`.
fn jailed(work: &Path, (volume, mode): (&Path, &str), input: &Path) -> Result<Command> {
    let jail = work.join("jail");
    std::fs::create_dir_all(&jail).cannot_at("create", &jail)?;
    let mut command = command("unshare");
    command.args(["--mount", "--net", "--pid", "--fork", "--kill-child"]);
    command.args(["sh", "-c", include_str!("jail.sh"), "jail"]);
    command.arg(jail).arg(volume).arg(mode).arg(input);
    Ok(command)
}

/// Starts a jailed command whose standard input and output are connected to the returned socket.
fn spawn_connected(mut command: Command) -> Result<(Process, UnixStream)> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair().cannot("start rsync")?;
    ours.set_nonblocking(true).cannot("start rsync")?;
    command.stdout(OwnedFd::from(theirs.try_clone().cannot("start rsync")?));
    command.stdin(OwnedFd::from(theirs));
    let child = Process::spawn(command, &Writable::Anywhere).cannot("start rsync")?;
    Ok((child, UnixStream::from_std(ours).cannot("start rsync")?))
}

/// Starts the sender. `work` is a private directory, and `list` a file of names that end with NUL.
pub(super) fn sender(
    (work, list): (&Path, &Path),
    volume: &Path,
    scope: Scope,
    is_sparse: bool,
) -> Result<(Process, UnixStream)> {
    let mut command = jailed(work, (volume, "ro"), list)?;
    command.args(["sh", "-c", SENDER, "sender"]);
    command.args(FLAGS.split_whitespace());
    // rsync reads a hole as zeros, and only compression keeps those off the network.
    if is_sparse {
        command.args(["--compress", "--compress-level=1"]);
    }
    let flags = match scope {
        Scope::All => "--ignore-times --delete",
        Scope::Listed => "--ignore-times --files-from=- --from0 --ignore-missing-args",
        Scope::Different => "--delete",
    };
    command.args(flags.split(' ')).stderr(Stdio::piped());
    spawn_connected(command)
}

/// Starts the receiver. It ends when its socket is closed.
pub(super) fn receiver(work: &Path, volume: &Path) -> Result<(Process, UnixStream)> {
    let config = work.join("rsyncd.conf");
    std::fs::write(&config, RECEIVER_CONFIG).cannot_at("write", &config)?;
    let mut command = jailed(work, (volume, "rw"), &config)?;
    // Without `--server`, rsync 3.5.1 ignores the socket and tries to listen on port 873.
    command.args(["rsync", "--server", "--daemon", "--config=/input", "."]);
    spawn_connected(command)
}

/// Why a sender has failed.
pub(super) fn failure(ended: &Output) -> String {
    let errors = String::from_utf8_lossy(&ended.stderr);
    let lines: Vec<_> = errors.lines().take(ERROR_LINES_MAX).collect();
    if lines.is_empty() { format!("rsync ended with {}", ended.status) } else { lines.join("; ") }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use tokio::io::AsyncReadExt;

    use super::*;

    /// A work directory with the empty file `list`, and the volumes `from` and `to`.
    async fn work_directory() -> Option<tempfile::TempDir> {
        let unshare = command("unshare").args(["--mount", "true"]).status().await;
        let can_run = unshare.is_ok_and(|status| status.success()) && check().await.is_ok();
        test_skip::require(can_run, "needs root and rsync").then(|| {
            let work = tempfile::tempdir().unwrap();
            fs::write(work.path().join("list"), "").unwrap();
            fs::create_dir(work.path().join("from")).unwrap();
            fs::create_dir(work.path().join("to")).unwrap();
            work
        })
    }

    /// Returns the number of bytes that were sent.
    async fn copy(work: &Path, scope: Scope) -> u64 {
        let (list, from) = (work.join("list"), work.join("from"));
        let scan = crate::moves::changes::scan(&from, None, &work.join("unused")).unwrap();
        let (sender, source) = sender((work, &list), &from, scope, scan.is_sparse()).unwrap();
        let (mut receiver, mut destination) = receiver(work, &work.join("to")).unwrap();
        let (reader, writer) = source.into_split();
        let mut counted = tokio::io::join(reader.take(u64::MAX), writer);
        let _may_be_reset = tokio::io::copy_bidirectional(&mut counted, &mut destination).await;
        let sent = u64::MAX - counted.reader().limit();
        drop((counted, destination));
        let output = sender.wait_with_output().await.unwrap();
        assert!(output.status.success(), "{}", failure(&output));
        receiver.wait().await.unwrap();
        sent
    }

    #[tokio::test]
    async fn holes_are_neither_sent_nor_written() {
        let Some(work) = work_directory().await else {
            return;
        };
        let path = |name| work.path().join(name);
        let file = fs::File::create(path("from/disk")).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, b"end", 64 << 20).unwrap();
        assert!(copy(work.path(), Scope::All).await < 1 << 20);
        assert!(path("to/disk").metadata().unwrap().blocks() < 2_048);
        assert!(fs::read(path("to/disk")).unwrap() == fs::read(path("from/disk")).unwrap());
    }

    #[tokio::test]
    async fn the_two_ends_copy_a_volume_and_its_later_changes() {
        let Some(work) = work_directory().await else {
            return;
        };
        let path = |name| work.path().join(name);
        fs::write(path("from/a"), "old").unwrap();
        fs::hard_link(path("from/a"), path("from/b")).unwrap();
        std::os::unix::fs::chown(path("from/a"), Some(7), Some(8)).unwrap();
        copy(work.path(), Scope::All).await;
        let copied = path("to/b").metadata().unwrap();
        assert_eq!((copied.uid(), copied.gid(), copied.nlink()), (7, 8, 2));

        fs::write(path("from/a"), "new").unwrap();
        fs::remove_file(path("from/b")).unwrap();
        fs::write(path("list"), "a\0").unwrap();
        copy(work.path(), Scope::Listed).await;
        assert_eq!(fs::read(path("to/a")).unwrap(), b"new");
        copy(work.path(), Scope::Different).await;
        assert!(!path("to/b").exists());
    }

    #[tokio::test]
    async fn the_receiver_has_neither_the_network_nor_the_files_of_the_node() {
        let Some(work) = work_directory().await else {
            return;
        };
        let (process, mut socket) = receiver(work.path(), &work.path().join("to")).unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), b'@', "the greeting");
        let own = Path::new("/proc/self");
        let launcher = own.with_file_name(process.child.id().unwrap().to_string());
        for namespace in ["ns/net", "ns/mnt", "ns/pid_for_children"] {
            let id = |process: &Path| process.join(namespace).read_link().unwrap();
            assert_ne!(id(own), id(&launcher), "{namespace}");
        }
        let mut shell =
            jailed(work.path(), (work.path(), "ro"), &work.path().join("list")).unwrap();
        shell.args(["sh", "-c", "test -d /volume/to -a ! -w /volume -a ! -w /usr -a ! -e /etc"]);
        assert!(shell.status().await.unwrap().success());
    }

    #[test]
    fn an_old_rsync_is_refused_with_its_version() {
        let old =
            check_version("rsync  version 3.1.2  protocol version 31").unwrap_err().to_string();
        assert!(old.contains("\"3.1.2\"\nhint: install rsync 3.2"), "{old}");
        assert!(check_version("rsync  version v3.2.3  protocol version 31").is_ok());
        assert!(check_version("").is_err());
    }
}
