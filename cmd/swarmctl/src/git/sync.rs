//! `git sync`.

use std::time::Duration;

use clap::Args;
use types::git::{AttemptState, short};
use wire::swarm::v1 as pb;

use super::show;
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;

/// Flags of `git sync`.
#[derive(Debug, Args)]
pub(crate) struct SyncArgs {
    /// Show the changes without making them, also while the source is paused
    #[arg(long)]
    dry_run: bool,
    /// Take newer versions of registry images, and build again on newer base images
    #[arg(long, conflicts_with_all = ["dry_run", "preview"])]
    pull: bool,
    /// Deploy this commit although it is held
    #[arg(long, value_name = "COMMIT", conflicts_with = "dry_run")]
    accept: Option<String>,
    /// Deploy the preview of this branch instead, also if it is too old or was removed
    #[arg(long, value_name = "BRANCH", conflicts_with = "dry_run")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    preview: Option<String>,
    /// Stop waiting after these seconds, or a duration such as 5m, with exit code 3
    #[arg(long, value_name = "SECONDS", value_parser = crate::compose::seconds)]
    wait_timeout: Option<Duration>,
    /// Name of the stack
    stack: String,
}

pub(super) async fn run(client: &Client, args: &SyncArgs) -> Result<()> {
    let SyncArgs { stack, dry_run, .. } = args;
    let request = pb::SyncGitSourceRequest {
        stack: stack.clone(),
        dry_run: *dry_run,
        pull: args.pull,
        accept: args.accept.clone().unwrap_or_default(),
        preview: args.preview.clone().unwrap_or_default(),
    };
    let limit = args.wait_timeout.filter(|limit| !limit.is_zero());
    if args.preview.is_some() {
        return super::previews::sync(client, request, limit).await;
    }
    let number = call("sync the source", client.git_sources().sync(request)).await?.request;

    // An attempt that began before the request may have an older commit.
    let answer = |source: &pb::GitSource| {
        let attempt = if *dry_run { &source.dry_run } else { &source.attempt };
        attempt.clone().filter(|attempt| attempt.request >= number)
    };
    let is_over = |source: &pb::GitSource| match answer(source) {
        Some(attempt) => state_of(&attempt).has_ended(),
        None => {
            source.outage.as_ref().is_some_and(|outage| outage.request >= number)
                || (source.status == "paused" && !dry_run)
        }
    };
    let source = super::wait(client, stack, limit, is_over).await?;

    match (answer(&source), &source.outage) {
        (Some(attempt), _) => report(args, &attempt),
        (None, Some(outage)) => Err(CliError::Failed(outage.error.clone())),
        (None, None) => Err(CliError::Failed(show::pause_note(&source))),
    }
}

/// A state of a later release counts as a failure.
fn state_of(attempt: &pb::GitAttempt) -> AttemptState {
    let mut states = AttemptState::ALL.into_iter();
    states.find(|state| state.name() == attempt.state).unwrap_or(AttemptState::Failed)
}

fn report(args: &SyncArgs, attempt: &pb::GitAttempt) -> Result<()> {
    out::print(&attempt.output)?;
    let commit = short(&attempt.commit);
    let why = show::verdict(&args.stack, attempt);

    match state_of(attempt) {
        AttemptState::Deployed if args.dry_run => Ok(()),
        AttemptState::Deployed => out::print(&format!("commit {commit} is deployed")),
        AttemptState::Held(_) => Err(CliError::Failed(format!("commit {commit} is held: {why}"))),
        AttemptState::Waiting if !args.dry_run => {
            Err(CliError::NotConverged(format!("commit {commit} waits, and is tried again: {why}")))
        }
        _ => Err(CliError::Failed(format!("cannot deploy commit {commit}: {why}"))),
    }
}
