//! `backup target …`.

use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use manager_client::credentials_file;
use serde_json::json;
use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::{self as pb, TargetChanges};

use super::RepositoryArgs;
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::listing::table;
use crate::out::listing::ListArgs;
use crate::volume::operation;
use crate::{input, out};

/// Commands for backup targets.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add and test a target, and print its password; the first one backs up all volumes
    Add {
        /// File with the password of existing backups, or "-" (default: generate one)
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        #[command(flatten)]
        settings: SettingsArgs,
        /// Name of the target
        name: String,
        /// s3:URL/BUCKET[/PREFIX], or the absolute path of a directory that all nodes share
        location: String,
    },
    /// Change the settings of a target
    Update {
        #[command(flatten)]
        settings: SettingsArgs,
        /// Name of the target
        name: String,
    },
    /// List targets
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Print the password of a target, or of one volume's repository
    Password {
        /// Print the password of this volume's repository
        #[arg(long, value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
        volume: Option<String>,
        /// Slot of the replica, if each replica has a copy of the volume
        #[arg(long, value_name = "N", requires = "volume")]
        slot: Option<u64>,
        /// Name of the target
        name: String,
    },
    /// Remove a target and its password from the cluster; its backups stay
    #[command(alias = "remove")]
    Rm {
        /// Name of the target
        name: String,
    },
}

/// The settings of a target that can change.
#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    /// File that sets AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or "-"
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
    /// Schedule of the cluster state, and the default for volumes (default: "0 3 * * *")
    #[arg(long, value_name = "EXPRESSION")]
    cron: Option<String>,
    /// Schedule of repository checks, or "off" (default: "0 5 * * 0")
    #[arg(long, value_name = "EXPRESSION", value_parser = NonEmptyStringValueParser::new())]
    check_cron: Option<String>,
    /// Time zone of all schedules, such as Europe/Berlin (default: UTC)
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Scheduled backups to keep (default: hourly=24,daily=7,weekly=4,monthly=6)
    #[arg(long, value_name = "PERIOD=N,...")]
    keep: Option<String>,
    /// Scheduled backups that every volume keeps, whatever its own setting; 0 for no such floor
    /// (default: hourly=24,daily=3)
    #[arg(long, value_name = "PERIOD=N,...", value_parser = NonEmptyStringValueParser::new())]
    keep_at_least: Option<String>,
    /// Back up the cluster state on the schedule (default: true)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    cluster_state: Option<bool>,
    /// Use the target only for restores
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    read_only: Option<bool>,
}

impl SettingsArgs {
    fn changes(self) -> Result<TargetChanges> {
        let read = |path: PathBuf| {
            let unreadable =
                |why| CliError::Failed(format!("cannot read {}: {why}", path.display()));
            credentials_file::parse(&text_of(&path)?).map_err(unreadable)
        };
        let credentials = self.credentials_file.map(read).transpose()?;
        Ok(TargetChanges {
            credentials: credentials.unwrap_or_default(),
            cron: self.cron,
            check_cron: self.check_cron,
            time_zone: self.time_zone,
            retention: self.keep,
            floor: self.keep_at_least,
            has_cluster_state: self.cluster_state,
            read_only: self.read_only,
        })
    }
}

/// Reads a file and trims surrounding whitespace. Fails if nothing remains.
fn text_of(path: &Path) -> Result<String> {
    let failed = |why: String| CliError::Failed(format!("cannot read {}: {why}", path.display()));
    let text = input::text(path).map_err(|error| failed(error.to_string()))?;
    match text.trim() {
        "" => Err(failed("it is empty".to_owned())),
        text => Ok(text.to_owned()),
    }
}

pub(super) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Add { password_file, settings, name, location } => {
            let password = password_file.as_deref().map(text_of).transpose()?;
            let request = pb::AddTargetRequest {
                name,
                location,
                password: password.unwrap_or_default().into(),
                settings: Some(settings.changes()?),
            };
            add(client, request).await
        }
        Command::Update { settings, name } => {
            let changes = settings.changes()?;
            let has_credentials = !changes.credentials.is_empty();
            let becomes_writable = changes.read_only == Some(false);
            update(client, &name, changes, false).await?;
            if becomes_writable {
                super::defaults::announce(client, &name).await;
            }
            if has_credentials {
                check(client, &name, "use the new credentials").await?;
                super::kit::remind();
            }
            out::print(&name)
        }
        Command::Ls(args) => ls(client, &args).await,
        Command::Password { volume, slot, name } => {
            let volume = volume.unwrap_or_default();
            let found = repository(client, &name, volume, slot.unwrap_or(1)).await?;
            out::note(&format!("restic repository: {}", found.address));
            out::print(&found.password)
        }
        Command::Rm { name } => {
            let attempt = format!("remove backup target {name}");
            let request = pb::RemoveTargetRequest { name: name.clone() };
            call(&attempt, client.backups().remove_target(request)).await?;
            out::print(&name)
        }
    }
}

/// Adds a target, tests it and prints any generated password. The target is confirmed last, so that
/// no backup is encrypted with a password that the user has not seen.
async fn add(client: &Client, request: pb::AddTargetRequest) -> Result<()> {
    let name = request.name.clone();
    let is_generated = request.password.is_empty();
    let attempt = format!("add backup target {name}");
    let is_read_only = request.settings.as_ref().is_some_and(|s| s.read_only());
    call(&attempt, client.backups().add_target(request)).await?;

    let existing = check(client, &name, &attempt).await?;
    // With a generated password, the repository is that of an earlier attempt.
    if !existing.is_empty() && !is_generated && !is_read_only {
        out::note(&format!("warning: {existing}, and only one cluster may write to it"));
        out::note(&format!(
            "hint: if another cluster still does, run `swarmctl backup target update {name} \
             --read-only`"
        ));
    }

    let mut result = name.clone();
    if is_generated {
        result = repository(client, &name, String::new(), 1).await?.password;
        out::note("Store this password outside the cluster. No backup can be restored without it.");
    }
    let unshown = |error| CliError::Failed(format!("cannot {attempt}: {error}"));
    out::print(&result).map_err(unshown)?;

    update(client, &name, TargetChanges::default(), true).await?;
    if !is_read_only {
        super::defaults::announce(client, &name).await;
        super::kit::remind();
    }
    Ok(())
}

/// Tests a target. Returns a message if its location already holds backups.
async fn check(client: &Client, name: &str, attempt: &str) -> Result<String> {
    let target = Some(name.to_owned());
    let slot = None;
    let request = RepositoryArgs { target, slot }.request(Kind::Check, "");
    let done = operation::perform(client, attempt, request).await?;
    Ok(done.outcome.unwrap_or_default().message)
}

async fn update(client: &Client, name: &str, changes: TargetChanges, confirm: bool) -> Result<()> {
    let request =
        pb::UpdateTargetRequest { name: name.to_owned(), settings: Some(changes), confirm };
    let attempt = format!("update backup target {name}");
    let updated = call(&attempt, client.backups().update_target(request)).await;
    updated.map(drop)
}

async fn repository(
    client: &Client,
    name: &str,
    volume: String,
    slot: u64,
) -> Result<pb::Repository> {
    let request = pb::GetRepositoryRequest { target: name.to_owned(), volume, slot };
    call("read the password", client.backups().get_repository(request)).await
}

async fn ls(client: &Client, args: &ListArgs) -> Result<()> {
    let request = pb::ListTargetsRequest {};
    let response = call("list backup targets", client.backups().list_targets(request)).await?;

    let row = |target: pb::TargetSettings| {
        json!({
            "ID": target.name,
            "Name": target.name,
            "Location": target.location,
            "Schedule": format!("{} {}", target.cron, target.time_zone).trim_end(),
            "CheckSchedule": match target.check_cron.as_str() {
                "" => types::backup::CHECK_CRON_DEFAULT,
                cron => cron,
            },
            "Keep": target.retention,
            "KeepAtLeast": target.floor,
            "Status": match (target.confirmed, target.read_only) {
                (false, _) => "unverified",
                (true, true) => "read-only",
                (true, false) => "active",
            },
        })
    };

    let columns = &[
        ("Name", "NAME"),
        ("Location", "LOCATION"),
        ("Schedule", "SCHEDULE"),
        ("Keep", "KEEP"),
        ("Status", "STATUS"),
    ];
    table(columns, response.targets.into_iter().map(row), args)
}
