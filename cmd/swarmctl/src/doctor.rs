//! `doctor`: finds what is wrong with the machines of a cluster, and says how to fix it.

mod bundle;
mod checks;
pub(crate) mod collect;
mod report;

use std::path::{Path, PathBuf};

use clap::Args;

use crate::client::Client;
use crate::error::{CliError, EXIT_FAILED, Result};
use crate::out;

/// Flags of `doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Also write an archive for a bug report (.tar.gz), without secrets
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// Exit with 1 on warnings too
    #[arg(long)]
    strict: bool,
    /// "json" or a Go template
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

/// Examines the cluster and prints a report. An unreachable daemon is reported as a failed check.
///
/// # Errors
/// If a check fails, or the bundle cannot be written.
pub(crate) async fn run(client: Result<Client>, is_local: bool, args: &DoctorArgs) -> Result<()> {
    let path = args.bundle.as_deref();
    let file = path.map(bundle::reserve).transpose()?;
    let evidence = collect::evidence(client, path.is_some()).await;
    let report = checks::evaluate(&evidence);
    if let Some((file, path)) = file.zip(path) {
        bundle::write(file, path, &evidence, &report, is_local).await?;
        announce(path);
    }
    out::print_formatted(&report, args.format.as_deref(), report::text, report::value)?;
    if report.passes(args.strict) { Ok(()) } else { Err(CliError::Ended(EXIT_FAILED.into())) }
}

fn announce(path: &Path) {
    out::note(&format!(
        "Wrote {}. It contains host names, addresses and service names; review it before you \
         share it.",
        path.display()
    ));
}
