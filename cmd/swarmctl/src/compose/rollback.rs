//! `compose rollback`.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use compose::Host;
use deploy::{Report, Subject, release};
use types::Timestamp;
use wire::api::list_networks_request::Filters;
use wire::api::{Network, ServiceSpec};
use wire::swarm::v1::{
    Release, ReleaseAction, ReleaseServiceState, RollbackReleaseRequest, RollbackReleaseResponse,
    RolledBackService,
};

use super::ProjectArgs;
use super::sync::Restoration;
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::member_sets::{MemberArgs, Scope};
use crate::out::{self, human};
use crate::resolve::Named;
use crate::spec::build::container_mut;
use crate::wait::WaitArgs;
use crate::{consent, list};

const ATTEMPT: &str = "roll back";

const KEEP_HINT: &str = "hint: to keep the current variables and secrets, add --keep-variables";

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
    /// Keep the current values of variables and secrets
    #[arg(long)]
    keep_variables: bool,
    /// Continue even if that leaves data behind, removes backups or a login, or brings back a
    /// credential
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
    let mut request = RollbackReleaseRequest {
        stack: project.name(&Host::current())?,
        number: args.release.unwrap_or_default(),
        dry_run: true,
        local_user: release::local_user(),
        with_data: args.with_data,
        snapshots: args.snapshot.iter().map(|id| id.trim().to_ascii_lowercase()).collect(),
        accepts_harms: args.accept,
        keeps_variables: args.keep_variables,
        restores_files: true,
        ..RollbackReleaseRequest::default()
    };
    let preview = send(client, request.clone()).await?;
    if args.keep_variables && !preview.keeps_variables {
        let why = "--keep-variables needs a newer version of swarmd\nhint: upgrade all managers";
        return Err(CliError::Failed(why.to_owned()));
    }

    let target = match &preview.release {
        Some(release) => release.rollback_to,
        None => running_release(client, &request.stack).await?,
    };
    let files = Box::pin(Restoration::plan(client, &request.stack, target)).await?;
    let shown = Box::pin(show_and_ask(client, args, &preview, &files, dry_run)).await?;
    if dry_run {
        return Ok(());
    }
    let Some(previewed) = &preview.release else {
        return Box::pin(files.run_alone(client)).await;
    };

    request.dry_run = false;
    request.number = target;
    request.previewed = previewed.number;
    request.previewed_checksum = preview.checksum;
    request.accepted_harms.clone_from(&preview.harms);
    let stack = request.stack.clone();
    Box::pin(files.transfer.around(Box::pin(carry_out(client, args, request, &shown)))).await?;

    // A snapshot has the files that its release had just sent.
    if args.with_data && !args.no_wait {
        Box::pin(Restoration::plan(client, &stack, target)).await?.write().await?;
    }
    Ok(())
}

/// Returns the number of the newest release that has succeeded. No file is from after `u64::MAX`.
async fn running_release(client: &Client, stack: &str) -> Result<u64> {
    let releases = release::list(client, stack).await?;
    Ok(releases.iter().find(|release| release.is_current).map_or(u64::MAX, |found| found.number))
}

/// Prints what returns, and gets the consent that it needs. Returns the sentences that the user has
/// seen.
async fn show_and_ask(
    client: &Client,
    args: &RollbackArgs,
    preview: &RollbackReleaseResponse,
    files: &Restoration<'_>,
    dry_run: bool,
) -> Result<Vec<String>> {
    let mut differences = differences(client, preview).await?;
    differences.extend(files.transfer.diff());
    if dry_run && let Some(release) = &preview.release {
        out::note(&format!("would return to release {}", release.rollback_to));
    }
    for line in differences.iter().map(|line| out::escape::line(line)) {
        if dry_run {
            out::print(&line)?;
        } else if !args.quiet {
            out::note(&line);
        }
    }

    let harms = [preview.harms.as_slice(), files.harms.as_slice()].concat();
    let unaccepted: &[String] = if args.accept { &[] } else { &harms };
    let mut shown = warnings(preview);
    shown.extend_from_slice(&files.harms);
    for warning in shown.iter().filter(|warning| !unaccepted.contains(warning)) {
        out::note(&format!("warning: {warning}"));
    }

    let unaccepted = &deploy_plan::group_harms(unaccepted);
    let keeping_helps = preview.returns_credentials && !args.keep_variables && !args.accept;
    if !unaccepted.is_empty() && (dry_run || !consent::can_ask()) {
        let hint = if keeping_helps { format!("\n{KEEP_HINT}") } else { String::new() };
        return Err(CliError::Failed(format!("{}{hint}", consent::refusal(ATTEMPT, unaccepted))));
    }
    if keeping_helps {
        out::note(KEEP_HINT);
    }
    consent::ask(ATTEMPT, unaccepted).await?;

    if let Some(release) = &preview.release
        && args.with_data
        && !args.yes
        && !dry_run
    {
        confirm(release)?;
    }
    Ok([shown, harms].concat())
}

/// Lists the changes of the services as the dry run of a deploy does.
async fn differences(client: &Client, preview: &RollbackReleaseResponse) -> Result<Vec<String>> {
    let Some(release) = &preview.release else {
        return Ok(Vec::new());
    };
    let networks = list::networks(client, Filters::default()).await?;
    let comparable = |spec: &Option<ServiceSpec>| with_names(spec.clone(), &networks);

    let mut differences = Vec::new();
    for line in lines(release, true) {
        differences.push(line.text);

        let has_name = |specs: &&RolledBackService| {
            let annotations = specs.restored.as_ref().and_then(|spec| spec.annotations.as_ref());
            annotations.is_some_and(|annotations| annotations.name == line.service)
        };
        if let Some(specs) = preview.services.iter().find(has_name) {
            let changes =
                deploy::spec_changes(&comparable(&specs.current), &comparable(&specs.restored));
            differences.extend(changes.iter().map(|change| format!("    {change}")));
        }
    }
    Ok(differences)
}

/// Returns a spec in which only names stand for networks, secrets and configs.
fn with_names(spec: Option<ServiceSpec>, networks: &[Network]) -> ServiceSpec {
    let mut spec = spec.unwrap_or_default();
    let task = spec.task.get_or_insert_default();
    for attachment in &mut task.networks {
        if let Some(network) = networks.iter().find(|network| network.id == attachment.target) {
            network.name().clone_into(&mut attachment.target);
        }
    }

    if let Ok(container) = container_mut(task) {
        container.secrets.iter_mut().for_each(|secret| secret.secret_id.clear());
        container.configs.iter_mut().for_each(|config| config.config_id.clear());
    }
    spec
}

/// Starts the rollback that the user has seen, and follows it.
async fn carry_out(
    client: &Client,
    args: &RollbackArgs,
    request: RollbackReleaseRequest,
    shown: &[String],
) -> Result<()> {
    let report = Report::begin(args.quiet);
    let answer = send(client, request).await?;
    let notes = answer.release.iter().flat_map(|release| &release.notes);
    for warning in answer.warnings.iter().chain(notes).filter(|warning| !shown.contains(warning)) {
        out::note(&format!("warning: {warning}"));
    }
    let Some(release) = answer.release else {
        return Ok(());
    };

    let number = release.number;
    out::note(&format!("returning to release {}, as release {number}", release.rollback_to));
    let wait = WaitArgs {
        detach: args.no_wait,
        timeout: args.wait_timeout.filter(|timeout| !timeout.is_zero()),
        quiet: args.quiet,
    };
    let given = args.members.give_after_change(client, Scope::Stack, &release.stack).await?;
    let subject = Subject::rollback(&release);
    let lines = lines(&release, false);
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
    match call(ATTEMPT, client.releases().rollback(request)).await {
        Err(error) if is_change && error.is_in_doubt() => Err(CliError::NotConverged(format!(
            "{error}\nhint: `swarmctl compose history` shows whether the rollback has begun"
        ))),
        answer => answer,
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
