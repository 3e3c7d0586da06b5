//! `compose env`: the variables that the cluster stores for a project.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use compose::Host;
use console::Term;
use manager_client::{input, variables};
use serde_json::json;
use types::Timestamp;
use types::variables::{Scope, check_name, is_reserved};
use wire::swarm::v1 as pb;

use super::{ProjectArgs, report};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;
use crate::out::listing::{ListArgs, Listing, Row};

/// The subcommands of `compose env`.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Store variables, which the next deploy of the project uses
    Set(SetArgs),
    /// List the stored variables
    #[command(alias = "list")]
    Ls(LsArgs),
    /// Remove stored variables
    #[command(aliases = ["remove", "unset"])]
    Rm(RmArgs),
}

impl Command {
    pub(super) fn is_for_all_previews(&self) -> bool {
        match self {
            Self::Set(args) => args.previews,
            Self::Ls(args) => args.previews,
            Self::Rm(args) => args.previews,
        }
    }
}

/// Flags of `compose env set`.
#[derive(Debug, Args)]
pub(super) struct SetArgs {
    /// Work on the variables that all previews of the project get
    #[arg(long)]
    previews: bool,
    /// Store the variables of an env file, or of standard input for "-"
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// A variable; without a value, it is asked for or read from standard input
    #[arg(value_name = "NAME[=VALUE]", required_unless_present = "from_file")]
    assignments: Vec<String>,
}

/// Flags of `compose env ls`.
#[derive(Debug, Args)]
pub(super) struct LsArgs {
    /// Work on the variables that all previews of the project get
    #[arg(long)]
    previews: bool,
    /// Also show the values
    #[arg(long)]
    values: bool,
    /// "table", "json", "table TEMPLATE" or a Go template such as '{{.Name}} {{.ChangedBy}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Show only the names
    #[arg(short, long, conflicts_with = "values")]
    quiet: bool,
}

/// Flags of `compose env rm`.
#[derive(Debug, Args)]
pub(super) struct RmArgs {
    /// Work on the variables that all previews of the project get
    #[arg(long)]
    previews: bool,
    /// Remove all variables of the project
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// The variables to remove
    #[arg(value_name = "NAME", required_unless_present = "all")]
    names: Vec<String>,
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    command: &Command,
    dry_run: bool,
) -> Result<()> {
    let host = Host::current();
    let mut name = project.name(&host)?;
    if command.is_for_all_previews() {
        name = Scope::AllPreviews(&name).name();
    }
    let mut request = pb::ChangeVariablesRequest {
        project: name,
        local_user: deploy::release::local_user(),
        dry_run,
        ..pb::ChangeVariablesRequest::default()
    };

    match command {
        Command::Ls(args) => return list(client, &request.project, args).await,
        Command::Set(args) => request.set = assignments(&host, args)?,
        Command::Rm(args) => {
            request.remove.clone_from(&args.names);
            request.remove_all = args.all;
        }
    }
    change(client, request).await
}

/// Collects the variables to set. The arguments come last, so they override the file.
fn assignments(host: &Host, args: &SetArgs) -> Result<Vec<pb::VariableAssignment>> {
    let mut assignments = match &args.from_file {
        Some(path) => from_file(host, path)?,
        None => Vec::new(),
    };

    let bare_names = args.assignments.iter().filter(|text| !text.contains('=')).count();
    let reads_input = args.from_file.as_deref() == Some(Path::new("-"));
    // In `env set NAME VALUE`, the value must not become a name, which viewers can read.
    if bare_names + usize::from(reads_input) > 1 {
        let text = "more than one value is missing, and only one can be entered\nhint: join a name \
                    and its value with \"=\", as in NAME=VALUE";
        return Err(CliError::Usage(text.to_owned()));
    }

    for text in &args.assignments {
        let name = text.split_once('=').map_or(text.as_str(), |(name, _)| name);
        check_name(name).map_err(CliError::Usage)?;
        let value = match text.split_once('=') {
            Some((_, value)) => value.to_owned(),
            None => read_value(name)?,
        };
        assignments.push(pb::VariableAssignment { name: name.to_owned(), value });
    }
    Ok(assignments)
}

fn from_file(host: &Host, path: &Path) -> Result<Vec<pb::VariableAssignment>> {
    let mut assignments = Vec::new();
    for (name, value) in host.read_env_file(path).map_err(report::error)? {
        if is_reserved(&name) {
            out::note(&format!("warning: {name} is not stored, because it configures the command"));
            continue;
        }
        let invalid = |why| CliError::Usage(format!("{}: {name}: {why}", path.display()));
        check_name(&name).map_err(invalid)?;
        assignments.push(pb::VariableAssignment { name, value });
    }

    if assignments.is_empty() {
        return Err(CliError::Usage(format!("{} has no variables to store", path.display())));
    }
    Ok(assignments)
}

/// Reads a value from the terminal without echo, or from standard input. That keeps it out of the
/// shell's history.
fn read_value(name: &str) -> Result<String> {
    let terminal = Term::stderr();
    let read = if io::stdin().is_terminal() && terminal.is_term() {
        terminal.write_str(&format!("Value of {name}: ")).and_then(|()| terminal.read_secure_line())
    } else {
        input::text(Path::new("-"))
    };
    let text = read.map_err(|why| CliError::Failed(format!("cannot read {name}: {why}")))?;

    // An empty input is more likely a command that failed earlier in the pipe than a password.
    let value = text.replace("\r\n", "\n");
    match value.strip_suffix('\n').unwrap_or(&value) {
        "" => Err(CliError::Usage(format!(
            "no value was given for {name}\nhint: write {name}= to store an empty value"
        ))),
        value => Ok(value.to_owned()),
    }
}

async fn change(client: &Client, request: pb::ChangeVariablesRequest) -> Result<()> {
    let project = request.project.clone();
    let dry_run = request.dry_run;
    let response = variables::change(client, request).await?;
    if response == pb::ChangeVariablesResponse::default() {
        out::note(&format!("the variables of {} are unchanged", Scope::of(&project)));
        return Ok(());
    }

    let groups = [
        ("+", "added", &response.added),
        ("~", "changed", &response.changed),
        ("-", "removed", &response.removed),
    ];
    for (sign, done, names) in groups {
        let what = if dry_run { sign } else { done };
        names.iter().try_for_each(|name| out::print(&format!("{what} variable {name}")))?;
    }

    let scope = Scope::of(&project);
    if !dry_run && !matches!(scope, Scope::Project(_)) {
        let note = "this takes effect at once if a Git source deploys";
        out::note(&format!("{note} {scope}, and otherwise with the next deploy"));
    } else if !dry_run {
        out::note(&effect(client, &project).await);
    }
    Ok(())
}

/// Says when a change of a project's variables reaches its services.
async fn effect(client: &Client, project: &str) -> String {
    // The change has been made, so an error here must not fail it.
    match crate::git::get(client, project).await {
        Ok(source) if source.status == "paused" => {
            format!("this takes effect when the Git source of project {project} is resumed")
        }
        Ok(_) => format!("the Git source of project {project} now deploys this change"),
        Err(_) => format!("this takes effect with the next deploy of project {project}"),
    }
}

async fn list(client: &Client, project: &str, args: &LsArgs) -> Result<()> {
    const WITHOUT_VALUES: &[(&str, &str)] =
        &[("Name", "NAME"), ("Changed", "CHANGED"), ("ChangedBy", "BY")];
    const WITH_VALUES: &[(&str, &str)] =
        &[("Name", "NAME"), ("Changed", "CHANGED"), ("ChangedBy", "BY"), ("Value", "VALUE")];

    let stored = if args.values {
        variables::read(client, project).await?
    } else {
        variables::list(client, project).await?
    };
    if args.quiet {
        return stored.iter().try_for_each(|variable| out::print(&variable.name));
    }

    let listing = Listing {
        columns: if args.values { WITH_VALUES } else { WITHOUT_VALUES },
        extra: &[],
        table: None,
        rows: stored.iter().map(|variable| row(variable, args.values)).collect(),
    };
    out::list(&listing, &ListArgs { format: args.format.clone(), ..ListArgs::default() })
}

fn row(variable: &pb::StoredVariable, with_value: bool) -> Row {
    let changed = out::human::ago(Timestamp(variable.changed_at_ns), out::human::now());
    let mut fields =
        vec![("Name", &variable.name), ("Changed", &changed), ("ChangedBy", &variable.changed_by)];
    if with_value {
        fields.push(("Value", &variable.value));
    }
    fields.into_iter().map(|(key, value)| (key.to_owned(), json!(value))).collect()
}
