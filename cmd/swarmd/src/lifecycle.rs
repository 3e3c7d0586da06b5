//! Starts one node, reports on it, and stops it.

use std::time::Duration;

use anyhow::Context;
use node::{Node, NodeConfig, Status};
use run_options::Permission;
use tokio::signal::unix::{Signal, SignalKind, signal};
use types::node::Availability;

use crate::cli::{AvailabilityArg, NodeArgs};
use crate::executors::SelectedExecutor;
use crate::keep_alive::{self, KeepAliveConfig};
use crate::ready::announce;
use crate::report::{self, Reporter};
use crate::start_options::StartOptions;
use crate::{detach, systemd_launch};

/// The shutdown timeout. The daemon is documented to exit within ten seconds of SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(9);

/// The minimum time for stopping the node, if a slow machine under systemd has used up
/// `STOP_TIMEOUT`.
const STOP_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// How often the node's status is polled.
const REPORT_PERIOD: Duration = Duration::from_secs(1);

fn config(args: NodeArgs, start_options: StartOptions, chosen: SelectedExecutor) -> NodeConfig {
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
        start: start_options.start,
        managers: start_options.managers,
        address_pool: start_options.address_pool,
        data_path: node::DataPathOptions {
            addr: args.data_path_addr,
            port: start_options.data_path_port,
            encrypt: start_options.encrypt_traffic,
        },
        reboot: node::RebootOptions {
            is_allowed: args.allow.iter().any(|allowed| allowed.contains(&Permission::Reboot)),
            simulated_root: args.simulated_root,
        },
        unlock_key: start_options.unlock_key,
        metrics_addr: args.metrics_addr,
    }
}

/// The signals that ask this process to stop.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Installs the signal handlers.
    pub(crate) fn watch() -> anyhow::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate()).context("cannot watch for SIGTERM")?,
            interrupt: signal(SignalKind::interrupt()).context("cannot watch for SIGINT")?,
        })
    }

    /// Waits for a signal, then logs it and notifies systemd.
    pub(crate) async fn recv(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
        tracing::info!("stopping; tasks keep running");
        report::notify("STOPPING=1");
    }
}

/// Starts a node.
pub(crate) async fn start(
    args: NodeArgs,
    start_options: StartOptions,
    chosen: SelectedExecutor,
) -> anyhow::Result<(Node, Reporter)> {
    let reporter = Reporter::new(args.state_dir.clone(), chosen.runner.executor.clone());
    let node = Node::start(config(args, start_options, chosen)).await?;
    tokio::spawn(crate::console::serve(node.handle()));
    Ok((node, reporter))
}

/// Reports a node's status until it exits on its own.
async fn monitor(node: &mut Node, mut reporter: Reporter, resumes: bool) -> anyhow::Result<()> {
    let on_waiting = |status: &Status| {
        reporter.report(status);
        report_waiting(status, resumes);
    };
    let mut ready = node.ready(on_waiting).await?;

    // Print tokens only for `swarmd init`, never to the journal of a daemon on standby.
    if resumes {
        ready.worker_token = None;
        ready.unlock_key = None;
    }

    reporter.flush().await;
    reporter.report(&node.status());
    reporter.flush().await;
    keep_alive::dismiss(reporter.state_dir());
    announce(&ready);

    loop {
        tokio::select! {
            ended = node.ended() => return Ok(ended?),
            () = tokio::time::sleep(REPORT_PERIOD) => reporter.report(&node.status()),
        }
    }
}

/// Reports a node's status until it exits, or stops it when `stop_requested` completes. That future
/// yields keep-alive settings if the node is expected to return.
pub(crate) async fn monitor_until(
    mut node: Node,
    reporter: Reporter,
    resumes: bool,
    stop_requested: impl Future<Output = Option<KeepAliveConfig>>,
) -> anyhow::Result<()> {
    let keep_alive_config = tokio::select! {
        ended = monitor(&mut node, reporter, resumes) => return ended,
        keep_alive_config = stop_requested => keep_alive_config,
    };
    let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
    if let Some(keep_alive_config) = keep_alive_config {
        keep_alive_config.begin(&node).await;
    }
    let deadline = deadline.max(tokio::time::Instant::now() + STOP_TIMEOUT_MIN);
    match tokio::time::timeout_at(deadline, node.stop()).await {
        Ok(stopped) => stopped?,
        Err(_) => tracing::warn!("not everything ended in time"),
    }
    Ok(())
}

/// Tells the parent of a background node what the node is waiting for. In the foreground, the log
/// does that. A resuming node now counts as started, since its peers may be started only
/// afterwards.
fn report_waiting(status: &Status, resumes: bool) {
    if resumes {
        report::notify("READY=1");
    }
    if let Some(reason) = &status.waiting_for
        && (detach::is_child() || systemd_launch::is_launched())
    {
        report::print_line(format_args!("{}{reason}", detach::WAITING));
    }
}
