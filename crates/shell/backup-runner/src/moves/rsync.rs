//! Runs the two ends of rsync, each confined to one volume and connected to a socket.

use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Output, Stdio};

use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use crate::error::{Context, Result};

const VERSION_MIN: (u32, u32) = (3, 2);

/// The sender sees only the system's programs, so rsync must be one of them.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The exit code after files have vanished, as they do while tasks run.
pub(super) const VANISHED: i32 = 24;

const ERROR_LINES_MAX: usize = 3;

/// Keeps links, ACLs, attributes and holes, and compares times to the nanosecond.
const FLAGS: &str = "--archive --hard-links --acls --xattrs --sparse --numeric-ids --force \
                     --modify-window=-1 --timeout=600";

/// As a daemon, rsync checks the sender's options and changes its root to the volume.
const RECEIVER: &str = "log file = /dev/null
reverse lookup = no
[volume]
path = %VOLUME%
use chroot = yes
uid = 0
gid = 0
numeric ids = yes
munge symlinks = no
read only = no
write only = yes
";

/// Which files a run copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Every file, whatever the receiver has.
    All,
    /// The files of the list, whatever the receiver has.
    Listed,
    /// Those whose size or modification time differs. Others are deleted on the receiver.
    Different,
}

fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", PATH).kill_on_drop(true);
    command
}

/// Fails unless a recent rsync is installed.
pub(super) async fn check() -> Result<()> {
    match command("rsync").arg("--version").output().await {
        Err(error) if error.kind() == ErrorKind::NotFound => Err(install("is not installed")),
        ran => check_version(&String::from_utf8_lossy(&ran.cannot("start rsync")?.stdout)),
    }
}

fn install(trouble: &str) -> String {
    let (major, minor) = VERSION_MIN;
    format!("rsync {trouble}\nhint: install rsync {major}.{minor} or later on this node")
}

fn check_version(output: &str) -> Result<()> {
    let version = output.split_whitespace().nth(2).unwrap_or_default();
    let numbers = version.trim_start_matches('v').split('.');
    let mut numbers = numbers.map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) if (major, minor) >= VERSION_MIN => Ok(()),
        _ => Err(install(&format!("has version {version:?}"))),
    }
}

/// Starts a program whose standard input is the other end of the returned socket.
fn connected(mut command: Command) -> Result<(Child, UnixStream)> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair().cannot("start rsync")?;
    ours.set_nonblocking(true).cannot("start rsync")?;
    command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null());
    let child = command.spawn().cannot("start rsync")?;
    Ok((child, UnixStream::from_std(ours).cannot("start rsync")?))
}

/// Starts the sender. `work` is a private directory, and `list` a file of names that end with NUL.
pub(super) fn sender(
    (work, list): (&Path, &Path),
    volume: &Path,
    scope: Scope,
) -> Result<(Child, UnixStream)> {
    let mut command = command("unshare");
    command.args(["--mount", "--net", "--pid", "--fork", "--kill-child"]);
    command.args(["sh", "-c", include_str!("sender.sh"), "sender"]);
    command.args([work, volume, list]);
    command.args(FLAGS.split_whitespace());
    let flags = match scope {
        Scope::All => "--ignore-times --delete",
        Scope::Listed => "--ignore-times --files-from=- --from0 --ignore-missing-args",
        Scope::Different => "--delete",
    };
    command.args(flags.split(' ')).stderr(Stdio::piped());
    connected(command)
}

/// Starts the receiver. It ends when its socket is closed.
pub(super) fn receiver(work: &Path, volume: &Path) -> Result<(Child, UnixStream)> {
    let config = work.join("rsyncd.conf");
    std::fs::write(&config, RECEIVER).cannot_at("write", &config)?;
    let mut command = command("rsync");
    command.args(["--daemon", "--config"]).arg(config);
    command.env("VOLUME", volume).stderr(Stdio::null());
    connected(command)
}

/// Why a sender has failed.
pub(super) fn failure(ended: &Output) -> String {
    let errors = String::from_utf8_lossy(&ended.stderr);
    let lines: Vec<_> = errors.lines().take(ERROR_LINES_MAX).collect();
    match lines.is_empty() {
        true => format!("rsync ended with {}", ended.status),
        false => lines.join("; "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_rsync_is_refused_with_its_version() {
        let old = check_version("rsync  version 3.1.2  protocol version 31").unwrap_err();
        assert!(old.contains("\"3.1.2\"\nhint: install rsync 3.2"), "{old}");
        assert!(check_version("rsync  version v3.2.3  protocol version 31").is_ok());
        assert!(check_version("").is_err());
    }
}
