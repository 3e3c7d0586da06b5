//! `leave`: `swarmd stop` and `swarmd leave` in one, for the node behind the control socket.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Args;
use rpc::Refusal;
use wire::swarm::v1::StatusRequest;

use crate::client::{self, Client, call};
use crate::error::{CliError, Result};
use crate::out;
use crate::wait::Wait;

/// How long a node that was just demoted may take to become a worker.
const ROLE_CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// Flags of `leave`.
#[derive(Debug, Args)]
pub struct LeaveArgs {
    /// Leave even if the tasks cannot be stopped, or if this node is a manager; a manager's copy of
    /// the cluster state is deleted
    #[arg(long, short)]
    force: bool,
    /// Directory for the node's state
    #[arg(long, default_value = "/var/lib/swarmd", env = "SWARMD_STATE_DIR")]
    state_dir: PathBuf,
}

/// Stops the daemon and its tasks, and deletes its cluster membership.
///
/// # Errors
/// Fails without changing anything if the daemon is not running, or is a manager and `--force` is
/// absent. Also fails if `swarmd` does, which prints its own error.
pub async fn run(socket: &Path, args: &LeaveArgs) -> Result<()> {
    let mut wait = Wait::begin().at_most(ROLE_CHANGE_TIMEOUT);
    let mut has_notified = false;
    while let Some(obstacle) = check_may_leave(socket, args).await? {
        if wait.is_over() || !is_running(&args.state_dir) {
            return Err(obstacle);
        }
        if !std::mem::replace(&mut has_notified, true) {
            out::note("waiting for the daemon, which may be changing its role");
        }
        wait.pause().await;
    }
    swarmd(&["stop"], &args.state_dir)?;
    if args.force {
        swarmd(&["leave", "--force"], &args.state_dir)
    } else {
        swarmd(&["leave"], &args.state_dir)
    }
}

/// The process ID of the daemon that last held the state directory.
fn daemon_pid(state_dir: &Path) -> Option<i32> {
    let lock = std::fs::read_to_string(state_dir.join("lock")).ok()?;
    lock.trim().parse().ok()
}

fn is_running(state_dir: &Path) -> bool {
    daemon_pid(state_dir).is_some_and(|pid| Path::new(&format!("/proc/{pid}")).exists())
}

/// Checks that the node may leave. Returns `Some` for errors that are transient after a demotion,
/// when the node briefly closes its socket and still has a manager certificate.
async fn check_may_leave(socket: &Path, args: &LeaveArgs) -> Result<Option<CliError>> {
    let stream = match client::open(socket).await {
        Ok(stream) => stream,
        Err(error) => {
            let text = format!("{error}; a stopped node leaves with `swarmd leave`");
            return Ok(Some(CliError::Failed(text)));
        }
    };

    // A machine may run several nodes. Check that the socket and the state directory belong to the
    // same daemon, so that another node's state is not deleted.
    let socket_pid = stream.peer_cred().ok().and_then(|peer| peer.pid());
    if socket_pid.is_none() || socket_pid != daemon_pid(&args.state_dir) {
        return Err(CliError::Failed(format!(
            "{} is not the state directory of the node at {}; name that with --state-dir",
            args.state_dir.display(),
            socket.display()
        )));
    }

    if args.force {
        return Ok(None);
    }
    let client = match Client::connect(socket).await {
        Ok(client) => client,
        Err(error) => return Ok(Some(error)),
    };
    match check_is_worker(&client).await {
        Ok(()) => Ok(check_has_no_managers_certificate(&args.state_dir).err()),
        Err(error) if error.is_transient() => Ok(Some(error)),
        Err(error) => Err(error),
    }
}

/// Fails if the node is a manager. `swarmd leave` checks this too, but only after the daemon has
/// been stopped.
async fn check_is_worker(client: &Client) -> Result<()> {
    let mut cluster = client.cluster();
    let status = match call("leave", cluster.status(StatusRequest {})).await {
        Err(error) if error.is(Refusal::NoManager) => return Ok(()),
        answer => answer?,
    };

    // A demoted node still responds briefly after it leaves raft. Accept a node that is not a raft
    // member; the caller then checks the role in its certificate.
    if status.members.iter().all(|m| m.node_id != status.node_id) {
        return Ok(());
    }

    Err(CliError::Failed(match status.members.len() {
        ..=1 => "this node is the only manager; `swarmctl leave --force` ends the cluster and \
                 deletes its state"
            .to_owned(),
        _ => format!(
            "this node is a manager; demote it first with `swarmctl node demote {}`, or give \
             --force if the cluster has lost its majority",
            status.node_id
        ),
    }))
}

/// Fails if the node's status file still shows the manager role. A demoted node stops acting as a
/// manager before it receives a worker certificate.
fn check_has_no_managers_certificate(state_dir: &Path) -> Result<()> {
    let page = std::fs::read_to_string(state_dir.join("status")).unwrap_or_default();
    let mut roles = page.lines().filter_map(|line| line.strip_prefix("Role:"));
    if roles.any(|role| role.trim() == types::NodeRole::Manager.name()) {
        let text = "this node is changing its role; try again when `swarmd status` says worker";
        return Err(CliError::Failed(text.into()));
    }
    Ok(())
}

/// Runs the `swarmd` in this program's directory, or else the one in `PATH`.
fn swarmd(words: &[&str], state_dir: &Path) -> Result<()> {
    let beside = std::env::current_exe().map(|own| own.with_file_name("swarmd"));
    let program = beside.ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or_else(|| "swarmd".into()));
    command.args(words).arg("--state-dir").arg(state_dir);
    if words == ["stop"] {
        // Hide the notice that tasks keep running, because leaving stops them next.
        command.stdout(std::process::Stdio::null());
    }
    match command.status() {
        Ok(ended) if ended.success() => Ok(()),
        Ok(_) => Err(CliError::Ended(crate::error::EXIT_FAILED.into())),
        Err(error) => Err(CliError::Failed(format!("cannot run swarmd: {error}"))),
    }
}
