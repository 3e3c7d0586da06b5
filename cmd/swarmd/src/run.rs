//! `init`, `join` and `run`: one node in the foreground.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use node::{Node, NodeConfig, Ready, Start, Status};
use tokio::signal::unix::{Signal, SignalKind, signal};
use types::node::Availability;

use crate::cli::{AvailabilityArg, Common, NodeArgs};
use crate::entry::Entry;
use crate::executors::Chosen;
use crate::report::{self, Reporter};
use crate::stand_in::Absence;
use crate::{api, detach, exit, launch, logging, open_files, stand_in, standby};

/// Everything must have ended by then; SIGTERM promises ten seconds.
const STOP_MAX: Duration = Duration::from_secs(9);

/// How often a node that has started is asked how it is.
const REPORT_PERIOD: Duration = Duration::from_secs(1);

/// Runs a node until it is told to stop or cannot go on.
pub(crate) fn node(common: Common, args: NodeArgs, entry: Entry) -> anyhow::Result<ExitCode> {
    if common.detach && !detach::is_child() && !launch::is_launched() {
        return detach::detach(&args.state_dir, &entry);
    }
    logging::start(&common)?;
    open_files::raise();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let code = runtime.block_on(serve(args, entry));
    // What still runs (a blocked call of an engine, say) must not hold up the end.
    runtime.shutdown_timeout(Duration::from_millis(200));
    code
}

fn config(args: NodeArgs, entry: Entry, chosen: Chosen) -> NodeConfig {
    NodeConfig {
        state_dir: args.state_dir,
        listen_addr: args.listen_addr,
        advertise_addr: args.advertise_addr,
        control_socket: args.control_socket,
        executor: chosen.executor,
        plane: chosen.plane,
        runner: chosen.runner,
        hostname: args.hostname,
        labels: args.label_list.into_iter().chain(args.labels).collect(),
        availability: match args.availability {
            AvailabilityArg::Active => Availability::Active,
            AvailabilityArg::Pause => Availability::Pause,
            AvailabilityArg::Drain => Availability::Drain,
        },
        start: entry.start,
        managers: entry.managers,
        address_pool: entry.address_pool,
        data_path: node::DataPathOptions {
            addr: args.data_path_addr,
            port: entry.data_path_port,
            encrypt: entry.encrypt_traffic,
        },
        unlock_key: entry.unlock_key,
        metrics_addr: args.metrics_addr,
    }
}

/// The signals that ask this process to stop.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Watches for them from now on.
    fn watch() -> anyhow::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate()).context("cannot watch for SIGTERM")?,
            interrupt: signal(SignalKind::interrupt()).context("cannot watch for SIGINT")?,
        })
    }

    /// Waits for one of them, and says that it came.
    pub(crate) async fn told_to_stop(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
        tracing::info!("stopping; tasks keep running");
        report::notify("STOPPING=1");
    }
}

/// Answers SIGHUP, which comes when logs were rotated or the terminal was closed: the node goes on.
async fn reopen_logs(mut hangup: Signal, state_dir: PathBuf) {
    while hangup.recv().await.is_some() {
        if detach::is_child()
            && let Err(error) = detach::reopen_log(&state_dir)
        {
            tracing::warn!(%error, "cannot reopen the log");
        }
        if let Err(error) = logging::reopen_audit_log() {
            tracing::warn!(%error, "cannot reopen the audit log");
        }
        tracing::info!("SIGHUP: log files are reopened and the node continues");
    }
}

/// Starts a node.
pub(crate) async fn start(
    args: NodeArgs,
    entry: Entry,
    chosen: Chosen,
) -> anyhow::Result<(Node, Reporter)> {
    let reporter = Reporter::new(args.state_dir.clone(), chosen.runner.executor.clone());
    let node = Node::start(config(args, entry, chosen)).await?;
    tokio::spawn(crate::console::serve(node.handle()));
    Ok((node, reporter))
}

/// Reports on a node until it ends by itself.
async fn attend(node: &mut Node, mut reporter: Reporter, resumes: bool) -> anyhow::Result<()> {
    let tell = |status: &Status| {
        reporter.report(status);
        waits(status, resumes);
    };
    let mut ready = node.ready(tell).await?;
    // Tokens are for whoever typed `swarmd init`, not for the journal of a daemon on standby.
    ready.join_tokens.take_if(|_| resumes);
    ready.unlock_key.take_if(|_| resumes);
    reporter.flush().await;
    reporter.report(&node.status());
    reporter.flush().await;
    stand_in::dismiss(reporter.state_dir());
    announce(&ready);
    loop {
        tokio::select! {
            ended = node.ended() => return Ok(ended?),
            () = tokio::time::sleep(REPORT_PERIOD) => reporter.report(&node.status()),
        }
    }
}

async fn serve(args: NodeArgs, entry: Entry) -> anyhow::Result<ExitCode> {
    let mut signals = Signals::watch()?;
    let hangup = signal(SignalKind::hangup()).context("cannot watch for SIGHUP")?;
    tokio::spawn(reopen_logs(hangup, args.state_dir.clone()));
    if entry.standby {
        return standby::serve(args, entry, signals).await;
    }
    let resumes = matches!(entry.start, Start::Run { .. });
    let absence = Absence::of(&args);
    // A start may wait for others for long. To give it up is like a kill, which it bears.
    let (node, reporter, _api) = tokio::select! {
        begun = api::begin(args, entry) => begun?,
        () = signals.told_to_stop() => return Ok(exit::DONE),
    };
    let told = async {
        signals.told_to_stop().await;
        Some(absence)
    };
    attend_until(node, reporter, resumes, told).await?;
    Ok(exit::DONE)
}

/// Reports on a node until it ends, or stops it when `told` is done, which says whether the
/// node is expected back.
pub(crate) async fn attend_until(
    mut node: Node,
    reporter: Reporter,
    resumes: bool,
    told: impl Future<Output = Option<Absence>>,
) -> anyhow::Result<()> {
    let absence = tokio::select! {
        ended = attend(&mut node, reporter, resumes) => return ended,
        absence = told => absence,
    };
    let deadline = tokio::time::Instant::now() + STOP_MAX;
    if let Some(absence) = absence {
        absence.begin(&node).await;
    }
    match tokio::time::timeout_at(deadline, node.stop()).await {
        Ok(stopped) => stopped?,
        Err(_) => tracing::warn!("not everything ended in time"),
    }
    Ok(())
}

/// Tells whoever started a node in the background what it waits for. In the foreground the log
/// does. One that resumes counts as started by then: it may wait for machines that nobody starts
/// before.
fn waits(status: &Status, resumes: bool) {
    if resumes {
        report::notify("READY=1");
    }
    if let Some(reason) = &status.waiting_for
        && (detach::is_child() || launch::is_launched())
    {
        report::say(format_args!("{}{reason}", detach::WAITS));
    }
}

/// Tells whoever started the node that it serves. They may have gone, which changes nothing.
fn announce(ready: &Ready) {
    report::notify("READY=1");
    let _unread = write_ready(&mut std::io::stdout(), ready);
}

fn write_ready(out: &mut impl Write, ready: &Ready) -> std::io::Result<()> {
    let addr = &ready.advertise_addr;
    if let Some(restored) = &ready.restored {
        crate::restore::write_summary(out, restored)?;
    }
    if let Some((worker, manager)) = &ready.join_tokens {
        if !ready.other_addrs.is_empty() {
            let others = ready.other_addrs.join(", ");
            writeln!(
                out,
                "advertising {addr}; this machine also has {others}, which --advertise-addr selects"
            )?;
        }
        writeln!(
            out,
            "to add a worker:  swarmd join --token {worker} --detach {addr}"
        )?;
        writeln!(
            out,
            "to add a manager: swarmd join --token {manager} --detach {addr}"
        )?;
    }
    if let Some(key) = &ready.unlock_key {
        let key = key.expose_text();
        writeln!(
            out,
            "to unlock a manager after a restart, `swarmctl cluster unlock` needs {key}"
        )?;
    }
    let Ready {
        node_id,
        cluster_id,
        role,
        ..
    } = ready;
    let role = role.name();
    writeln!(
        out,
        "{} id={node_id} role={role} cluster={cluster_id} addr={addr}",
        detach::READY
    )?;
    out.flush()
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use nix::sys::signal::{Signal, raise};
    use tokio::net::TcpListener;

    use super::*;
    use crate::cli::{Cli, Command};

    #[tokio::test]
    async fn a_node_that_waits_for_a_manager_to_let_it_in_stops_when_it_is_told_to() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let manager = silent.local_addr().unwrap().to_string();
        let token = format!("SWMTKN-1-{}-{}", "0".repeat(50), "0".repeat(25));
        let dir = std::env::temp_dir().join(format!("swarmd-told-{}", std::process::id()));
        let Command::Join(args) = Cli::parse_from([
            "swarmd",
            "join",
            "--executor=sim",
            "--listen-addr=127.0.0.1:0",
            &format!("--token={token}"),
            &format!("--state-dir={}", dir.join("state").display()),
            &format!("--control-socket={}", dir.join("control.sock").display()),
            &manager,
        ])
        .command
        else {
            panic!("another command");
        };
        let start = Start::Join {
            token,
            addr: args.addr,
        };
        let tell = async {
            // Whoever dials watches for signals already.
            let dialled = tokio::time::timeout(Duration::from_secs(30), silent.accept());
            let dialled = dialled.await.expect("in time").unwrap();
            raise(Signal::SIGTERM).unwrap();
            dialled
        };
        let (code, _dialled) = tokio::join!(serve(args.node, start.into()), tell);
        assert_eq!(code.unwrap(), exit::DONE);
        std::fs::remove_dir_all(dir).unwrap();
    }
}
