//! Serves `swarm.v1.Alerts`, and notifies webhooks when the list of problems changes.
//!
//! Problems are computed on demand. Each webhook stores the keys of the problems that it was last
//! told about, and the leader sends it a report when the current keys differ. A report is recorded
//! only after its delivery, so it may be repeated but is not lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_state::State;
use control::monitoring::counters::Counters;
use control::monitoring::problems::{self, Managers};
use control::monitoring::webhook::{self, DeliveryError, Failures, PendingNotifications};
use futures_util::future::join_all;
use replicated_store::clock;
use replicated_store::entropy::SystemEntropy;
use replicated_store::offload::blocking_if_large;
use replicated_store::quorum::Quorum;
use replicated_store::{FeedItem, ReplicatedStore};
use serde_json::{Value, json};
use tonic::{Request, Response, Status};
use types::NodeId;
use types::id::WebhookId;
use types::webhook::Webhook;
use wire::swarm::v1 as pb;

use crate::external_url::{Url, unanswered};
use crate::services::control_api::ControlApi;
use crate::services::control_api::status::OrStatus;
use crate::services::observations::Observations;

/// How often the leader checks for problems and for retries that are due.
const PERIOD: Duration = Duration::from_secs(5);

/// The most problems in a response or a notification.
const PROBLEMS_MAX: usize = 1_000;

/// The length limit of a notification's text. Discord allows 2,000 characters.
const TEXT_CHARS_MAX: usize = 1_900;

type Reply<T> = Result<Response<T>, Status>;

/// The problems of the cluster, as one manager knows them.
#[derive(Clone)]
pub struct Alerts {
    control: ControlApi,
    store: Arc<ReplicatedStore>,
    quorum: Arc<dyn Quorum>,
    observations: Arc<Observations>,
    node_id: NodeId,
    /// The webhooks whose last delivery failed.
    failures: Arc<Mutex<BTreeMap<WebhookId, Failures>>>,
    counters: Arc<Mutex<Counters>>,
}

impl Alerts {
    pub(crate) fn new(
        store: Arc<ReplicatedStore>,
        quorum: Arc<dyn Quorum>,
        observations: Arc<Observations>,
        node_id: NodeId,
    ) -> Self {
        let control = ControlApi::new(store.clone(), quorum.clone());
        Self {
            control,
            store,
            quorum,
            observations,
            node_id,
            failures: Arc::default(),
            counters: Arc::default(),
        }
    }

    /// Returns what this manager knows beside the cluster state.
    pub fn observations(&self) -> &Observations {
        &self.observations
    }

    /// Returns the managers' reachability, quorum and problems, as seen by this manager.
    pub fn managers(&self) -> Managers {
        let mut members = self.quorum.members();
        let reports = self.quorum.reports();
        let has_quorum = control::recovery::has_quorum(&members, self.node_id);
        let is_leader =
            members.iter().any(|member| member.leader && member.node_id == self.node_id);

        let mut problems = Vec::new();
        for member in &mut members {
            let report = reports.get(&member.raft_id);
            // Only the leader tracks all members through raft. Followers rely on polling.
            member.reachable |= !is_leader && report.is_some();
            let reported = report.iter().flat_map(|report| &report.problems);
            problems.extend(reported.map(|problem| (member.node_id, problem.clone())));
        }

        let mut observed = self.observations.problems();
        observed.extend(reports.into_values().flat_map(|report| report.observed));
        Managers { observed, members, has_quorum, problems }
    }

    /// All problems, the critical ones first.
    pub fn problems(&self) -> Vec<pb::Problem> {
        let state = self.store.state();
        let managers = self.managers();
        blocking_if_large(state.tasks().len(), || problems::list(&state, &managers, clock::now()))
    }

    /// Returns the task counters since this manager started.
    pub fn counted(&self) -> Counters {
        self.counters().clone()
    }

    fn counters(&self) -> MutexGuard<'_, Counters> {
        self.counters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the counters up to date until it is dropped.
    pub(crate) async fn count(self) {
        let (state, mut cursor) = self.store.subscribe();
        self.counters().follow_services(&state);
        drop(state);

        while let Some(update) = cursor.next().await {
            let mut counters = self.counters();
            match update {
                FeedItem::Resync(state) => counters.follow_services(&state),
                FeedItem::Commits(commits, _) => {
                    let changes = commits.iter().flat_map(|commit| &commit.changes);
                    changes.for_each(|change| counters.observe(change));
                }
            }
        }
    }

    fn failures(&self) -> MutexGuard<'_, BTreeMap<WebhookId, Failures>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notifies the webhooks while this manager is the leader, until the future is dropped.
    pub(crate) async fn notify(self) {
        let mut pending = BTreeMap::<WebhookId, PendingNotifications>::new();
        loop {
            tokio::time::sleep(PERIOD).await;

            let webhooks = self.store.state().webhooks().clone();
            let is_leader = self.store.leadership().is_some();
            pending.retain(|id, _| is_leader && webhooks.contains(*id));
            self.failures().retain(|id, _| is_leader && webhooks.contains(*id));
            if !is_leader || webhooks.is_empty() {
                continue;
            }

            let mut current = self.problems();
            current.truncate(PROBLEMS_MAX);
            let keys = current.iter().map(problems::key).collect();
            let now = clock::now();

            let mut deliveries = Vec::new();
            for webhook in webhooks.iter() {
                let due = pending.entry(webhook.id).or_default().due(webhook, &keys, now);
                let is_backing_off =
                    self.failures().get(&webhook.id).is_some_and(|failed| failed.next > now);
                if !is_backing_off && let Some(due) = due {
                    deliveries.push(self.deliver(webhook, &current, due));
                }
            }
            join_all(deliveries).await;
        }
    }

    /// Sends a report and records the outcome. `due` holds the keys of the problems to report as
    /// open.
    async fn deliver(&self, webhook: &Webhook, current: &[pb::Problem], due: BTreeSet<String>) {
        let body = build_report(&self.store.state(), &webhook.reported, current, &due);

        // If a write fails, the report is sent again, which is better than losing one.
        match Box::pin(send(webhook, &body)).await {
            Ok(()) => {
                self.failures().remove(&webhook.id);
                let record = |draft: &mut _| webhook::delivered(draft, webhook.id, due);
                let _repeated = self.store.write(record).await;
            }
            Err(error) => {
                if self.count_failure(webhook, error) && !webhook.is_failing {
                    let record = |draft: &mut _| webhook::set_failing(draft, webhook.id, true);
                    let _repeated = self.store.write(record).await;
                }
            }
        }
    }

    /// Schedules the next attempt, and returns whether the webhook's failures are now a problem.
    fn count_failure(&self, webhook: &Webhook, error: DeliveryError) -> bool {
        let mut by_webhook = self.failures();
        let now = clock::now();
        let failures = by_webhook.entry(webhook.id).or_insert_with(|| {
            let webhook = &webhook.annotations.name;
            let error = &error.message;
            tracing::warn!(webhook, error, "cannot deliver a webhook; retrying");
            Failures::default()
        });
        failures.add(error, now);
        failures.is_problem(now)
    }
}

fn url_of(webhook: &Webhook) -> Result<Url, String> {
    String::from_utf8_lossy(webhook.url.expose()).parse()
}

async fn send(webhook: &Webhook, report: &Value) -> Result<(), DeliveryError> {
    let body = if webhook.is_text_only {
        json!({"text": report["text"]}).to_string()
    } else {
        report.to_string()
    };
    url_of(webhook).map_err(unanswered)?.post(body, None).await
}

/// Returns the message of a failed test, with the usual fix for a rejected payload.
fn with_hint(webhook: &Webhook, error: DeliveryError) -> String {
    match error.status {
        Some(400 | 422) if !webhook.is_text_only => format!(
            "{}\nhint: if the receiver rejects unknown fields, remove the webhook and add it with \
             --payload text",
            error.message
        ),
        _ => error.message,
    }
}

/// Neutralizes markup and mentions, which chat services would interpret in user-chosen names.
fn escape_markup(text: &str) -> String {
    let plain = |c| match c {
        '<' | '[' => '(',
        '>' | ']' => ')',
        '@' | '`' | '*' | '&' => '_',
        c if char::is_control(c) => ' ',
        c => c,
    };
    text.chars().map(plain).collect()
}

/// Builds the notification for a change from the problems `before` to the problems `after`.
fn build_report(
    state: &State,
    before: &BTreeSet<String>,
    current: &[pb::Problem],
    after: &BTreeSet<String>,
) -> Value {
    let open: Vec<_> =
        current.iter().filter(|problem| after.contains(&problems::key(problem))).collect();
    let is_new = |problem: &pb::Problem| !before.contains(&problems::key(problem));
    let resolved: Vec<_> = before.difference(after).collect();

    let mut text = format!("swarmd: {} open problem(s)", after.len());
    for problem in open.iter().filter(|problem| is_new(problem)) {
        let severity = if problem.critical { "CRITICAL" } else { "Warning" };
        text += &format!("\n{severity}: {}", escape_markup(&problem.message));
    }
    text.extend(resolved.iter().map(|key| format!("\nResolved: {}", escape_markup(key))));
    let text: String = text.chars().take(TEXT_CHARS_MAX).collect();

    let to_json = |problem: &&pb::Problem| {
        json!({
            "key": problems::key(problem),
            "kind": problem.kind,
            "severity": if problem.critical { "critical" } else { "warning" },
            "object_kind": problem.object_kind,
            "object_name": problem.object_name,
            "message": problem.message,
            "hint": problem.hint,
            "new": is_new(problem),
        })
    };
    json!({
        "cluster": state.cluster().map(|cluster| cluster.id.to_string()),
        "text": text,
        // Slack reads `text`, and Discord reads `content`.
        "content": text,
        "problems": open.iter().map(to_json).collect::<Vec<_>>(),
        "resolved": resolved,
    })
}

#[tonic::async_trait]
impl rpc::v1::alerts_server::Alerts for Alerts {
    async fn list_problems(
        &self,
        _: Request<pb::ListProblemsRequest>,
    ) -> Reply<pb::ListProblemsResponse> {
        let mut problems = self.problems();
        let omitted =
            u32::try_from(problems.len().saturating_sub(PROBLEMS_MAX)).unwrap_or(u32::MAX);
        problems.truncate(PROBLEMS_MAX);
        Ok(Response::new(pb::ListProblemsResponse { problems, omitted }))
    }

    async fn add_webhook(
        &self,
        request: Request<pb::AddWebhookRequest>,
    ) -> Reply<pb::WebhookResponse> {
        let request = request.into_inner();
        request.url.parse::<Url>().map_err(Status::invalid_argument)?;
        let add = |draft: &mut _| webhook::add(draft, &request, &mut SystemEntropy);
        self.control.edit(add).await?;
        Ok(Response::new(pb::WebhookResponse {}))
    }

    async fn remove_webhook(
        &self,
        request: Request<pb::WebhookRequest>,
    ) -> Reply<pb::WebhookResponse> {
        let remove = |draft: &mut _| webhook::remove(draft, &request.get_ref().name);
        self.control.edit(remove).await?;
        Ok(Response::new(pb::WebhookResponse {}))
    }

    async fn test_webhook(
        &self,
        request: Request<pb::WebhookRequest>,
    ) -> Reply<pb::WebhookResponse> {
        let state = self.control.read().await?;
        let webhook = webhook::find(&state, &request.get_ref().name).or_status()?;

        let mut current = self.problems();
        current.truncate(PROBLEMS_MAX);
        let keys = current.iter().map(problems::key).collect();
        let body = build_report(&state, &BTreeSet::new(), &current, &keys);
        let sent = Box::pin(send(webhook, &body)).await;
        sent.map_err(|error| Status::failed_precondition(with_hint(webhook, error)))?;

        // The receiver works again, so a waiting report need not wait for its retry.
        self.failures().remove(&webhook.id);
        if webhook.is_failing {
            let record = |draft: &mut _| webhook::set_failing(draft, webhook.id, false);
            self.control.edit(record).await?;
        }
        Ok(Response::new(pb::WebhookResponse {}))
    }

    async fn list_webhooks(
        &self,
        _: Request<pb::ListWebhooksRequest>,
    ) -> Reply<pb::ListWebhooksResponse> {
        let state = self.control.read().await?;
        let summary = |webhook: &Arc<Webhook>| pb::WebhookSummary {
            name: webhook.annotations.name.clone(),
            origin: url_of(webhook).map(|url| url.origin()).unwrap_or_default(),
            delay_secs: webhook.delay.as_secs(),
            error: self
                .failures()
                .get(&webhook.id)
                .map(|failed| failed.message.clone())
                .unwrap_or_default(),
            is_text_only: webhook.is_text_only,
        };
        let webhooks = state.webhooks().by_name_prefix("").map(summary).collect();
        Ok(Response::new(pb::ListWebhooksResponse { webhooks }))
    }
}
