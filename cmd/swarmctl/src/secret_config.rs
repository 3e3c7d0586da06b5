//! `secret …` and `config …`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out::inspect::{self, InspectArgs, combine_errors};
use crate::out::listing::{ListArgs, Listing, Row};
use crate::out::{self, human, object};
use crate::parse::filter::Filters;
use crate::parse::keyed;
use crate::{input, show};
pub(crate) use manager_client::secret_config::{Entry, Kind, NewEntry};

/// The client's size limit, which is above the cluster's limits for secrets and configs.
const DATA_BYTES_MAX: usize = 2 << 20;

/// Commands about either kind.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a secret or config from a file, or from standard input with "-"
    Create(CreateArgs),
    /// List secrets or configs
    #[command(alias = "list")]
    Ls(LsArgs),
    /// Show details, except the values of secrets
    Inspect {
        /// Names or IDs
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        args: InspectArgs,
    },
    /// Remove secrets or configs
    #[command(alias = "remove")]
    Rm {
        /// Names or IDs
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

/// Flags of `create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Label (may be repeated)
    #[arg(short, long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Secret driver; not supported, so the command fails
    #[arg(short, long, value_name = "DRIVER")]
    driver: Option<String>,
    /// Expand the value as a template ("golang")
    #[arg(long, value_name = "DRIVER")]
    template_driver: Option<String>,
    /// Name
    name: String,
    /// File that contains the value, or "-" for standard input
    file: Option<PathBuf>,
}

/// Flags of `ls`.
#[derive(Debug, Args)]
pub(crate) struct LsArgs {
    #[command(flatten)]
    list: ListArgs,
}

/// Runs a `secret` or `config` subcommand.
pub(crate) async fn run(client: &Client, kind: Kind, command: Command) -> Result<()> {
    match command {
        Command::Create(args) => create(client, kind, &args).await,
        Command::Ls(args) => ls(client, kind, &args.list).await,
        Command::Inspect { names, args } => {
            let mut found = Vec::new();
            for name in &names {
                let entry = kind.find(client, name).await;
                found.push(entry.map(|entry| entry.shown(args.pretty)));
            }
            inspect::print(found, &args)
        }
        Command::Rm { names } => {
            let mut errors = Vec::new();
            for name in &names {
                match kind.remove(client, name).await {
                    Ok(()) => out::print(name)?,
                    Err(error) => errors.push(error),
                }
            }
            combine_errors(errors)
        }
    }
}

async fn create(client: &Client, kind: Kind, args: &CreateArgs) -> Result<()> {
    if args.driver.is_some() && kind == Kind::Config {
        return Err(CliError::Usage("--driver: only secrets can come from a plugin".into()));
    }
    if args.driver.is_some() {
        return Err(CliError::Failed(format!(
            "cannot create secret {}: secret drivers are not supported, so tasks would get an \
             empty file\nhint: create the secret from a file, without --driver",
            args.name
        )));
    }

    let Some(path) = &args.file else {
        let text = format!("give the file with the value of {}, or \"-\"", args.name);
        return Err(CliError::Usage(text));
    };
    let data = read(path).map_err(|e| {
        let path = path.display();
        CliError::Failed(format!("cannot read the value from {path}: {e}"))
    })?;

    let refuse = |why| CliError::flag("label", &args.labels.join(" "), why);
    let new = NewEntry {
        name: args.name.clone(),
        labels: keyed::labels(&args.labels).map_err(refuse)?,
        data,
        templating: args.template_driver.clone(),
    };

    let id = kind.create(client, &new).await.map_err(|error| {
        let kind = kind.name();
        let hint = format!(
            "a {kind} cannot change; create one with a new name, and update its services with \
             --{kind}-rm and --{kind}-add"
        );
        error.with_hint(tonic::Code::AlreadyExists, &hint)
    })?;
    out::print(&id)
}

/// Reads the value of a secret or config from a file, or from standard input for `-`.
///
/// # Errors
/// Fails if the value cannot be read, or is larger than `DATA_BYTES_MAX`.
pub(crate) fn read(path: &std::path::Path) -> std::io::Result<Vec<u8>> {
    let data = input::bytes(path)?;
    match data.len() {
        ..=DATA_BYTES_MAX => Ok(data),
        bytes => Err(std::io::Error::other(format!(
            "{bytes} bytes: a secret has less than 500 KiB, a config less than 1000 KiB"
        ))),
    }
}

async fn ls(client: &Client, kind: Kind, args: &ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["id", "name", "label"])?;
    let mut entries = kind.list(client, &filters).await?;
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    out::list(&listing(kind, &entries, human::now()), args)
}

fn listing(kind: Kind, entries: &[Entry], now: types::Timestamp) -> Listing {
    let row = |entry: &Entry| {
        let labels: Vec<_> = entry.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
        Row::from_iter([
            ("ID".to_owned(), json!(entry.id)),
            ("Name".to_owned(), json!(entry.name)),
            ("Driver".to_owned(), json!(entry.driver)),
            ("CreatedAt".to_owned(), json!(human::ago(entry.created, now))),
            ("UpdatedAt".to_owned(), json!(human::ago(entry.updated, now))),
            ("Labels".to_owned(), json!(labels.join(","))),
            (object::unprinted("Label"), show::texts(&entry.labels)),
        ])
    };

    let columns: &[_] = match kind {
        Kind::Secret => &[
            ("ID", "ID"),
            ("Name", "NAME"),
            ("Driver", "DRIVER"),
            ("CreatedAt", "CREATED"),
            ("UpdatedAt", "UPDATED"),
        ],
        Kind::Config => {
            &[("ID", "ID"), ("Name", "NAME"), ("CreatedAt", "CREATED"), ("UpdatedAt", "UPDATED")]
        }
    };

    Listing {
        columns,
        extra: &[("Labels", "LABELS"), ("Label", "LABEL")],
        table: None,
        rows: entries.iter().map(row).collect(),
    }
}
