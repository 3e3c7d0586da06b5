//! `version`.

use serde_json::{Value, json};
use wire::swarm::v1 as pb;

use crate::client::{Client, call};
use crate::error::Result;
use crate::out;
use crate::out::listing::unescape;
use crate::out::template::Template;

/// Flags of `version`.
#[derive(Debug, clap::Args)]
pub(crate) struct VersionArgs {
    /// "json" or a Go template
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

/// Prints the client and server versions. An unreachable manager is reported, but is not an error.
pub(crate) async fn run(client: Result<Client>, args: &VersionArgs) -> Result<()> {
    let server = server(client).await;
    let version = match &server {
        Ok(version) => Value::from(version.clone()),
        Err(_) => Value::Null,
    };
    let value = json!({
        "Client": {"Version": env!("CARGO_PKG_VERSION")},
        "Server": {"Version": version},
    });
    match args.format.as_deref() {
        Some("json") => out::print(&value.to_string()),
        Some(format) => out::print(&Template::parse(&unescape(format))?.render(&value)?),
        None => {
            let server = server.unwrap_or_else(|why| why.to_string());
            out::print(&format!("Client: {}\nServer: {server}", env!("CARGO_PKG_VERSION")))
        }
    }
}

async fn server(client: Result<Client>) -> Result<String> {
    let client = client?;
    let request = pb::StatusRequest {};
    let status = call("ask for the version", client.cluster().status(request)).await?;
    Ok(status.version)
}
