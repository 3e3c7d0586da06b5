//! `compose rollback`.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use compose::Host;
use deploy::{Report, Subject, release};
use types::Timestamp;
use wire::swarm::v1::{
    Release, ReleaseAction, ReleaseServiceState, RollbackReleaseRequest, RollbackReleaseResponse,
};

use super::ProjectArgs;
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::member_sets::{MemberArgs, Scope};
use crate::out::{self, human};
use crate::wait::WaitArgs;

/// Flags of `compose rollback`.
#[derive(Debug, Args)]
pub(super) struct RollbackArgs {
    /// Also return the volumes to their snapshots from before the upgrade
    #[arg(long)]
    with_data: bool,
    /// Restore this snapshot instead of the default one, by its ID in `compose snapshots` (may be
    /// repeated)
    #[arg(long, value_name = "ID", requires = "with_data")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    snapshot: Vec<String>,
    /// Do not ask before the data is replaced
    #[arg(short, long, requires = "with_data")]
    yes: bool,
    /// Stop waiting after these seconds, or a duration such as 5m, with exit code 3
    #[arg(long, value_name = "SECONDS", value_parser = super::up::seconds)]
    wait_timeout: Option<Duration>,
    /// Return as soon as the cluster has accepted all changes
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    members: MemberArgs,
    /// Do not show progress
    #[arg(short, long)]
    quiet: bool,
    /// Number of the release (default: the last successful one before the current one)
    #[arg(value_parser = number)]
    release: Option<u64>,
}

/// Parses the number of a release, which people also write as `#3` or `v3`.
pub(super) fn number(text: &str) -> Result<u64, &'static str> {
    let digits = text.trim().trim_start_matches(['#', 'v']);
    let number = digits.parse().ok().filter(|number| *number > 0);
    number.ok_or("expected the number of a release, as in the history")
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &RollbackArgs,
    dry_run: bool,
) -> Result<()> {
    let mut report = Report::begin(args.quiet || dry_run);
    let must_ask = args.with_data && !args.yes && !dry_run;
    let request = RollbackReleaseRequest {
        stack: project.name(&Host::current())?,
        number: args.release.unwrap_or_default(),
        dry_run: dry_run || must_ask,
        local_user: release::local_user(),
        with_data: args.with_data,
        previewed: 0,
        snapshots: args.snapshot.iter().map(|id| id.trim().to_ascii_lowercase()).collect(),
    };
    let mut answer = send(client, request.clone()).await?;
    print_warnings(&answer);

    if must_ask && let Some(preview) = &answer.release {
        // Dropped any later, this report would disconnect the next one from the output.
        drop(report);
        confirm(preview)?;

        report = Report::begin(args.quiet);
        let confirmed = RollbackReleaseRequest {
            number: preview.rollback_to,
            previewed: preview.number,
            dry_run: false,
            ..request
        };
        answer = send(client, confirmed).await?;
    }
    let Some(release) = answer.release else {
        return Ok(());
    };

    let target = release.rollback_to;
    let number = release.number;
    let lines = lines(&release, dry_run);
    if dry_run {
        out::note(&format!("would return to release {target}"));
        return lines.iter().try_for_each(|line| out::print(&line.text));
    }

    out::note(&format!("returning to release {target}, as release {number}"));
    let wait = WaitArgs {
        detach: args.no_wait,
        timeout: args.wait_timeout.filter(|timeout| !timeout.is_zero()),
        quiet: args.quiet,
    };
    let given = args.members.give_after_change(client, Scope::Stack, &release.stack).await?;
    let subject = Subject::rollback(&release);
    let change = async {
        let ended = release::follow(client, release, lines, &wait).await;
        ended.map(|()| Some(number))
    };
    let result = report.follow(client, subject, &wait, change).await;
    given.end(client, wait.detach, result).await
}

/// Sends the request only once, because a second rollback could undo the first.
async fn send(client: &Client, request: RollbackReleaseRequest) -> Result<RollbackReleaseResponse> {
    let is_change = !request.dry_run;
    match call("roll back", client.releases().rollback(request)).await {
        Err(error) if is_change && error.is_in_doubt() => Err(CliError::NotConverged(format!(
            "{error}\nhint: `swarmctl compose history` shows whether the rollback has begun"
        ))),
        answer => answer,
    }
}

fn print_warnings(answer: &RollbackReleaseResponse) {
    for restored in answer.release.iter().flat_map(|release| &release.restored_volumes) {
        out::note(&format!(
            "warning: volume {} on node {} loses all writes since {} ({})",
            restored.volume,
            restored.hostname,
            crate::listing::time(restored.captured_at_ns),
            human::ago(Timestamp(restored.captured_at_ns), human::now())
        ));
    }

    let notes = answer.release.iter().flat_map(|release| &release.notes);
    for warning in answer.warnings.iter().chain(notes) {
        out::note(&format!("warning: {warning}"));
    }
}

fn confirm(preview: &Release) -> Result<()> {
    let question = format!(
        "The newer data is kept in separate volumes. Stop the services, and return to release {} \
         with its data?",
        preview.rollback_to
    );
    if crate::confirm::ask(&question) {
        Ok(())
    } else {
        Err(CliError::Failed("nothing was changed; --yes does not ask".to_owned()))
    }
}

/// Returns the name of each service that the rollback changes, with the line to print for it.
fn lines(release: &Release, dry_run: bool) -> Vec<release::Line> {
    let services = release.services.iter();
    let changed = services.filter(|service| service.state() == ReleaseServiceState::Waiting);
    let lines = changed.map(|service| {
        let (sign, done) = match service.action() {
            ReleaseAction::Create => ("+", "created"),
            ReleaseAction::Remove => ("-", "removed"),
            ReleaseAction::Update | ReleaseAction::Keep => ("~", "rolled back"),
        };
        let name = &service.name;
        let what = if dry_run { sign } else { done };
        release::Line {
            service: name.clone(),
            text: format!("{what} service {name}"),
            is_change: true,
        }
    });
    lines.collect()
}
