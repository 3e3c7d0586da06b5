//! `swarmctl`, the command-line client. It reaches a manager over its control socket, SSH or HTTPS.

// These macros panic if the output is closed, as with `| head`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod alert;
mod ca;
mod cli;
mod cluster;
mod completion;
mod compose;
mod console;
mod doctor;
mod events;
mod exec;
mod git;
mod help;
mod hints;
mod history;
mod image;
mod ingress;
mod join_token;
mod listing;
#[cfg(test)]
mod manual;
mod member_sets;
mod network;
mod node;
mod port_forward;
mod restore;
mod secret_config;
mod service;
mod stack;
mod task;
mod times;
mod top;
mod user;
mod version;
mod volume;

use std::process::ExitCode;

use docker_cli::{flags, parse, show, spec};
use manager_client::out::confirm;
use manager_client::{
    client, consent, error, input, leave, list, out, registry, resolve, ssh, wait,
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let line: Vec<_> = std::env::args_os().collect();
    let cli = cli::Cli::read(&line).unwrap_or_else(|error| error.exit());
    match Box::pin(cli.run()).await {
        Ok(()) => ExitCode::from(error::EXIT_DONE),
        // A closed pipe, as with `| head`, is not an error.
        Err(error) if error.is_closed_output() => ExitCode::from(error::EXIT_DONE),
        // The error has already been printed.
        Err(error::CliError::Ended(code)) => ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX)),
        Err(error) => {
            out::note_with_hints(&format!("swarmctl: {error}"));
            ExitCode::from(error.exit_code())
        }
    }
}
