//! Webhooks, and when they are notified of changes to the list of problems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Draft, Key, Kind, State};
use types::id::WebhookId;
use types::webhook::Webhook;
use types::{Annotations, Entropy, Meta, SecretBytes, Timestamp};
use wire::swarm::v1 as pb;

use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// Maximum number of webhooks in a cluster.
const WEBHOOKS_MAX: usize = 10;
const URL_BYTES_MAX: usize = 2_048;
const DELAY_MAX: Duration = Duration::from_secs(24 * 3_600);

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
    crud::require_level(draft.state(), types::level::WEBHOOKS, "a webhook")?;
    crate::access::users::check_name(Kind::Webhook, &request.name)?;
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
    };
    crud::run(draft, Action::Create(webhook.into()))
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
    let new = Webhook {
        reported,
        ..Webhook::clone(old)
    };
    crud::run(draft, Action::Update(new.into()))
}

/// Tracks, for one webhook, when each problem appeared or disappeared that the webhook has not been
/// notified of. A new leader starts these timers again, which only delays a notification.
#[derive(Debug, Default)]
pub struct PendingNotifications(BTreeMap<Difference, Timestamp>);

/// The key of a problem, and whether it has begun or ended.
type Difference = (String, bool);

impl PendingNotifications {
    /// Returns the new set of reported problem keys if a notification is due. A problem enters or
    /// leaves the set once it has been present or absent for the webhook's delay.
    pub fn due(
        &mut self,
        webhook: &Webhook,
        current: &BTreeSet<String>,
        now: Timestamp,
    ) -> Option<BTreeSet<String>> {
        let differing = webhook.reported.symmetric_difference(current);
        let since = |key: &String| {
            let difference = (key.clone(), current.contains(key));
            let since = self.0.get(&difference).copied().unwrap_or(now);
            (difference, since)
        };
        self.0 = differing.map(since).collect();
        let due = self
            .0
            .iter()
            .filter(|(_, since)| now.since(**since) >= webhook.delay);
        let due: BTreeSet<_> = due.map(|((key, _), _)| key.clone()).collect();
        (!due.is_empty()).then(|| &webhook.reported ^ &due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notification_is_due_after_the_delay_and_until_it_is_delivered() {
        let mut webhook = Webhook {
            id: WebhookId::MIN,
            meta: Meta::default(),
            annotations: Annotations::named("chat"),
            url: SecretBytes::default(),
            delay: Duration::from_secs(30),
            reported: BTreeSet::new(),
        };
        let keys = |text: &str| text.chars().map(String::from).collect::<BTreeSet<_>>();
        let mut pending = PendingNotifications::default();
        for (secs, current, due, is_delivered) in [
            (0, "ab", None, false),
            (20, "a", None, false),
            (30, "ab", Some("a"), false),
            (35, "ab", Some("a"), true),
            (40, "", None, false),
            (69, "", None, false),
            (70, "", Some(""), true),
            (200, "", None, false),
        ] {
            let found = pending.due(&webhook, &keys(current), Timestamp::from_secs(secs));
            assert_eq!(found, due.map(keys), "at {secs}");
            if is_delivered {
                webhook.reported = found.unwrap();
            }
        }
    }
}
