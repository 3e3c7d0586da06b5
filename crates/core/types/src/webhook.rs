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
}
