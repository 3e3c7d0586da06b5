//! `init` and `join` on a machine with the systemd unit: the node runs in the unit from its start.
//!
//! The command listens on a socket and starts the unit. The unit's `swarmd run` finds the socket,
//! reads the command line from it, and replaces itself with that command, whose input and output
//! are the socket. See decision 0131.

use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use disk_storage::StateDir;
use node::Start;

use crate::cli::{CONTROL_SOCKET, NodeArgs, STATE_DIR};
use crate::{detach, exit, join_token, report, shutdown};

/// The socket on which `init` or `join` waits for the unit. While the socket exists, the unit's
/// start condition holds even on a machine that is not in a cluster.
const SOCKET: &str = "/run/swarmd/launch.sock";

/// The program that the unit runs.
const PROGRAM: &str = "/usr/bin/swarmd";

/// The environment variable that marks a process that runs in the unit for a waiting `init` or
/// `join`.
const LAUNCHED: &str = "SWARMD_LAUNCHED";

/// The prefix of the line that reports a failure.
const FAILED: &str = "swarmd failed: ";

/// Flags that only `run` has, and whether each takes a value.
const RUN_FLAGS: [(&str, bool); 5] = [
    ("--allow-second-cluster", false),
    ("--force-new-cluster", false),
    ("--manager", true),
    ("--standby", false),
    ("--unlock-key-file", true),
];

/// Flags that are not saved in the state directory.
const UNSAVED_FLAGS: [&str; 11] = [
    "--allow",
    "--api",
    "--audit-log",
    "--gpus",
    "--hostname",
    "--label",
    "--labels",
    "--log-format",
    "--log-level",
    "--max-absence",
    "--metrics-addr",
];

const POLL_INTERVAL: Duration = Duration::from_millis(20);

fn has_cluster() -> bool {
    let markers = ["cluster", "certificates/swarm-node.crt"];
    markers.iter().any(|name| Path::new(STATE_DIR).join(name).exists())
}

/// Whether this process runs in the unit for a command that is waiting.
pub(crate) fn is_launched() -> bool {
    std::env::var_os(LAUNCHED).is_some()
}

/// Returns whether to run this node in `swarmd.service`. The result is `false` if another unit runs
/// the command in the foreground, because that unit expects to supervise the node itself.
pub(crate) fn applies(detach: bool, args: &NodeArgs) -> bool {
    let is_supervised = shutdown::is_under_systemd() && !io::stdin().is_terminal();
    let is_enabled = || {
        let asked = Command::new("systemctl").args(["is-enabled", "swarmd"]).output();
        asked.is_ok_and(|answer| answer.stdout.trim_ascii() == b"enabled")
    };
    (detach || !is_supervised)
        && !(is_launched() || detach::is_child())
        && args.state_dir == Path::new(STATE_DIR)
        && args.control_socket == Path::new(CONTROL_SOCKET)
        && nix::unistd::geteuid().is_root()
        && std::env::current_exe().is_ok_and(|own| own == Path::new(PROGRAM))
        && Path::new("/run/systemd/system").exists()
        // An existing or running node gets its usual error instead.
        && !has_cluster()
        && StateDir::holder(&args.state_dir).is_ok_and(|pid| pid.is_none())
        && is_enabled()
}

/// Runs this command in the unit, and relays its output until the node is ready.
pub(crate) fn request(start: &Start) -> anyhow::Result<ExitCode> {
    let connected = start_unit();
    let _gone = std::fs::remove_file(SOCKET);
    let mut stream = connected?;

    let token = match start {
        Start::Join { token, .. } => Some(token.as_str()),
        _ => None,
    };
    let settings: Vec<_> = std::env::vars_os()
        .filter(|(name, _)| is_setting(name))
        .flat_map(|(name, value)| [name, value])
        .collect();
    write_words(&mut stream, join_token::this_command(token)?.get_args())?;
    write_words(&mut stream, settings.iter().map(OsString::as_os_str))?;
    writeln!(stream, "{}", token.unwrap_or_default())?;
    stream.shutdown(std::net::Shutdown::Write)?;

    // Relay the daemon's output until it is ready or has failed.
    let mut output = BufReader::new(stream);
    loop {
        let mut line = String::new();
        output.read_line(&mut line)?;
        ensure!(
            !line.is_empty(),
            "the daemon stopped before the node was ready\nhint: see `journalctl -u swarmd`"
        );
        if let Some(cause) = line.strip_prefix(FAILED) {
            let hints = io::read_to_string(output).unwrap_or_default();
            anyhow::bail!("{}", format!("{cause}{hints}").trim_end());
        }

        report::print_line(line.trim_end());
        if line.starts_with(detach::READY) {
            describe();
            return Ok(exit::DONE);
        }
    }
}

fn is_setting(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    let is_token = name.starts_with(crate::cli::TOKEN_ENV);
    (name.starts_with("SWARMD_") && !is_token) || name == "DOCKER_HOST"
}

fn start_unit() -> anyhow::Result<UnixStream> {
    let listen = || {
        let mut dirs = std::fs::DirBuilder::new();
        let dir = Path::new(SOCKET).parent().unwrap_or(Path::new("/"));
        dirs.recursive(true).mode(0o700).create(dir)?;
        let _stale = std::fs::remove_file(SOCKET);
        let listener = UnixListener::bind(SOCKET)?;
        listener.set_nonblocking(true).map(|()| listener)
    };
    let listener = listen().with_context(|| format!("cannot listen on {SOCKET}"))?;

    let mut systemctl = Command::new("systemctl")
        .args(["start", "swarmd"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .context("cannot run systemctl")?;

    // Wait until the unit connects, or until systemctl ends without that.
    loop {
        let ended = systemctl.try_wait()?;
        match (listener.accept(), ended) {
            (Ok((stream, _)), _) => return Ok(stream),
            (Err(_), None) => std::thread::park_timeout(POLL_INTERVAL),
            (Err(_), Some(_)) => anyhow::bail!(
                "cannot start swarmd.service\nhint: see `journalctl -u swarmd`, or add --no-systemd"
            ),
        }
    }
}

/// Prints where the node runs, and warns of flags that the unit's next start will lack.
fn describe() {
    let mut stderr = io::stderr();
    let _ignored = writeln!(stderr, "the node runs as swarmd.service and starts at boot");
    let typed: Vec<_> = std::env::args_os().map(|word| name(&word)).collect();
    for flag in UNSAVED_FLAGS.iter().filter(|flag| typed.iter().any(|t| t == *flag)) {
        let _ignored = writeln!(
            stderr,
            "warning: {flag} applies only until the daemon restarts\n\
             hint: add it to SWARMD_FLAGS in /etc/default/swarmd"
        );
    }
}

/// In the unit, replaces this process with the waiting command, if there is one. Otherwise returns
/// whether `run` should proceed.
pub(crate) fn answer() -> anyhow::Result<bool> {
    if std::env::var_os("NOTIFY_SOCKET").is_none() || !Path::new(SOCKET).exists() {
        return Ok(true);
    }

    let connected = UnixStream::connect(SOCKET);
    let _gone = std::fs::remove_file(SOCKET);
    let read = |mut stream: UnixStream| {
        let words = read_words(&mut stream)?;
        let settings = read_words(&mut stream)?;
        io::Result::Ok((stream, words, settings))
    };
    let Ok((stream, words, settings)) = connected.and_then(read) else {
        // The waiting command was interrupted. Without a cluster, report readiness and exit
        // cleanly, because systemd would restart a failing unit forever.
        let is_member = has_cluster();
        if !is_member {
            report::notify("READY=1");
        }
        return Ok(is_member);
    };

    let error = Command::new(PROGRAM)
        .args(merge_unit_flags(words, std::env::args_os().skip(2)))
        .envs(settings.as_chunks::<2>().0.iter().map(|[name, value]| (name, value)))
        .env(LAUNCHED, "1")
        .stdin(OwnedFd::from(stream.try_clone()?))
        .stdout(OwnedFd::from(stream))
        .exec();
    Err(error).with_context(|| format!("cannot run {PROGRAM}"))
}

/// A flag without its value.
fn name(word: &OsStr) -> String {
    let word = word.to_string_lossy();
    word.split('=').next().unwrap_or_default().to_owned()
}

/// Adds the unit's flags to a command, except those that it overrides or does not support.
fn merge_unit_flags(
    mut words: Vec<OsString>,
    mut flags: impl Iterator<Item = OsString>,
) -> Vec<OsString> {
    let own: Vec<_> = words.iter().map(|word| name(word)).collect();
    let mut kept = Vec::new();
    while let Some(flag) = flags.next() {
        let flag_name = name(&flag);
        let of_run = RUN_FLAGS.iter().find(|(known, _)| *known == flag_name);
        let is_repeatable =
            ["--allow", "--api", "--gpus", "--label", "--labels"].contains(&flag_name.as_str());
        let is_overridden =
            flag_name.starts_with("--") && !is_repeatable && own.contains(&flag_name);
        if of_run.is_none() && !is_overridden {
            kept.push(flag);
        } else if of_run.is_none_or(|(_, has_value)| *has_value) && flag == *flag_name {
            flags.next();
        }
    }
    let after_subcommand = words.len().min(1);
    words.splice(after_subcommand..after_subcommand, kept);
    words
}

/// Reports a failure to the waiting command. If the node has no cluster, returns an exit code that
/// prevents a restart by systemd.
pub(crate) fn failed(message: &str) -> Option<ExitCode> {
    if !is_launched() {
        return None;
    }
    report::print_line(format_args!("{FAILED}{message}"));
    (!has_cluster()).then(|| ExitCode::from(exit::USAGE))
}

fn write_words<'a>(to: &mut impl Write, words: impl Iterator<Item = &'a OsStr>) -> io::Result<()> {
    let bytes: Vec<u8> = words.flat_map(|word| [word.as_bytes(), b"\0"].concat()).collect();
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    to.write_all(&length.to_be_bytes())?;
    to.write_all(&bytes)
}

/// Reads exactly one list, without buffering, because the join token follows.
fn read_words(from: &mut impl Read) -> io::Result<Vec<OsString>> {
    let mut length = [0; 2];
    from.read_exact(&mut length)?;
    let mut bytes = vec![0; u16::from_be_bytes(length).into()];
    from.read_exact(&mut bytes)?;
    let words = bytes.split_inclusive(|byte| *byte == 0);
    let word = |ended: &[u8]| OsStr::from_bytes(&ended[..ended.len() - 1]).to_owned();
    Ok(words.map(word).collect())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn merges_supported_unit_flags_into_the_command() {
        let command = words("join --hostname=b --label x=2 m1");
        let unit = words("--manager m2 --standby --hostname a --label x=1 --unlock-key-file=k");
        let expected = words("join --label x=1 --hostname=b --label x=2 m1");
        assert_eq!(merge_unit_flags(command, unit.into_iter()), expected);
    }

    #[test]
    fn every_flag_that_only_run_has_is_listed() {
        let cli = Cli::command();
        let flags = |name| cli.find_subcommand(name).unwrap().get_arguments();
        let mut only: Vec<_> = flags("run")
            .filter(|flag| flags("init").all(|other| other.get_long() != flag.get_long()))
            .map(|f| (format!("--{}", f.get_long().unwrap()), f.get_action().takes_values()))
            .collect();
        only.sort();
        assert_eq!(only, RUN_FLAGS.map(|(name, value)| (name.to_owned(), value)));
    }

    #[test]
    fn words_arrive_unchanged_and_the_token_is_left_unread() {
        let (sent, mut bytes) = (words("init  --label=a=\n'$b"), Vec::new());
        write_words(&mut bytes, sent.iter().map(OsString::as_os_str)).unwrap();
        bytes.extend(b"token");
        let mut stream = &bytes[..];
        assert_eq!(read_words(&mut stream).unwrap(), sent);
        assert_eq!(stream, b"token");
    }

    #[test]
    fn the_unit_starts_for_the_socket_and_runs_the_program() {
        let unit = include_str!("../../../packaging/swarmd.service");
        assert!(unit.contains(&format!("ConditionPathExists=|{SOCKET}\n")));
        assert!(unit.contains(&format!("ExecStart={PROGRAM} run ")));
    }
}
