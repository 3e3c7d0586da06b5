//! Webhooks, which are notified when the list of problems changes.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::id::WebhookId;
use crate::meta::{Annotations, Meta};
use crate::secret::SecretBytes;

/// A URL that the leader posts problems to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Webhook {
    /// ID.
    pub id: WebhookId,
    /// Version and timestamps.
    pub meta: Meta,
    /// Its name.
    pub annotations: Annotations,
    /// The URL. It is treated as a secret, because chat services put the credential into its path.
    pub url: SecretBytes,
    /// How long a problem must last, or be gone, before that is reported.
    pub delay: Duration,
    /// The keys of the problems in the last delivered report, so that a new leader repeats none.
    pub reported: BTreeSet<String>,
    /// Whether the payload has only the field `text`, for receivers that reject unknown fields.
    pub is_text_only: bool,
    /// Whether several deliveries in a row have failed. It is stored so that every manager lists
    /// the problem.
    pub is_failing: bool,
}
