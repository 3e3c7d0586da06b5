//! `console`: serves or publishes the web console.

use std::time::Duration;

use clap::{Args, Subcommand};
use manager_client::endpoint::Endpoint;
use provision::context::Selection;
use web_console::{LocalConsole, Visitor};
use wire::swarm::v1::{GetOverviewRequest, PublishConsoleRequest, PublishedConsole, WhoAmIRequest};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;

/// The timeout for identifying the user. That needs a leader, but the console must open without
/// one.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Flags of `console`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct ConsoleArgs {
    /// Port to listen on, on loopback only (default: any free port)
    #[arg(short, long, value_name = "PORT")]
    port: Option<u16>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Serve the console to users through the ingress, and print its address
    Publish {
        /// Secret with the certificate and its key (default: an automatic certificate)
        #[arg(long, value_name = "SECRET")]
        cert: Option<String>,
        /// A host name that no service uses, such as console.example.com
        #[arg(id = "console_host", value_name = "HOST")]
        host: String,
    },
    /// Stop serving the console through the ingress, and end all its logins
    Unpublish,
}

/// Runs the command.
pub(crate) async fn run(selection: &Selection, args: ConsoleArgs) -> Result<()> {
    let client = &selection.connect().await?;

    let (attempt, console) = match args.command {
        None => {
            let managers = selection.managers()?;
            return serve(client, managers, args.port.unwrap_or(0)).await;
        }
        Some(Command::Unpublish) => ("unpublish the console", None),
        Some(Command::Publish { cert, host }) => {
            let certificate = cert.unwrap_or_default();
            let console = PublishedConsole { host, certificate };
            ("publish the console", Some(console))
        }
    };

    let request = PublishConsoleRequest { console };
    let answer = call(attempt, client.ingress().publish_console(request)).await?;
    if answer.url.is_empty() {
        return out::print("the console is not published");
    }
    out::note("to let a user log in, run `swarmctl user link NAME`");
    out::print(&answer.url)
}

/// Prints the link, and serves until the process ends.
async fn serve(client: &Client, managers: Vec<Endpoint>, port: u16) -> Result<()> {
    // A worker, or a cluster that is too old, should fail here, not in the browser.
    let request = GetOverviewRequest::default();
    call("open the console", client.overview().get(request)).await?;
    let mut users = client.users();
    let user = call("look up the user", users.who_am_i(WhoAmIRequest {}));
    // For an unknown user, the console offers all actions. The manager still enforces permissions.
    let user = tokio::time::timeout(LOOKUP_TIMEOUT, user).await.ok();
    let user = user.and_then(Result::ok).unwrap_or_default();
    let console = LocalConsole::bind(Visitor::new(client.clone(), user), managers, port).await;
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
