//! The daemon, one per machine. This crate has only argument parsing, wiring and output.

// These macros panic if the output is closed, as with `| head`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod cli;
mod completion;
mod console;
mod detach;
mod dev;
mod engine_api;
mod executors;
mod exit;
mod join_token;
mod journal;
mod keep_alive;
mod leave;
mod lifecycle;
mod locked_pages;
mod log_writer;
mod logging;
#[cfg(test)]
mod manual;
mod open_files;
mod pause_guard;
mod precopy;
mod ready;
mod report;
mod restore;
mod restore_input;
mod run;
mod shutdown;
mod sockets;
mod standby;
mod start_options;
mod stop_and_status;
mod systemd_launch;
mod unlock;

use std::process::ExitCode;

use anyhow::Context;
use clap::Parser;

use cli::{Cli, Command, Common, NodeArgs};

use crate::start_options::StartOptions;

/// jemalloc returns freed memory to the kernel. Its settings are in `.cargo/config.toml`.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // The shim of a task must not touch anything before it has its own session.
    if let Some(dir) = executors::become_shim() {
        return executor_process::shim::main(&dir);
    }
    let cli = Cli::parse();
    detach::own_session_if_asked();
    match dispatch(cli) {
        Ok(code) => code,
        Err(error) => {
            let message = exit::format_error(&error);
            exit::print_error(&message);
            systemd_launch::failed(&message).unwrap_or_else(|| exit::of(&error))
        }
    }
}

/// Creates or joins a cluster, in the systemd unit if the machine has it.
fn init_or_join(
    common: Common,
    args: NodeArgs,
    start_options: StartOptions,
    no_systemd: bool,
) -> anyhow::Result<ExitCode> {
    if !no_systemd && systemd_launch::applies(common.detach, &args) {
        return systemd_launch::request(&start_options.start);
    }
    run::node(common, args, start_options)
}

fn dispatch(cli: Cli) -> anyhow::Result<ExitCode> {
    match cli.command {
        Command::Init(args) => {
            join_token::discard()?;
            if args.encrypt_traffic == Some(true) {
                node::check_wireguard().context("cannot use --encrypt-traffic")?;
            }
            let start_options = StartOptions {
                data_path_port: args.data_path_port.unwrap_or_default(),
                encrypt_traffic: args.encrypt_traffic,
                address_pool: args.address_pool().unwrap_or_else(|usage| usage.exit()),
                unlock_key: args.autolock.then(seal::Key::generate),
                ..node::Start::Init.into()
            };
            init_or_join(args.common, args.node, start_options, args.no_systemd)
        }
        Command::Join(mut args) => {
            if args.witness {
                args.node.executor = cli::ExecutorKind::Witness;
            }
            let start = node::Start::Join { token: join_token::take(&args)?, addr: args.addr };
            init_or_join(args.common, args.node, start.into(), args.no_systemd)
        }
        Command::Run(args) => {
            join_token::discard()?;
            if !systemd_launch::answer()? {
                return Ok(exit::DONE);
            }
            let start = node::Start::Run {
                force_new_cluster: args.force_new_cluster,
                allow_second_cluster: args.allow_second_cluster,
            };
            let start_options = StartOptions {
                managers: args.managers,
                standby: args.standby,
                unlock_key: unlock::read(&args.key)?,
                ..start.into()
            };
            run::node(args.common, args.node, start_options)
        }
        Command::Restore(args) => restore::restore(args),
        Command::Recover(args) => restore::recover(&args),
        Command::Stop(args) => stop_and_status::stop(&args.state_dir),
        Command::Status(args) => stop_and_status::status(&args.state_dir),
        Command::Leave(args) => leave::leave(&args),
        Command::Dev(args) => dev::dev(&args),
        Command::Placeholder(args) => dev::placeholder::main(&args),
        Command::StandIn(args) => keep_alive::main(&args),
        Command::PauseGuard(args) => pause_guard::main(&args),
        Command::Precopy(args) => precopy::main(&args),
        Command::Proxy => {
            // Close the raft log's files, which this process inherited across `exec`.
            executor_process::inherited::close();
            locked_pages::lock_before_dropping_root();
            ingress_proxy::process::main().context("cannot run the ingress proxy")?;
            Ok(exit::DONE)
        }
        Command::ProxyTunnel { namespace } => {
            ingress_proxy::tunnel_helper::main(&namespace)
                .context("cannot open sockets inside WireGuard")?;
            Ok(exit::DONE)
        }
        Command::UserspaceWireguard => {
            executor_process::inherited::close();
            Err(node::run_userspace_wireguard()).context("cannot run wireguard-go")
        }
        Command::Completion { shell } => completion::completion(shell),
        Command::Man { dir } => completion::man(&dir),
    }
}
