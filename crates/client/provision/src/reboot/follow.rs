//! Shows the progress of the reboot queue, also across the reboot of the connected manager.

use std::collections::BTreeMap;
use std::time::Duration;

use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::wait::Wait;
use tonic::Code;
use types::Refusal;
use types::reboot::Step;
use wire::swarm::v1 as pb;
use wire::swarm::v1::reboot_progress::State;
use wire::swarm::v1::report_patch_request::Progress;

use crate::context::Selection;

const POLL_PERIOD: Duration = Duration::from_millis(500);
const RECONNECT_PERIOD: Duration = Duration::from_secs(3);

/// How long no manager may answer. It is longer than the leader waits for a node.
const SILENCE_MAX: Duration = Duration::from_secs(20 * 60);

/// Follows one run of the queue.
pub(super) struct Follower<'a> {
    selection: &'a Selection,
    client: Client,
    started_at_ns: u64,
    /// The last line that was printed, by node ID.
    shown: BTreeMap<String, String>,
    pub(super) is_quiet: bool,
}

impl<'a> Follower<'a> {
    pub(super) fn new(
        selection: &'a Selection,
        client: Client,
        started: &pb::RebootStatus,
    ) -> Self {
        let started_at_ns = started.started_at_ns;
        Self { selection, client, started_at_ns, shown: BTreeMap::new(), is_quiet: false }
    }

    /// Waits until every node has had its turn.
    pub(super) async fn until_done(&mut self) -> Result<()> {
        while !self.poll().await?.iter().all(is_over) {}
        Ok(())
    }

    /// Prints what has changed. Fails if the run has stalled, or has ended with skipped nodes.
    pub(super) async fn poll(&mut self) -> Result<Vec<pb::RebootProgress>> {
        Wait::begin().every(POLL_PERIOD).pause().await;
        let status = self.retry(async |client| super::status(client).await).await?;
        if status.started_at_ns != self.started_at_ns {
            return Err(still_running("other reboots have replaced these"));
        }

        for node in status.nodes.iter().filter(|node| node.state() != State::Queued) {
            let line = describe(node);
            if !self.is_quiet && self.shown.get(&node.node_id) != Some(&line) {
                // A closed output must not interrupt an upgrade of packages.
                let _unread = out::print(&line);
            }
            self.shown.insert(node.node_id.clone(), line);
        }

        let has_ended = status.nodes.iter().all(is_over);
        let errors = status.nodes.iter().filter_map(|node| {
            let verdict = match node.state() {
                State::Stalled => "has stopped the reboots",
                State::Skipped if has_ended => "was skipped",
                _ => return None,
            };
            Some(CliError::Failed(format!("node {} {verdict}: {}", node.node_name, node.detail)))
        });
        out::inspect::combine_errors(errors.collect())?;
        Ok(status.nodes)
    }

    /// Tells the leader how far the upgrade of the packages is.
    pub(super) async fn report_patch(&mut self, progress: Progress) -> Result<()> {
        let request =
            pb::ReportPatchRequest { started_at_ns: self.started_at_ns, progress: progress.into() };
        let report = async |client: &Client| {
            call("report the upgrade", client.reboots().report_patch(request)).await
        };
        self.retry(report).await.map(drop)
    }

    /// Repeats an idempotent call until a manager answers it.
    async fn retry<T>(&mut self, request: impl AsyncFn(&Client) -> Result<T>) -> Result<T> {
        let mut wait = Wait::begin().every(RECONNECT_PERIOD).at_most(SILENCE_MAX);
        let mut last_error = String::new();
        while !wait.is_over() {
            let error = match request(&self.client).await {
                Err(error) if may_pass(&error) => error.to_string(),
                answer => return answer,
            };
            if error != last_error && !self.is_quiet {
                out::note(&format!(
                    "waiting for a manager: {}",
                    Refusal::from_message(&error).cause
                ));
            }
            last_error = error;

            wait.pause().await;
            if let Ok(client) = self.selection.connect().await {
                self.client = client;
            }
        }
        Err(still_running("no manager answers"))
    }
}

/// Returns whether an error may come from a manager that is restarting, locked or electing.
fn may_pass(error: &CliError) -> bool {
    error.is_transient()
        || matches!(error, CliError::Call { code: Code::Unknown | Code::FailedPrecondition, .. })
}

pub(super) fn still_running(cause: &str) -> CliError {
    let hint = "the cluster continues by itself; `swarmctl node reboot --status` shows the queue";
    CliError::NotConverged(Refusal::new(cause, hint).to_string())
}

pub(super) fn is_over(node: &pb::RebootProgress) -> bool {
    matches!(node.state(), State::Rebooted | State::NotNeeded | State::Skipped)
}

pub(super) fn state_name(node: &pb::RebootProgress) -> &'static str {
    match node.state() {
        State::Queued => "queued",
        State::Active => pb::RebootStep::read(node.step).map_or("in progress", Step::name),
        State::Stalled => "stalled",
        State::Rebooted => "rebooted",
        State::NotNeeded => "needs no reboot",
        State::Skipped => "skipped",
    }
}

/// Returns a line such as `n1: waiting (node n2 is down)`.
pub(super) fn describe(node: &pb::RebootProgress) -> String {
    let cause = Refusal::from_message(&node.detail).cause;
    let detail = if cause.is_empty() { cause } else { format!(" ({cause})") };
    out::escape::line(&format!("{}: {}{detail}", node.node_name, state_name(node))).to_string()
}
