//! Waits for a release, and turns its outcome into the result of the command.

use std::collections::BTreeSet;
use std::time::Duration;

use manager_client::client::{Client, call, map_transport_error};
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::wait::{Wait, WaitArgs, crash_loop_advice, interrupted_message, snapshot};
use wire::swarm::v1::{
    Release, ReleaseService, ReleaseServiceState, ReleaseState, WatchReleaseRequest,
};

use super::lines::{Line, is_pending, is_rejected, take_due};
use crate::report::may_quote_tasks;

/// Waits until a release has ended, or with `wait.detach` until all its changes have been made.
/// `lines` has a line for each service, which is printed when the release reaches it.
///
/// # Errors
/// If the release does not succeed, the timeout expires, the user interrupts, or the cluster stays
/// without a leader.
pub async fn follow(
    client: &Client,
    release: Release,
    lines: Vec<Line>,
    wait: &WaitArgs,
) -> Result<()> {
    let mut follower = Follower {
        release,
        lines,
        is_detached: wait.detach,
        printed_notes: BTreeSet::new(),
        is_quiet: wait.quiet,
    };

    let patience = Wait::for_work(format!("release {}", follower.release.number));
    let patience = patience.at_most(wait.timeout);
    // An outage and Ctrl+C only end the wait. The state of the release then decides the result.
    let mut outage = None;
    let has_timed_out = tokio::select! {
        ended = Box::pin(follower.run(client, patience.clone())) => {
            match ended {
                Err(error @ CliError::NotConverged(_)) => outage = Some(error),
                ended => ended?,
            }
            false
        }
        () = patience.over() => true,
        _ = tokio::signal::ctrl_c() => false,
    };
    if has_timed_out {
        follower.refresh(client).await?;
    }

    let release = &follower.release;
    if wait.detach && is_sent(release) {
        return Ok(());
    }

    match (release.state(), outage) {
        (ReleaseState::Deployed, _) => Ok(()),
        (ReleaseState::Deploying, Some(outage)) => Err(outage),
        (ReleaseState::Deploying, None) if !may_quote_tasks() => Err(CliError::NotConverged(
            format!("stopped waiting; the cluster completes release {}", release.number),
        )),
        (ReleaseState::Deploying, None) => {
            let timeout = wait.timeout.filter(|_| has_timed_out);
            Err(CliError::NotConverged(describe_unfinished(client, release, timeout).await))
        }
        _ if !may_quote_tasks() => Err(error_without_causes(release)),
        _ => Err(CliError::Failed(describe_failure(client, release).await)),
    }
}

struct Follower {
    /// The latest report.
    release: Release,
    lines: Vec<Line>,
    is_detached: bool,
    printed_notes: BTreeSet<String>,
    is_quiet: bool,
}

impl Follower {
    async fn run(&mut self, client: &Client, mut wait: Wait) -> Result<()> {
        while let Err(error) = self.watch(client, &mut wait).await {
            wait.outlast(error).await?;
        }
        Ok(())
    }

    /// Reads the release once more. A short timeout may expire before the first report.
    async fn refresh(&mut self, client: &Client) -> Result<()> {
        let releases = super::list(client, &self.release.stack).await.unwrap_or_default();
        let number = self.release.number;
        if let Some(release) = releases.into_iter().find(|release| release.number == number) {
            self.release = release;
        }
        self.print_due_lines()
    }

    /// Reads one stream of reports. Succeeds if the wait is over.
    async fn watch(&mut self, client: &Client, wait: &mut Wait) -> Result<()> {
        const ATTEMPT: &str = "watch the release";
        let request =
            WatchReleaseRequest { stack: self.release.stack.clone(), number: self.release.number };
        let mut releases = client.reconnect().await?.releases();
        let mut stream = call(ATTEMPT, releases.watch(request)).await?;

        let failed = |status| CliError::call(ATTEMPT, &map_transport_error(status));
        while let Some(release) = stream.message().await.map_err(failed)? {
            wait.note_answer();
            self.release = release;
            self.print_due_lines()?;
            if self.release.finished_at_ns != 0 || (self.is_detached && is_sent(&self.release)) {
                return Ok(());
            }
        }
        Err(CliError::stream_ended(ATTEMPT))
    }

    /// Prints the lines of the services that the release has reached.
    fn print_due_lines(&mut self) -> Result<()> {
        for note in super::data_notes::of_release(&self.release, self.is_quiet) {
            if self.printed_notes.insert(note.clone()) && may_quote_tasks() {
                out::note(&note);
            }
        }

        let due = take_due(&mut self.lines, &self.release);
        due.iter().try_for_each(|line| out::print(&line.text))
    }
}

/// Returns whether all changes of a release have been made.
fn is_sent(release: &Release) -> bool {
    !release.services.iter().any(is_pending)
}

fn services_in_state(release: &Release, state: ReleaseServiceState) -> Vec<&str> {
    let services = release.services.iter().filter(|s| s.state() == state);
    services.map(|service| service.name.as_str()).collect()
}

/// Names the services that have failed, and the command that shows why.
fn error_without_causes(release: &Release) -> CliError {
    let Release { stack, number, .. } = release;
    let mut text = format!("release {number} has not succeeded");
    let failed = release.services.iter().filter(|service| !service.error.is_empty());
    text.extend(failed.map(|service| format!("; service {} has failed", service.name)));

    text += &format!(
        "\nhint: the cause may quote decrypted values, so read it with `swarmctl compose -p \
         {stack} history {number}`"
    );
    CliError::Failed(text)
}

/// Describes a release that continues after a timeout or an interruption.
async fn describe_unfinished(
    client: &Client,
    release: &Release,
    timeout: Option<Duration>,
) -> String {
    let deploying = services_in_state(release, ReleaseServiceState::Deploying);
    let waiting = services_in_state(release, ReleaseServiceState::Waiting);

    let shown = if deploying.is_empty() { &waiting } else { &deploying };
    let mut text = match timeout {
        Some(timeout) => snapshot::timeout_message(client, shown, timeout).await,
        None => interrupted_message(shown),
    };

    text += &format!("; the cluster completes release {}", release.number);
    if !waiting.is_empty() {
        text += &format!(", and has not deployed these yet: {}", waiting.join(", "));
    }
    text
}

/// Describes a release that has not succeeded: the causes, and where its services are now.
async fn describe_failure(client: &Client, release: &Release) -> String {
    let mut causes = Vec::new();
    for service in release.services.iter().filter(|s| !s.error.is_empty()) {
        let why = match service.state() {
            ReleaseServiceState::Failed if !is_rejected(service) => {
                error_with_advice(client, service).await
            }
            _ => crate::report::undone_cause(&service.error),
        };
        causes.push(format!("service {}: {why}", service.name));
    }

    let number = release.number;
    let state = release.state();
    if state == ReleaseState::Interrupted || causes.is_empty() {
        causes = vec![release.failure.clone()];
    }

    let outcome = match state {
        ReleaseState::RolledBack => "failed, and was rolled back",
        ReleaseState::RollingBack => "failed, and the cluster is rolling it back",
        ReleaseState::Interrupted => "was interrupted",
        _ => "failed",
    };
    let mut text = format!("{}\nnote: release {number} {outcome}", causes.join("; "));
    text.extend(release.notes.iter().map(|note| format!("\nnote: {note}")));
    if state == ReleaseState::Failed
        && release.restored_volumes.is_empty()
        && !services_in_state(release, ReleaseServiceState::Waiting).is_empty()
    {
        text += "\nhint: deploy again to continue";
    }
    text
}

/// Adds the commands that help with a service that stays as it failed.
async fn error_with_advice(client: &Client, service: &ReleaseService) -> String {
    let ReleaseService { name, error, .. } = service;
    match snapshot::failure(client, name).await {
        Some(why) => why,
        None if error.starts_with(releases::CRASH_LOOP) => {
            format!("{error}; {}", crash_loop_advice(name))
        }
        None => error.clone(),
    }
}
