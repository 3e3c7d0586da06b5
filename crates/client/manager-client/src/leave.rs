//! `leave`: `swarmd stop` and `swarmd leave` in one, for the node behind the control socket.

use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use wire::Refusal;
use wire::swarm::v1::StatusRequest;

use crate::client::{self, Client, call};
use crate::error::{CliError, Result};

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

/// Stops the daemon, ends its tasks and has it forget its cluster.
///
/// # Errors
/// If it does not run, or is a manager that is not forced; then nothing was done. If `swarmd`
/// fails, which says why itself.
pub async fn run(socket: &Path, args: &LeaveArgs) -> Result<()> {
    let stream = client::open(socket).await.map_err(|error| {
        CliError::Failed(format!(
            "{error}; a stopped node leaves with `swarmd leave`"
        ))
    })?;
    // A machine may run several nodes, and the wrong one must not lose its state.
    let serves = stream.peer_cred().ok().and_then(|peer| peer.pid());
    let holds = std::fs::read_to_string(args.state_dir.join("lock")).unwrap_or_default();
    if serves.is_none() || serves != holds.trim().parse().ok() {
        return Err(CliError::Failed(format!(
            "{} is not the state directory of the node at {}; name that with --state-dir",
            args.state_dir.display(),
            socket.display()
        )));
    }
    if !args.force {
        check_is_worker(&Client::connect(socket).await?).await?;
        check_has_no_managers_certificate(&args.state_dir)?;
    }
    swarmd(&["stop"], &args.state_dir)?;
    match args.force {
        true => swarmd(&["leave", "--force"], &args.state_dir),
        false => swarmd(&["leave"], &args.state_dir),
    }
}

/// `swarmd leave` refuses a manager too, but by then it would be stopped.
async fn check_is_worker(client: &Client) -> Result<()> {
    let mut cluster = client.cluster();
    let status = match call("leave", cluster.status(StatusRequest {})).await {
        Err(error) if error.is(Refusal::NoManager) => return Ok(()),
        answer => answer?,
    };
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

/// A node that is demoted stops managing before it has a worker's certificate.
fn check_has_no_managers_certificate(state_dir: &Path) -> Result<()> {
    let page = std::fs::read_to_string(state_dir.join("status")).unwrap_or_default();
    let mut roles = page.lines().filter_map(|line| line.strip_prefix("Role:"));
    if roles.any(|role| role.trim() == types::NodeRole::Manager.name()) {
        let text = "this node is changing its role; try again when `swarmd status` says worker";
        return Err(CliError::Failed(text.into()));
    }
    Ok(())
}

/// Runs the `swarmd` beside this program, or else that of the path.
fn swarmd(words: &[&str], state_dir: &Path) -> Result<()> {
    let beside = std::env::current_exe().map(|own| own.with_file_name("swarmd"));
    let program = beside.ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or_else(|| "swarmd".into()));
    command.args(words).arg("--state-dir").arg(state_dir);
    if words == ["stop"] {
        // It says that the tasks run on.
        command.stdout(std::process::Stdio::null());
    }
    match command.status() {
        Ok(ended) if ended.success() => Ok(()),
        Ok(_) => Err(CliError::Ended(crate::error::EXIT_FAILED.into())),
        Err(error) => Err(CliError::Failed(format!("cannot run swarmd: {error}"))),
    }
}
