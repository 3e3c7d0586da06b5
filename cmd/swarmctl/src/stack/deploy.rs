//! `stack deploy -c FILE STACK`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use compose::Stack;
use wire::Refusal;

use super::check;
use super::made::services;
use super::parts::{Switches, Wanted};
use super::prepared::{Prepared, name_of};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::resolve::Named;
use crate::service::rm::{self, RmArgs};
use crate::wait::{self, WaitArgs};
use crate::{input, out};

/// Where a compose file is looked for if none is named.
const FILES_DEFAULT: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yaml",
    "docker-compose.yml",
];

/// Flags of `stack deploy`.
#[derive(Debug, Args)]
pub(crate) struct DeployArgs {
    /// Compose file, or "-"; later ones add to earlier ones and override them (default:
    /// compose.yaml or docker-compose.yml)
    #[arg(short, long = "compose-file", value_name = "FILE")]
    compose_files: Vec<PathBuf>,
    /// Remove services of the stack that the files do not declare any more
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    switches: Switches,
    /// Check the stack, show the commands that would create it, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    wait: WaitArgs,
    /// Name; what is made for the stack begins with it
    #[arg(value_parser = super::name)]
    stack: String,
}

impl DeployArgs {
    /// Whether nothing is to be changed. No cluster is needed then.
    pub(crate) fn is_rehearsal(&self) -> bool {
        self.dry_run
    }

    /// Checks the stack, against the cluster if there is one, and shows the commands that would
    /// create it.
    ///
    /// # Errors
    /// If a file makes no sense, or a part would be refused.
    pub(crate) async fn rehearse(&self, client: Result<Client>) -> Result<()> {
        let (stack, mut prepared) = read(self)?;
        let unasked = match client {
            Ok(client) => match look_up(&client, self, &mut prepared).await {
                Ok(()) => check::with_cluster(&client, &mut prepared)
                    .await
                    .map(|()| None)?,
                Err(error) if error.is(Refusal::NoManager) || error.is_passing() => Some(error),
                Err(error) => return Err(error),
            },
            Err(error) => Some(error),
        };
        if let Some(why) = unasked {
            out::note(&format!("checking the files alone: {why}"));
            check::locally(<_>::default(), &Prepared::new(prepared.wanted))?;
        }
        stack
            .commands()
            .iter()
            .try_for_each(|line| out::print(line))
    }
}

/// Checks the whole stack, creates and changes what differs, then waits for all services together.
///
/// # Errors
/// If a file makes no sense, the cluster refuses a part, or a service does not converge.
pub(super) async fn run(client: &Client, args: &DeployArgs) -> Result<()> {
    let (_, mut prepared) = read(args)?;
    look_up(client, args, &mut prepared).await?;
    prepared.pin_images(client, &args.switches).await?;
    check::with_cluster(client, &mut prepared).await?;
    let pruning = RmArgs {
        // Nobody waits for their tasks.
        wait: WaitArgs {
            detach: true,
            ..WaitArgs::default()
        },
        services: prepared
            .pruned
            .iter()
            .map(|s| s.name().to_owned())
            .collect(),
    };
    let pruned = rm::run(client, &pruning).await;
    let targets = prepared.make(client).await?;
    pruned?;
    wait::converge(client, targets, &args.wait).await
}

async fn look_up(client: &Client, args: &DeployArgs, prepared: &mut Prepared) -> Result<()> {
    if args.prune {
        let declared: BTreeSet<_> = prepared.wanted.services.iter().map(name_of).collect();
        prepared.pruned = services(client, Some(&args.stack)).await?;
        prepared
            .pruned
            .retain(|service| !declared.contains(service.name()));
    }
    prepared.look_up(client).await
}

/// Reads the files. What cannot be is refused before anything is made.
fn read(args: &DeployArgs) -> Result<(Stack, Prepared)> {
    let mut stack = declared(args)?;
    if !stack.ignored.is_empty() {
        let ignored = stack.ignored.join(", ");
        out::note(&format!("not supported and left out: {ignored}"));
    }
    for service in &mut stack.services {
        service.skip_missing_files(Path::exists);
    }
    let wanted = Wanted::read(&mut stack, &args.switches)?;
    Ok((stack, Prepared::new(wanted)))
}

fn declared(args: &DeployArgs) -> Result<Stack> {
    let mut paths: Vec<_> = args
        .compose_files
        .iter()
        .flat_map(|given| split(given))
        .collect();
    if paths.is_empty() {
        let mut known = FILES_DEFAULT.iter().map(PathBuf::from);
        let found = known.find(|path| path.exists());
        paths.push(found.ok_or_else(|| {
            CliError::Usage("no compose file is here; name one with --compose-file".into())
        })?);
    }
    let texts = paths
        .iter()
        .map(|path| text(path))
        .collect::<Result<Vec<_>>>()?;
    let dir = paths[0].parent().unwrap_or(Path::new(""));
    let dir = std::path::absolute(dir.join(".")).unwrap_or_else(|_| dir.to_owned());
    let refuse = |error: compose::ComposeError| {
        let files: Vec<_> = paths
            .iter()
            .map(|path| path.display().to_string())
            .collect();
        CliError::Usage(format!("{}: {error}", files.join(", ")))
    };
    let lookup = |name: &str| std::env::var(name).ok();
    let document = compose::read(&texts, &lookup).map_err(refuse)?;
    warn_of_unset(&document.unset, &dir);
    Stack::of(&document, &args.stack, &dir).map_err(refuse)
}

/// `-c a.yml,b.yml` names two files, as with docker, unless there is one of that name.
fn split(given: &Path) -> Vec<PathBuf> {
    match given.to_str() {
        Some(list) if !given.exists() => list.split(',').map(PathBuf::from).collect(),
        _ => vec![given.to_owned()],
    }
}

fn warn_of_unset(names: &[String], dir: &Path) {
    let hint = match dir.join(".env").exists() {
        true => " (.env is not read; `set -a; . ./.env` exports what it has)",
        false => "",
    };
    if !names.is_empty() {
        out::note(&format!(
            "warning: not set, and taken as empty: {}{hint}",
            names.join(", ")
        ));
    }
}

fn text(path: &Path) -> Result<String> {
    input::text(path)
        .map_err(|error| CliError::Failed(format!("cannot read {}: {error}", path.display())))
}
