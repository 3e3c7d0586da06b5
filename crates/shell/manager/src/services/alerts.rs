//! Serves `swarm.v1.Alerts`, and notifies webhooks when the list of problems changes.
//!
//! Problems are computed on demand. [`monitoring::notifier`] decides when a report is due,
//! `delivery` runs that for each webhook, and `channels` sends the reports.

mod channels;
mod delivery;
mod email;
mod message;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use control::image::newer::ImageChecks;
use monitoring::counters::Counters;
use monitoring::filters;
use monitoring::mutes;
use monitoring::notifier::{PROBLEMS_MAX, Report};
use monitoring::problems;
use monitoring::problems::Managers;
use monitoring::webhook;
use monitoring::webhook::{DeliveryError, Failures};
use raft_store::clock;
use raft_store::entropy::SystemEntropy;
use raft_store::health;
use raft_store::offload::blocking_if_large;
use raft_store::quorum::Quorum;
use raft_store::{FeedItem, ReplicatedStore};
use tonic::{Request, Response, Status};
use types::NodeId;
use types::id::WebhookId;
use types::webhook::{Channel, Webhook};
use wire::swarm::v1 as pb;

use crate::external_url::POST_TIMEOUT;
use crate::services::control_api::ControlApi;
use crate::services::control_api::access::principal;
use crate::services::control_api::status::OrStatus;
use crate::services::observations::Observations;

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
    image_checks: Arc<Mutex<ImageChecks>>,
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
            image_checks: Arc::default(),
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

        // Other managers learn this by polling, but this manager's own report lacks it.
        let divergence = self.store.diverged_since().map(health::Problem::StateDiverged);
        problems.extend(divergence.map(|problem| (self.node_id, (&problem).into())));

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

    /// Returns the leader's checks for newer images. The node carries them out.
    pub fn image_checks(&self) -> MutexGuard<'_, ImageChecks> {
        self.image_checks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the message of a failed test, with the usual fix for a rejected payload.
fn with_hint(webhook: &Webhook, error: DeliveryError) -> String {
    match error.status {
        Some(400 | 422) if webhook.channel == Channel::Json && !webhook.is_text_only => format!(
            "{}\nhint: if the receiver rejects unknown fields, remove the webhook and add it with \
             --payload text",
            error.message
        ),
        _ => error.message,
    }
}

impl rpc::v1::alerts_server::Alerts for Alerts {
    async fn list_problems(
        &self,
        _: Request<pb::ListProblemsRequest>,
    ) -> Reply<pb::ListProblemsResponse> {
        let principal = principal(&self.store.state())?;
        let mut problems = self.problems();
        problems.retain(|problem| principal.may_see_problem(problem));

        let omitted =
            u32::try_from(problems.len().saturating_sub(PROBLEMS_MAX)).unwrap_or(u32::MAX);
        problems.truncate(PROBLEMS_MAX);

        let state = self.store.state();
        let muted = |problem: &pb::Problem| {
            let remaining = mutes::remaining(&state, problem, clock::now())?;
            Some((problems::key(problem), remaining.as_secs()))
        };
        let muted_secs = problems.iter().filter_map(muted).collect();
        Ok(Response::new(pb::ListProblemsResponse { problems, omitted, muted_secs }))
    }

    async fn mute_problem(
        &self,
        request: Request<pb::MuteProblemRequest>,
    ) -> Reply<pb::MuteResponse> {
        let open = self.problems();
        let mute = |draft: &mut _| mutes::mute(draft, request.get_ref(), &open, clock::now());
        let key = self.control.edit(mute).await?.into_inner();
        Ok(Response::new(pb::MuteResponse { key }))
    }

    async fn unmute_problem(
        &self,
        request: Request<pb::UnmuteProblemRequest>,
    ) -> Reply<pb::MuteResponse> {
        let unmute = |draft: &mut _| mutes::unmute(draft, &request.get_ref().problem, clock::now());
        let key = self.control.edit(unmute).await?.into_inner();
        Ok(Response::new(pb::MuteResponse { key }))
    }

    async fn list_newer_images(
        &self,
        _: Request<pb::ListNewerImagesRequest>,
    ) -> Reply<pb::ListNewerImagesResponse> {
        let state = self.control.read().await?;
        Ok(Response::new(self.image_checks().list(&state)))
    }

    async fn add_webhook(
        &self,
        request: Request<pb::AddWebhookRequest>,
    ) -> Reply<pb::WebhookResponse> {
        let request = request.into_inner();
        channels::check(&request).map_err(Status::invalid_argument)?;
        let add = |draft: &mut _| webhook::add(draft, &request, &mut SystemEntropy);
        self.control.edit(add).await?;
        Ok(Response::new(pb::WebhookResponse::default()))
    }

    async fn remove_webhook(
        &self,
        request: Request<pb::WebhookRequest>,
    ) -> Reply<pb::WebhookResponse> {
        let remove = |draft: &mut _| webhook::remove(draft, &request.get_ref().name);
        self.control.edit(remove).await?;
        Ok(Response::new(pb::WebhookResponse::default()))
    }

    async fn test_webhook(
        &self,
        request: Request<pb::WebhookRequest>,
    ) -> Reply<pb::WebhookResponse> {
        let state = self.control.read().await?;
        let webhook = webhook::find(&state, &request.get_ref().name).or_status()?;

        let mut current = filters::select(&state, webhook, &self.problems(), clock::now());
        current.truncate(PROBLEMS_MAX);
        let report = Report::of_all(current);
        let message = message::Message::new(&state, self.node_id, &report);
        let sent = Box::pin(channels::send(webhook, &message, POST_TIMEOUT)).await;
        let answer =
            sent.map_err(|error| Status::failed_precondition(with_hint(webhook, error)))?;

        // The receiver works again, so a waiting report need not wait for its retry.
        self.failures().remove(&webhook.id);
        if webhook.is_failing {
            let record = |draft: &mut _| webhook::set_failing(draft, webhook.id, false);
            self.control.edit(record).await?;
        }
        Ok(Response::new(pb::WebhookResponse { answer }))
    }

    async fn list_webhooks(
        &self,
        _: Request<pb::ListWebhooksRequest>,
    ) -> Reply<pb::ListWebhooksResponse> {
        let state = self.control.read().await?;
        let summary = |webhook: &Arc<Webhook>| pb::WebhookSummary {
            name: webhook.annotations.name.clone(),
            origin: channels::origin(webhook).unwrap_or_default(),
            delay_secs: webhook.delay.as_secs(),
            error: self
                .failures()
                .get(&webhook.id)
                .map(|failed| failed.message.clone())
                .unwrap_or_default(),
            is_text_only: webhook.is_text_only,
            channel: Some((&webhook.channel).into()),
            stacks: webhook.filter.stacks.clone(),
            is_critical_only: webhook.filter.is_critical_only,
            unmatched_stacks: filters::unmatched(&state, &webhook.filter),
        };
        let webhooks = state.webhooks().by_name_prefix("").map(summary).collect();
        Ok(Response::new(pb::ListWebhooksResponse { webhooks }))
    }
}
