//! Webhooks, and the pauses after their deliveries fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Draft, Key, Kind, State};
use control_base::crud;
use control_base::error::ControlError;
use types::id::WebhookId;
use types::webhook::{Channel, Webhook};
use types::{Annotations, Entropy, Meta, SecretBytes, Timestamp};
use wire::swarm::v1 as pb;

type Result<T> = std::result::Result<T, ControlError>;

/// Maximum number of webhooks in a cluster.
const WEBHOOKS_MAX: usize = 10;
const URL_BYTES_MAX: usize = 2_048;
const RECIPIENTS_MAX: usize = 20;
const LOGIN_BYTES_MAX: usize = 1_024;
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_secs(5);
const DELAY_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The pause after the first failed delivery.
const FIRST_PAUSE: Duration = Duration::from_secs(5);

/// The longest pause while a receiver is unreachable or overloaded.
const PAUSE_MAX: Duration = Duration::from_secs(5 * 60);

/// The longest pause while a receiver rejects the request itself.
const REJECTED_PAUSE_MAX: Duration = Duration::from_secs(3_600);

/// The longest pause that a receiver may ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(24 * 3_600);

/// This many consecutive failures make a webhook a problem.
const FAILURES_MIN: u32 = 3;

/// Finds a webhook by name.
pub fn find<'a>(state: &'a State, name: &str) -> Result<&'a Arc<Webhook>> {
    let found = state.webhooks().by_name(name).next();
    found.ok_or_else(|| ControlError::not_found(Kind::Webhook, name))
}

/// Adds a webhook whose URL the caller has parsed.
pub fn add(
    draft: &mut Draft,
    request: &pb::AddWebhookRequest,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    access::users::check_name(Kind::Webhook, &request.name)?;
    let delay = Duration::from_secs(request.delay_secs);
    let is_full = draft.state().webhooks().len() >= WEBHOOKS_MAX;
    if is_full || delay > DELAY_MAX || request.url.len() > URL_BYTES_MAX {
        return Err(ControlError::Argument(format!(
            "a cluster can have {WEBHOOKS_MAX} webhooks, each with a URL of up to {URL_BYTES_MAX} \
             bytes and a delay of up to 24 hours"
        )));
    }

    let webhook = Webhook {
        id: WebhookId::random(entropy),
        meta: Meta::default(),
        annotations: Annotations::named(&request.name),
        url: SecretBytes::new(request.url.as_bytes()),
        delay,
        reported: BTreeSet::new(),
        is_text_only: request.is_text_only,
        is_failing: false,
        channel: channel_of(request)?,
        password: SecretBytes::new(request.password.as_bytes()),
        filter: super::filters::from_request(draft.state(), request)?,
    };
    crud::run(draft, Action::Create(webhook.into()))
}

fn channel_of(request: &pb::AddWebhookRequest) -> Result<Channel> {
    let channel = Channel::try_from(request.channel.clone().unwrap_or_default())
        .map_err(|error| ControlError::Argument(error.to_string()))?;

    let mut texts = vec![&request.password];
    if let Channel::Email(email) = &channel {
        texts.extend(email.to.iter().chain([&email.from, &email.user]));
    }
    let is_invalid =
        |text: &&String| text.len() > LOGIN_BYTES_MAX || text.contains(char::is_control);
    if texts.iter().any(is_invalid) {
        return Err(ControlError::Argument(format!(
            "an address, user, password or token must be one line of up to {LOGIN_BYTES_MAX} bytes"
        )));
    }

    let why = match &channel {
        Channel::Json | Channel::Heartbeat if !request.password.is_empty() => {
            "only e-mail and ntfy take a password".to_owned()
        }
        Channel::Heartbeat if request.delay_secs < HEARTBEAT_INTERVAL_MIN.as_secs() => {
            format!("the interval of a heartbeat must be at least {HEARTBEAT_INTERVAL_MIN:?}")
        }
        Channel::Email(email) if !(1..=RECIPIENTS_MAX).contains(&email.to.len()) => {
            format!("e-mail needs 1 to {RECIPIENTS_MAX} recipients")
        }
        _ => return Ok(channel),
    };
    Err(ControlError::Argument(why))
}

/// Removes a webhook.
pub fn remove(draft: &mut Draft, name: &str) -> Result<()> {
    let id = find(draft.state(), name)?.id;
    crud::remove(draft, Key::Webhook(id))
}

/// Records the problems that were reported to a webhook, unless it has been removed.
pub fn delivered(draft: &mut Draft, id: WebhookId, reported: BTreeSet<String>) -> Result<()> {
    let Some(old) = draft.state().webhooks().get(id) else {
        return Ok(());
    };
    let new = Webhook { reported, is_failing: false, ..Webhook::clone(old) };
    crud::run(draft, Action::Update(new.into()))
}

/// Records whether the deliveries to a webhook fail.
pub fn set_failing(draft: &mut Draft, id: WebhookId, is_failing: bool) -> Result<()> {
    let stored = draft.state().webhooks().get(id);
    let Some(old) = stored.filter(|old| old.is_failing != is_failing) else {
        return Ok(());
    };
    let new = Webhook { is_failing, ..Webhook::clone(old) };
    crud::run(draft, Action::Update(new.into()))
}

/// Why a delivery failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeliveryError {
    /// The cause, without the secret part of the URL.
    pub message: String,
    /// The receiver's HTTP status, if it answered.
    pub status: Option<u16>,
    /// How long the receiver asked to wait.
    pub retry_after: Option<Duration>,
}

/// The consecutive failures of a webhook. A new leader forgets them, and tries at once.
#[derive(Debug, Clone, Default)]
pub struct Failures {
    count: u32,
    /// The time of the next attempt.
    pub next: Timestamp,
    /// The cause of the last failure.
    pub message: String,
}

impl Failures {
    /// Counts a failure, and doubles the pause before the next attempt.
    pub fn add(&mut self, error: DeliveryError, now: Timestamp) {
        // Chat services restrict senders that keep posting to a webhook that they reject.
        let limit = match error.status {
            None | Some(408 | 429 | 500..) => PAUSE_MAX,
            Some(_) => REJECTED_PAUSE_MAX,
        };
        let backoff = FIRST_PAUSE.saturating_mul(1 << self.count.min(16));
        let asked = error.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        *self = Self {
            count: self.count.saturating_add(1),
            next: now.plus(backoff.min(limit).max(asked)),
            message: error.message,
        };
    }

    /// Whether the failures are a problem of the cluster: they last, or no retry follows soon.
    pub fn is_problem(&self, now: Timestamp) -> bool {
        self.count >= FAILURES_MIN || self.next.since(now) > PAUSE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the pauses after each of twelve failures, in seconds.
    fn pauses(status: Option<u16>, retry_after_secs: Option<u64>) -> Vec<u64> {
        let error = DeliveryError {
            status,
            retry_after: retry_after_secs.map(Duration::from_secs),
            ..DeliveryError::default()
        };
        let mut failures = Failures::default();
        let pause = |n| {
            failures.add(error.clone(), Timestamp::ZERO);
            let is_expected = n >= 3 || retry_after_secs.is_some();
            assert_eq!(failures.is_problem(Timestamp::ZERO), is_expected);
            failures.next.secs()
        };
        (1..=12).map(pause).collect()
    }

    #[test]
    fn retries_back_off_and_honor_retry_after() {
        assert_eq!(pauses(None, None)[..8], [5, 10, 20, 40, 80, 160, 300, 300]);
        assert_eq!(pauses(Some(503), None), pauses(None, None));
        assert_eq!(pauses(Some(404), None)[9..], [2_560, 3_600, 3_600]);
        assert_eq!(pauses(Some(429), Some(600)), [600; 12]);
        assert_eq!(pauses(Some(429), Some(u64::MAX)), [86_400; 12]);
    }
}
