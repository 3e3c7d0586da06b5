//! The previews in `git status`, and `git sync --preview`.

use std::time::Duration;

use types::git::{AttemptState, BranchState, Hold, short};
use wire::swarm::v1 as pb;

use super::show;
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;

/// Returns the last attempt for the preview of a branch.
fn attempt_of<'a>(source: &'a pb::GitSource, branch: &str) -> Option<&'a pb::GitAttempt> {
    source.previews.iter().find(|preview| preview.branch == branch)?.attempt.as_ref()
}

/// Returns the attempt whose state is the status of a branch.
fn current_attempt<'a>(
    source: &'a pb::GitSource,
    status: &pb::GitBranchStatus,
) -> Option<&'a pb::GitAttempt> {
    attempt_of(source, &status.branch).filter(|attempt| attempt.state == status.status)
}

/// Prints each branch that has an attempt, and then the others, grouped by why they have none.
pub(super) fn print(source: &pb::GitSource) -> Result<()> {
    let mut without_attempt: Vec<Vec<&pb::GitBranchStatus>> = Vec::new();
    for status in &source.branches {
        if let Some(attempt) = current_attempt(source, status) {
            print_attempt(source, &status.branch, attempt)?;
            continue;
        }
        match without_attempt.iter_mut().find(|group| group[0].status == status.status) {
            Some(group) => group.push(status),
            None => without_attempt.push(vec![status]),
        }
    }

    // These branches are gone.
    for preview in &source.previews {
        if source.branches.iter().all(|status| status.branch != preview.branch) {
            print_attempt(source, &preview.branch, &preview.attempt.clone().unwrap_or_default())?;
        }
    }

    for group in without_attempt {
        let heading = |status: &&pb::GitBranchStatus| {
            format!("Preview of {}: {}", status.branch, status.status)
        };
        let headings: Vec<_> = group.iter().map(heading).collect();
        show::print_parts(&[&headings.join("\n"), &group[0].detail])?;
    }
    if source.further_branches > 0 {
        out::print(&format!("\nOlder branches without a preview: {}", source.further_branches))?;
    }
    Ok(())
}

fn print_attempt(source: &pb::GitSource, branch: &str, attempt: &pb::GitAttempt) -> Result<()> {
    let state = if attempt.commit.is_empty() { "being removed" } else { &attempt.state };
    let heading = format!("Preview of {branch}: {state}");
    show::print_parts(&[&heading, &attempt.output, &verdict(source, branch, attempt)])
}

/// Returns why an attempt has not deployed its commit, and what to do.
fn verdict(source: &pb::GitSource, branch: &str, attempt: &pb::GitAttempt) -> String {
    let pb::GitAttempt { message, hold, .. } = attempt;
    if hold.is_empty() || hold == Hold::Files.name() {
        return message.clone();
    }

    let stack = &source.stack;
    let branch = text::quote(branch);
    let commit = short(&attempt.commit);
    format!(
        "{message}\nhint: to deploy it as it is, run `swarmctl git sync {stack} --preview {branch} \
         --accept {commit}`"
    )
}

/// Requests an attempt for the preview of a branch, and waits for its result.
pub(super) async fn sync(
    client: &Client,
    request: pb::SyncGitSourceRequest,
    limit: Option<Duration>,
) -> Result<()> {
    let stack = request.stack.clone();
    let branch = request.preview.clone();
    call("sync the source", client.git_sources().sync(request)).await?;

    let status_in = |source: &pb::GitSource| {
        source.branches.iter().find(|status| status.branch == branch).cloned()
    };
    let busy =
        [BranchState::Starting, BranchState::Removing, BranchState::Tried(AttemptState::Running)];
    let is_over = |source: &pb::GitSource| {
        let is_busy = |status: pb::GitBranchStatus| {
            status.commit.is_empty() || busy.iter().any(|state| state.name() == status.status)
        };
        source.outage.is_some()
            || source.status == "paused"
            || !status_in(source).is_some_and(is_busy)
    };
    let source = super::wait(client, &stack, limit, is_over).await?;

    match (&source.outage, status_in(&source)) {
        (Some(outage), _) => Err(CliError::Failed(outage.error.clone())),
        _ if source.status == "paused" => Err(CliError::Failed(show::pause_note(&source))),
        (None, Some(status)) => report(&source, &status),
        (None, None) => Err(CliError::Failed(format!("the repository has no branch {branch}"))),
    }
}

fn report(source: &pb::GitSource, status: &pb::GitBranchStatus) -> Result<()> {
    let pb::GitBranchStatus { branch, status: state, .. } = status;
    let mut why = status.detail.clone();
    if let Some(attempt) = current_attempt(source, status) {
        out::print(&attempt.output)?;
        why = verdict(source, branch, attempt);
    }

    let subject = format!("the preview of {branch}");
    if state == AttemptState::Deployed.name() {
        out::print(&format!("{subject} is deployed"))
    } else if state == AttemptState::Failed.name() {
        Err(CliError::Failed(format!("cannot deploy {subject}: {why}")))
    } else if state == AttemptState::Waiting.name() || state == BranchState::Queued.name() {
        Err(CliError::NotConverged(format!("{subject} is {state}: {why}")))
    } else {
        Err(CliError::Failed(format!("{subject} is {state}: {why}")))
    }
}
