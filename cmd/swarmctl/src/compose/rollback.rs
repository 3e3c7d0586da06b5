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
use crate::consent;
use crate::error::{CliError, Result};
use crate::member_sets::{MemberArgs, Scope};
use crate::out::{self, human};
use crate::wait::WaitArgs;

const ATTEMPT: &str = "roll back";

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
    /// Continue even if that leaves data behind, or removes backups, a value or a login
    #[arg(long)]
    accept: bool,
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
    let must_confirm_data = args.with_data && !args.yes;
    let may_ask = !dry_run && (must_confirm_data || (!args.accept && consent::can_ask()));
    let mut request = RollbackReleaseRequest {
        stack: project.name(&Host::current())?,
        number: args.release.unwrap_or_default(),
        dry_run,
        local_user: release::local_user(),
        with_data: args.with_data,
        previewed: 0,
        snapshots: args.snapshot.iter().map(|id| id.trim().to_ascii_lowercase()).collect(),
        accepts_harms: args.accept,
        accepted_harms: Vec::new(),
    };
    let mut shown = Vec::new();
    if may_ask {
        shown = ask(client, args, &mut request).await?;
    }

    let report = Report::begin(args.quiet || dry_run);
    let answer = send(client, request).await?;
    let refuses = dry_run && !args.accept && !answer.harms.is_empty();
    if refuses {
        shown.extend_from_slice(&answer.harms);
    }
    print_warnings(&answer, &shown);

    let Some(release) = answer.release else {
        return Ok(());
    };

    let target = release.rollback_to;
    let number = release.number;
    let lines = lines(&release, dry_run);
    if dry_run {
        out::note(&format!("would return to release {target}"));
        lines.iter().try_for_each(|line| out::print(&line.text))?;
        return if refuses { Err(consent::refusal(ATTEMPT, &answer.harms)) } else { Ok(()) };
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

/// Previews the rollback, asks what needs asking, and ties the request to that preview. Returns the
/// sentences that the user has seen.
async fn ask(
    client: &Client,
    args: &RollbackArgs,
    request: &mut RollbackReleaseRequest,
) -> Result<Vec<String>> {
    let preview = RollbackReleaseRequest { dry_run: true, ..request.clone() };
    let answer = send(client, preview).await?;
    let unaccepted: &[String] = if args.accept { &[] } else { &answer.harms };
    let Some(release) = &answer.release else {
        // There is nothing to do, and nothing that the user has agreed to.
        request.dry_run = true;
        return Ok(Vec::new());
    };

    print_warnings(&answer, unaccepted);
    consent::ask(ATTEMPT, unaccepted).await?;
    if args.with_data && !args.yes {
        confirm(release)?;
    }

    request.number = release.rollback_to;
    request.previewed = release.number;
    request.accepted_harms = unaccepted.to_vec();
    Ok([warnings(&answer), unaccepted.to_vec()].concat())
}

/// Sends the request only once, because a second rollback could undo the first.
async fn send(client: &Client, request: RollbackReleaseRequest) -> Result<RollbackReleaseResponse> {
    let is_change = !request.dry_run;
    match call(ATTEMPT, client.releases().rollback(request)).await {
        Err(error) if is_change && error.is_in_doubt() => Err(CliError::NotConverged(format!(
            "{error}\nhint: `swarmctl compose history` shows whether the rollback has begun"
        ))),
        answer => answer,
    }
}

fn print_warnings(answer: &RollbackReleaseResponse, except: &[String]) {
    for warning in warnings(answer).iter().filter(|warning| !except.contains(warning)) {
        out::note(&format!("warning: {warning}"));
    }
}

fn warnings(answer: &RollbackReleaseResponse) -> Vec<String> {
    let mut warnings = Vec::new();
    for restored in answer.release.iter().flat_map(|release| &release.restored_volumes) {
        warnings.push(format!(
            "volume {} on node {} loses all writes since {} ({})",
            restored.volume,
            restored.hostname,
            crate::listing::time(restored.captured_at_ns),
            human::ago(Timestamp(restored.captured_at_ns), human::now())
        ));
    }

    let notes = answer.release.iter().flat_map(|release| &release.notes);
    warnings.extend(answer.warnings.iter().chain(notes).cloned());
    warnings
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
