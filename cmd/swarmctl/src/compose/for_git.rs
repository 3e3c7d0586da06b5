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
    nix::sys::prctl::set_dumpable(false).map_err(|why| CliError::Failed(why.to_string()))?;

    let unattended = Arc::new(Unattended::new(args.applied.unwrap_or_default(), args.accept_unset));
    let result = match ComposeLine::try_parse_from(&args.words) {
        Ok(ComposeLine { args: mut compose }) => {
            if let Command::Up(up) = &mut compose.command {
                up.unattended = Some(unattended.clone());
            }
            Box::pin(super::run(async || Ok(client.clone()), compose)).await
        }
        Err(error) => Err(CliError::Usage(error.to_string())),
    };
    out::write_out(&ReportLine::End(unattended.outcome(result)).encode())
}
