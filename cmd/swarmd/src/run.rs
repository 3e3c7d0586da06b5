//! `init`, `join` and `run`: one node in the foreground.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use node::Start;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::cli::{Common, NodeArgs};
use crate::keep_alive::KeepAliveConfig;
use crate::lifecycle::{Signals, monitor_until};
use crate::start_options::StartOptions;
use crate::{detach, engine_api, exit, logging, open_files, standby, systemd_launch};

/// Runs a node until it receives a stop signal or fails.
pub(crate) fn node(
    common: Common,
    args: NodeArgs,
    start_options: StartOptions,
) -> anyhow::Result<ExitCode> {
    if common.detach && !detach::is_child() && !systemd_launch::is_launched() {
        return detach::detach(&args.state_dir, &start_options);
    }
    logging::start(&common)?;
    open_files::raise();
    crate::locked_pages::lock();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let code = runtime.block_on(serve(args, start_options));
    // Remaining work, such as a blocked engine call, must not delay the exit.
    runtime.shutdown_timeout(Duration::from_millis(200));
    code
}

/// Reopens the logs on SIGHUP, which follows log rotation or a closed terminal. The node continues.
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

async fn serve(args: NodeArgs, start_options: StartOptions) -> anyhow::Result<ExitCode> {
    let mut signals = Signals::watch()?;
    let hangup = signal(SignalKind::hangup()).context("cannot watch for SIGHUP")?;
    tokio::spawn(reopen_logs(hangup, args.state_dir.clone()));

    if start_options.standby {
        return standby::serve(args, start_options, signals).await;
    }

    let resumes = matches!(start_options.start, Start::Run { .. });
    let keep_alive_config = KeepAliveConfig::of(&args);
    // Startup may wait long for other nodes. It is crash-safe, so it can be cancelled.
    let (node, reporter, _api) = tokio::select! {
        begun = engine_api::begin(args, start_options) => begun?,
        () = signals.recv() => return Ok(exit::DONE),
    };

    let stop_requested = async {
        signals.recv().await;
        Some(keep_alive_config)
    };
    monitor_until(node, reporter, resumes, stop_requested).await?;
    Ok(exit::DONE)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use nix::sys::signal::{Signal, raise};
    use tokio::net::TcpListener;

    use super::*;
    use crate::cli::{Cli, Command};

    #[tokio::test]
    async fn sigterm_stops_a_node_that_is_still_joining() {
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
        let start = Start::Join { token, addr: args.addr };
        let send_signal = async {
            // The signal handlers are installed before the node dials.
            let dialled = tokio::time::timeout(Duration::from_secs(30), silent.accept());
            let dialled = dialled.await.expect("in time").unwrap();
            raise(Signal::SIGTERM).unwrap();
            dialled
        };
        let (code, _dialled) = tokio::join!(serve(args.node, start.into()), send_signal);
        assert_eq!(code.unwrap(), exit::DONE);
        std::fs::remove_dir_all(dir).unwrap();
    }
}
