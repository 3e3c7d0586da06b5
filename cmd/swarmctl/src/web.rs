//! `console`.

use clap::Args;
use web_console::Local;
use wire::swarm::v1::GetOverviewRequest;

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;

/// Flags of `console`.
#[derive(Debug, Args)]
pub(crate) struct ConsoleArgs {
    /// Port to listen on, on loopback only (default: any free port)
    #[arg(short, long, value_name = "PORT")]
    port: Option<u16>,
}

/// Prints the link, and serves until the process ends.
pub(crate) async fn run(client: &Client, args: &ConsoleArgs) -> Result<()> {
    // A worker or an older manager should fail here, not in the browser.
    let request = GetOverviewRequest::default();
    call("open the console", client.overview().get(request)).await?;
    let console = Local::bind(client.clone(), args.port.unwrap_or(0)).await;
    let console = console.map_err(|error| {
        CliError::Failed(format!(
            "cannot listen on loopback: {error}\nhint: choose another port with --port"
        ))
    })?;
    out::note("open this link in a browser on this machine; it works once, within 15 minutes");
    out::print(console.link())?;
    out::note("stop the console with Ctrl-C");
    match console.serve().await {}
}
