//! `machine ip`, `machine inspect` and `machine scp`, for nodes and for created machines.

use std::os::unix::process::CommandExt;

use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::out::inspect::{self as output, InspectArgs as OutputArgs};
use manager_client::resolve::Named;
use serde_json::{Value, json};
use wire::api::Node;

use crate::config::Config;
use crate::context::Selection;
use crate::login::{Login, is_plain};
use crate::provider::driver::Drivers;
use crate::provider::inventory::{self, Record};
use crate::{cluster, failed};

/// Arguments of `machine inspect`.
#[derive(Debug, clap::Args)]
pub struct MachineInspectArgs {
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    drivers: Drivers,
    /// Host names or node IDs
    #[arg(required = true, value_name = "MACHINE")]
    machines: Vec<String>,
}

/// Arguments of `machine scp`.
#[derive(Debug, clap::Args)]
pub struct ScpArgs {
    /// Copy directories with their contents
    #[arg(short, long)]
    recursive: bool,
    /// Sources, and last the destination; each is a local path or MACHINE:PATH
    #[arg(required = true, num_args = 2.., value_name = "PATH")]
    paths: Vec<String>,
}

/// A node, a created machine, or both.
pub(crate) struct Known {
    node: Option<Node>,
    record: Option<Record>,
}

impl Known {
    /// Prefers the selected cluster. A created machine is also found while that does not answer.
    pub(crate) async fn find(selection: &Selection, name: &str) -> Result<Self> {
        let node = Box::pin(async { cluster::find(&selection.connect().await?, name).await });
        match node.await {
            Ok(node) => Ok(Self { record: inventory::of_node(&node.id)?, node: Some(node) }),
            Err(error) => {
                let record = inventory::load()?.into_iter().find(|record| record.name == name);
                Ok(Self { node: None, record: Some(record.ok_or(error)?) })
            }
        }
    }

    pub(crate) fn login(&self) -> Result<Login> {
        if let Some(node) = &self.node {
            return Ok(cluster::access(&Config::load()?, node)?.login);
        }
        let login = self.record.as_ref().and_then(|record| record.login.clone());
        login.ok_or_else(|| failed("the machine has no address yet", "create it again to continue"))
    }

    /// Returns the IP address of the login, or else the one that the managers see.
    fn ip(&self) -> Result<String> {
        let host = self.login().map(|login| login.host().to_owned());
        let is_address = host.as_ref().is_ok_and(|host| host.parse::<std::net::IpAddr>().is_ok());
        match self.node.as_ref().and_then(|node| node.status.as_ref()) {
            Some(status) if !is_address && !status.addr.is_empty() => Ok(status.addr.clone()),
            _ => host,
        }
    }

    async fn describe(mut self, drivers: &Drivers) -> Value {
        let mut driver = Value::Null;
        if let Some(record) = &mut self.record {
            let state = drivers.inspect(record).await;
            if let Err(error) = &state {
                out::note_with_hints(&format!("warning: {error}"));
            }
            driver = json!({
                "Name": record.driver,
                "ID": record.id,
                "Tag": record.tag,
                "Options": record.options,
                "State": state.map_or("unknown", |state| state.name()),
            });
        }

        let node = self.node.as_ref();
        let created_name = self.record.as_ref().map(|record| record.name.as_str());
        json!({
            "Name": node.map(Named::name).or(created_name),
            "IP": self.ip().ok(),
            "Login": self.login().ok(),
            "Driver": driver,
            "Node": node.map(docker_cli::show::node::node),
        })
    }
}

/// Prints the address of each machine.
pub(crate) async fn ip(selection: &Selection, names: &[String]) -> Result<()> {
    for name in names {
        out::print(&Known::find(selection, name).await?.ip()?)?;
    }
    Ok(())
}

/// Prints what the cluster and the driver know about each machine.
pub(crate) async fn inspect(selection: &Selection, args: &MachineInspectArgs) -> Result<()> {
    let mut found = Vec::new();
    for name in &args.machines {
        found.push(match Known::find(selection, name).await {
            Ok(known) => Ok(known.describe(&args.drivers).await),
            Err(error) => Err(error),
        });
    }
    output::print(found, &args.output)
}

/// Replaces this process with `scp`.
pub(crate) async fn scp(selection: &Selection, args: &ScpArgs) -> Result<()> {
    // The data passes through this machine, because the others have no keys for each other.
    let mut scp = std::process::Command::new("scp");
    scp.arg("-3").args(args.recursive.then_some("-r")).arg("--");

    for word in &args.paths {
        match word.split_once(':').filter(|(name, _)| !name.contains('/')) {
            Some((name, path)) if is_plain(name) => {
                scp.arg(Known::find(selection, name).await?.login()?.scp_operand(path))
            }
            Some(_) => {
                let text = format!("{word:?} is not MACHINE:PATH; begin a local path with ./");
                return Err(CliError::Usage(text));
            }
            None => scp.arg(word),
        };
    }
    Err(failed(format!("cannot run scp: {}", scp.exec()), "install an OpenSSH client"))
}
