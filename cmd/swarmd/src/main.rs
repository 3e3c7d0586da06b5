//! The daemon, one per machine. This crate has only argument parsing, wiring and output.

mod api;
mod cli;
mod completion;
mod console;
mod daemon;
mod detach;
mod dev;
mod entry;
mod executors;
mod exit;
mod journal;
mod launch;
mod leave;
mod lifecycle;
mod log_writer;
mod logging;
#[cfg(test)]
mod manual;
mod open_files;
mod pause_guard;
mod ready;
mod report;
mod restore;
mod run;
mod shutdown;
mod sockets;
mod stand_in;
mod standby;
mod token;
mod unlock;

use std::process::ExitCode;

use anyhow::Context;
use clap::Parser;

use cli::{Cli, Command, Common, NodeArgs};

use crate::entry::Entry;

/// jemalloc returns freed memory to the kernel. Its settings are in `.cargo/config.toml`.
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
            let sentence = exit::sentence(&error);
            exit::say(&sentence);
            launch::failed(&sentence).unwrap_or_else(|| exit::of(&error))
        }
    }
}

/// Creates or joins a cluster, in the systemd unit if the machine has it.
fn enter(
    common: Common,
    args: NodeArgs,
    entry: Entry,
    no_systemd: bool,
) -> anyhow::Result<ExitCode> {
    if !no_systemd
        && launch::applies(common.detach, &args)
        && let Some(code) = launch::request(&entry.start)?
    {
        return Ok(code);
    }
    run::node(common, args, entry)
}

fn dispatch(cli: Cli) -> anyhow::Result<ExitCode> {
    match cli.command {
        Command::Init(args) => {
            token::discard()?;
            if args.encrypt_traffic {
                node::check_wireguard().context("cannot use --encrypt-traffic")?;
            }
            let entry = Entry {
                data_path_port: args.data_path_port.unwrap_or_default(),
                encrypt_traffic: args.encrypt_traffic,
                address_pool: args.address_pool().unwrap_or_else(|usage| usage.exit()),
                unlock_key: args.autolock.then(seal::Key::generate),
                ..node::Start::Init.into()
            };
            enter(args.common, args.node, entry, args.no_systemd)
        }
        Command::Join(args) => {
            let start = node::Start::Join {
                token: token::take(&args)?,
                addr: args.addr,
            };
            enter(args.common, args.node, start.into(), args.no_systemd)
        }
        Command::Run(args) => {
            token::discard()?;
            if !launch::answer()? {
                return Ok(exit::DONE);
            }
            let start = node::Start::Run {
                force_new_cluster: args.force_new_cluster,
                allow_second_cluster: args.allow_second_cluster,
            };
            let entry = Entry {
                managers: args.managers,
                standby: args.standby,
                unlock_key: unlock::read(&args.key)?,
                ..start.into()
            };
            run::node(args.common, args.node, entry)
        }
        Command::Restore(args) => restore::restore(args),
        Command::Recover(args) => restore::recover(&args),
        Command::Stop(args) => daemon::stop(&args.state_dir),
        Command::Status(args) => daemon::status(&args.state_dir),
        Command::Leave(args) => leave::leave(&args),
        Command::Dev(args) => dev::dev(&args),
        Command::StandIn(args) => stand_in::main(&args),
        Command::PauseGuard(args) => pause_guard::main(&args),
        Command::Proxy => {
            // The files of the Raft log stay open across `exec`.
            executor_process::inherited::close();
            proxy::process::main().context("cannot run the ingress proxy")?;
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
