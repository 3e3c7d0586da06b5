//! `machine ls` and `machine ssh`.

use std::os::unix::process::CommandExt;

use docker_cli::parse::filter::Filters;
use manager_client::error::Result;
use manager_client::out::listing::{ListArgs, Listing, Row};
use manager_client::resolve::Named;
use manager_client::{list, out};
use wire::api::Node;
use wire::api::node_status::State;

use crate::config::Config;
use crate::context::Selection;
use crate::inspect::Known;
use crate::login::Login;
use crate::provider::inventory::{self, Record};
use crate::{cluster, failed};

/// Arguments of `machine ssh`.
#[derive(Debug, clap::Args)]
pub struct SshArgs {
    /// Allocate a terminal for the command
    #[arg(short, long)]
    tty: bool,
    /// Host name or ID of the node, or the host of its login
    node: String,
    /// Command to run; the machine's shell interprets it, as with ssh
    #[arg(trailing_var_arg = true)]
    command: Vec<String>,
}

/// Lists the nodes, and the created machines that are not among them.
pub(crate) async fn ls(selection: &Selection, args: &ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["name"])?;
    let wanted = filters.get("name");
    let is_wanted = |name: &str| {
        wanted.is_empty() || wanted.iter().any(|prefix| name.starts_with(prefix.as_str()))
    };

    // A created machine costs money, so it is listed even if no cluster answers.
    let mut created = inventory::load()?;
    let listed = Box::pin(async { list::nodes(&selection.connect().await?, Vec::new()).await });
    let (mut nodes, error) = match listed.await {
        Ok(nodes) => (nodes, None),
        Err(error) if created.is_empty() => return Err(error),
        Err(error) => (Vec::new(), selection.has_cluster()?.then_some(error)),
    };
    created.retain(|record| {
        is_wanted(&record.name) && !nodes.iter().any(|node| record.is_node(&node.id))
    });
    nodes.retain(|node| is_wanted(node.name()));
    nodes.sort_by(|a, b| (a.name(), &a.id).cmp(&(b.name(), &b.id)));

    let config = Config::load()?;
    let listing = Listing {
        columns: &[
            ("Hostname", "HOSTNAME"),
            ("Role", "ROLE"),
            ("Status", "STATUS"),
            ("Addr", "ADDRESS"),
            ("Version", "VERSION"),
            ("Login", "LOGIN"),
        ],
        extra: &[("ID", "ID")],
        table: None,
        rows: nodes
            .iter()
            .map(|node| row(node, &config))
            .chain(created.iter().map(created_row))
            .collect(),
    };
    out::list(&listing, args)?;
    error.map_or(Ok(()), Err)
}

fn created_row(record: &Record) -> Row {
    let status = match (&record.id, &record.node_id) {
        (None, _) => "Unconfirmed",
        (Some(_), None) => "Not joined",
        (Some(_), Some(_)) => "Unknown",
    };
    let login = record.login.as_ref();
    let fields = [
        ("ID", record.name.as_str()),
        ("Hostname", &record.name),
        ("Role", ""),
        ("Status", status),
        ("Addr", login.map_or("", Login::host)),
        ("Version", ""),
        ("Login", &login.map(Login::to_string).unwrap_or_default()),
    ];
    Row::from_iter(fields.map(|(key, value)| (key.to_owned(), value.into())))
}

fn row(node: &Node, config: &Config) -> Row {
    let login = config.machines.get(&node.id);
    let login = login.map(|access| access.login.to_string());
    let status = match cluster::state(node) {
        State::Ready => "Ready",
        State::Down => "Down",
        State::Disconnected => "Disconnected",
        State::Unknown => "Unknown",
    };
    let fields = [
        ("ID", node.id.as_str()),
        ("Hostname", node.name()),
        ("Role", &docker_cli::show::node::role(node.role())),
        ("Status", status),
        ("Addr", node.status.as_ref().map_or("", |s| &s.addr)),
        ("Version", cluster::version(node).unwrap_or_default()),
        ("Login", login.as_deref().unwrap_or_default()),
    ];
    Row::from_iter(fields.map(|(key, value)| (key.to_owned(), value.into())))
}

/// Replaces this process with `ssh`.
pub(crate) async fn ssh(selection: &Selection, args: &SshArgs) -> Result<()> {
    let login = Known::find(selection, &args.node).await?.login()?;
    let mut ssh = std::process::Command::new("ssh");
    ssh.args(args.tty.then_some("-t")).args(login.arguments());
    let error = ssh.args(&args.command).exec();
    Err(failed(format!("cannot run ssh: {error}"), "install an OpenSSH client"))
}
