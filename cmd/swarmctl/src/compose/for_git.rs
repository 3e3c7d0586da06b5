//! `git run`: runs a `compose` command for the leader, in the checkout of a Git source.

use std::sync::Arc;

use clap::{Args, Parser};
use types::git::ReportLine;

use super::up::Unattended;
use super::{Command, ComposeArgs};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;

/// Flags of `git run`.
#[derive(Debug, Args)]
pub(crate) struct ForGitArgs {
    /// Deploy nothing if the rendered project has this digest
    #[arg(long, value_name = "DIGEST")]
    applied: Option<String>,
    /// Take variables without a value as empty
    #[arg(long)]
    accept_unset: bool,
    /// The flags and the subcommand of compose
    #[arg(last = true, value_name = "ARG")]
    words: Vec<String>,
}

#[derive(Parser)]
#[command(no_binary_name = true)]
struct ComposeLine {
    #[command(flatten)]
    args: ComposeArgs,
}

pub(crate) async fn run(client: &Client, args: ForGitArgs) -> Result<()> {
    // This closes /proc/self/environ, which has the source's keys, to the files of the project.
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_dumpable(false).map_err(|why| CliError::Failed(why.to_string()))?;

    let unattended = Arc::new(Unattended::new(args.applied.unwrap_or_default(), args.accept_unset));
    let result = match ComposeLine::try_parse_from(&args.words) {
        Ok(ComposeLine { args: mut parsed }) => {
            if let Command::Up(up) = &mut parsed.command {
                up.unattended = Some(unattended.clone());
            }
            Box::pin(super::run(async || Ok(client.clone()), false, parsed)).await
        }
        Err(error) => Err(CliError::Usage(error.to_string())),
    };

    // The daemon hides these values in everything that has been printed.
    for text in compose::decrypted_in_checkout() {
        out::write_out(&ReportLine::Decrypted(text).encode())?;
    }
    out::write_out(&ReportLine::End(unattended.outcome(result)).encode())
}
