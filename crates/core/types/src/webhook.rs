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
    /// What is sent to the URL.
    pub channel: Channel,
    /// The password for a mail server, or the access token for ntfy. It may be empty.
    pub password: SecretBytes,
    /// The problems that it is told about.
    pub filter: Filter,
}

/// Limits the problems that a receiver is told about. The default is all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// Names of stacks, each of which may end in `*`; empty for all.
    pub stacks: Vec<String>,
    /// Whether warnings are left out.
    pub is_critical_only: bool,
}

/// The protocol of a receiver.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Channel {
    /// Reports are posted as JSON.
    #[default]
    Json,
    /// Reports are published to a topic of ntfy.
    Ntfy,
    /// The URL gets no reports. It is requested at intervals of [`Webhook::delay`].
    Heartbeat,
    /// Reports are sent through the mail server at the URL.
    Email(Email),
}

/// The sender and the recipients of e-mail.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Email {
    /// The sender's address.
    pub from: String,
    /// The recipients' addresses.
    pub to: Vec<String>,
    /// The user at the mail server; empty if it needs no login.
    pub user: String,
}

/// Keeps one problem from being reported for a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mute {
    /// The key of the problem.
    pub key: String,
    /// When the mute ends.
    pub until: crate::time::Timestamp,
    /// Whether the problem was critical when it was muted.
    pub is_critical: bool,
}
