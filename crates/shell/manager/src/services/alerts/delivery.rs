//! The loops that notify the webhooks. They run on every manager.
//!
//! One loop takes a [`Sample`] of the problems every few seconds. Each webhook has its own task
//! that reacts to the samples, so a receiver that hangs delays no other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::Draft;
use control::ControlError;
use monitoring::filters;
use monitoring::notifier::{Notifier, PROBLEMS_MAX, Report, Role};
use monitoring::webhook;
use monitoring::webhook::Failures;
use raft_store::clock::{self, MonotonicClock};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use types::Timestamp;
use types::id::WebhookId;
use types::webhook::{Channel, Webhook};
use wire::swarm::v1::Problem;

use super::message::Message;
use super::{Alerts, channels};

/// How often a manager checks for problems and for retries that are due.
const PERIOD: Duration = Duration::from_secs(5);

/// Some mail servers delay their greeting on purpose.
const MAIL_TIMEOUT: Duration = Duration::from_secs(60);

struct Sample {
    role: Role,
    problems: Vec<Problem>,
}

impl Alerts {
    /// Notifies the webhooks until the future is dropped.
    pub(crate) async fn notify(self) {
        let samples =
            watch::Sender::new(Arc::new(Sample { role: Role::Follower, problems: Vec::new() }));
        let mut tasks = BTreeMap::new();

        loop {
            self.observations.check_clock();
            sleep(PERIOD).await;

            let webhooks = self.store.state().webhooks().clone();
            tasks.retain(|id, _| webhooks.contains(*id));
            self.failures().retain(|id, _| webhooks.contains(*id));
            for webhook in webhooks.iter() {
                tasks.entry(webhook.id).or_insert_with(|| {
                    let sender = Sender::new(self.clone());
                    AbortOnDropHandle::new(tokio::spawn(
                        sender.run(webhook.id, samples.subscribe()),
                    ))
                });
            }

            if !webhooks.is_empty() {
                samples.send_replace(Arc::new(self.sample()));
            }
        }
    }

    fn sample(&self) -> Sample {
        let mut problems = self.problems();

        let members = self.quorum.members();
        let role =
            if let Some(lost) = problems.iter_mut().find(|problem| problem.kind == "no-quorum") {
                // The others may have a quorum, and only this manager may be cut off.
                let name = self.store.state().node_name(self.node_id);
                lost.message = format!("as manager {name} sees it, {}", lost.message);
                Role::Leaderless
            } else if members.iter().any(|member| member.leader && member.node_id == self.node_id) {
                Role::Leader
            } else {
                Role::Follower
            };
        Sample { role, problems }
    }
}

/// Serves one webhook.
struct Sender {
    alerts: Alerts,
    notifier: Notifier,
    /// A change of the system time must neither hold back nor hasten a report.
    clock: MonotonicClock,
    next_heartbeat: Timestamp,
}

impl Sender {
    fn new(alerts: Alerts) -> Self {
        Self {
            alerts,
            notifier: Notifier::default(),
            clock: MonotonicClock::at(Timestamp::ZERO),
            next_heartbeat: Timestamp::ZERO,
        }
    }

    async fn run(mut self, id: WebhookId, mut samples: watch::Receiver<Arc<Sample>>) {
        let mut role = Role::Follower;
        while samples.changed().await.is_ok() {
            let sample = samples.borrow_and_update().clone();
            let Some(webhook) = self.alerts.store.state().webhooks().get(id).cloned() else {
                continue;
            };

            // A manager in a new role tries at once.
            if std::mem::replace(&mut role, sample.role) != sample.role {
                self.alerts.failures().remove(&id);
            }

            if webhook.channel != Channel::Heartbeat {
                self.report_changes(&webhook, &sample).await;
            } else if role == Role::Leader {
                self.send_heartbeat(&webhook).await;
            }
        }
    }

    async fn report_changes(&mut self, webhook: &Webhook, sample: &Sample) {
        let mut problems =
            filters::select(&self.alerts.store.state(), webhook, &sample.problems, clock::now());
        problems.truncate(PROBLEMS_MAX);

        let now = self.clock.now();
        let is_backing_off =
            self.alerts.failures().get(&webhook.id).is_some_and(|failed| failed.next > now);
        if let Some(report) = self.notifier.due(webhook, sample.role, &problems, now)
            && !is_backing_off
            && self.send(webhook, &report).await
        {
            self.notifier.delivered(report, sample.role);
        }

        if let Some(keys) = self.notifier.unrecorded().cloned() {
            self.record(|draft| webhook::delivered(draft, webhook.id, keys)).await;
        }
    }

    /// Heartbeats do not back off, because a longer pause would look like an outage.
    async fn send_heartbeat(&mut self, webhook: &Webhook) {
        let now = self.clock.now();
        if now < self.next_heartbeat {
            return;
        }

        // Use the sample that is nearest to the end of the interval.
        self.next_heartbeat = now.plus(webhook.delay.saturating_sub(PERIOD / 2));
        if self.send(webhook, &Report::default()).await && webhook.is_failing {
            self.record(|draft| webhook::set_failing(draft, webhook.id, false)).await;
        }
    }

    /// Returns whether the receiver has accepted the report. If not, schedules the next attempt.
    async fn send(&self, webhook: &Webhook, report: &Report) -> bool {
        let message = Message::new(&self.alerts.store.state(), self.alerts.node_id, report);
        let Err(error) = Box::pin(channels::send(webhook, &message, MAIL_TIMEOUT)).await else {
            self.alerts.failures().remove(&webhook.id);
            return true;
        };

        let is_problem = {
            let mut by_webhook = self.alerts.failures();
            let failures = by_webhook.entry(webhook.id).or_insert_with(|| {
                let webhook = &webhook.annotations.name;
                tracing::warn!(
                    webhook,
                    error = error.message,
                    "cannot deliver a webhook; retrying"
                );
                Failures::default()
            });
            failures.add(error, self.clock.now());
            failures.is_problem(self.clock.now())
        };
        if is_problem && !webhook.is_failing {
            self.record(|draft| webhook::set_failing(draft, webhook.id, true)).await;
        }
        false
    }

    /// Tries a write. A disk that hangs must not hold back the report about it.
    async fn record(&self, edit: impl FnOnce(&mut Draft) -> Result<(), ControlError>) {
        let _repeated_later = timeout(PERIOD, Box::pin(self.alerts.store.write(edit))).await;
    }
}
