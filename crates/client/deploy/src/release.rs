//! Deploys a plan as a release, which the cluster carries out. See `design/releases.md`.

mod data_notes;
mod follow;
mod lease;
mod lines;
mod revision;
mod unanswered;

use deploy_plan::{Created, Plan};
use manager_client::client::{Client, call};
use manager_client::error::Result;
use manager_client::out;
use manager_client::wait::WaitArgs;
use types::git::PAUSED_NOTE;
use wire::swarm::v1::{self as pb, ListReleasesRequest, Release};

pub use self::follow::follow;
pub use self::lease::{Lease, with_lease};
pub use self::lines::Line;
pub(crate) use self::revision::source_of;
pub use self::revision::{checkout_of, checkout_of_choice, of as revision_of, tracked_files};
use crate::builds::Built;

/// Returns the releases of a stack, newest first.
///
/// # Errors
/// If the request fails.
pub async fn list(client: &Client, stack: &str) -> Result<Vec<Release>> {
    Ok(list_with_settings(client, stack).await?.releases)
}

pub(crate) async fn list_with_settings(
    client: &Client,
    stack: &str,
) -> Result<pb::ListReleasesResponse> {
    let request = ListReleasesRequest { stack: stack.to_owned() };
    call("list the releases", client.releases().list(request)).await
}

/// Returns the login name for the history. The cluster prefers the name of the caller's user.
pub fn local_user() -> String {
    let names = ["SUDO_USER", "USER", "LOGNAME"].into_iter();
    let mut names = names.filter_map(|name| std::env::var(name).ok());

    // Containers and services often set none of them. The audit log has the same form.
    names.find(|name| !name.is_empty()).unwrap_or_else(|| format!("uid:{}", nix::unistd::getuid()))
}

/// Starts the release of a plan.
pub(crate) async fn start(
    client: &Client,
    plan: &Plan,
    created: &Created,
    built: &Built,
    wait: &WaitArgs,
) -> Result<Release> {
    let request = pb::StartReleaseRequest {
        revision: revision::of(&plan.stack.dir),
        commit: revision::commit_of(&plan.stack.dir),
        local_user: local_user(),
        images: Some(pb::ReleaseImages { staged: built.staged() }),
        policy: Some(pb::ReleasePolicy {
            rolls_back: plan.options.rolls_back,
            waits_for_health: !wait.detach,
            crash_loop_grace_secs: wait.timeout.map_or(0, |timeout| timeout.as_secs() + 1),
        }),
        ..plan.release(created)
    };

    let attempt = crate::planner::attempt();
    let send = || async { call(&attempt, client.releases().start(request.clone())).await };
    unanswered::start(&request, wait.timeout, send).await
}

/// Waits for the release of a plan as `wait` specifies, and prints a line for each service.
pub(crate) async fn follow_plan(
    client: &Client,
    release: Release,
    plan: &Plan,
    wait: &WaitArgs,
) -> Result<()> {
    if release.notes.iter().any(|note| note == PAUSED_NOTE) {
        out::note(&format!("warning: {PAUSED_NOTE}"));
    }

    let removals = plan.removed.iter().map(|name| Line {
        service: name.clone(),
        text: name.clone(),
        is_change: true,
    });
    let steps = plan.steps.iter().map(|step| Line {
        service: step.name.clone(),
        text: step.done(),
        is_change: step.is_sent(),
    });
    follow(client, release, removals.chain(steps).collect(), wait).await
}
