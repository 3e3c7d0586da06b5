//! `alert email`, `alert ntfy` and `alert heartbeat`. The cluster stores all of them as webhooks.

use std::time::Duration;

use clap::{Args, Subcommand};
use types::webhook::{self, Channel};
use wire::swarm::v1::{AddWebhookRequest, AlertChannelKind};

use super::{FilterArgs, Manage, add_request, manage, read_secret};
use crate::client::Client;
use crate::error::Result;
use crate::parse::scalar;

/// The arguments that e-mail and ntfy share.
#[derive(Debug, Args)]
pub(crate) struct Receiver {
    /// How long a problem must last, or be gone, before that is reported
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = scalar::duration)]
    delay: Duration,
    #[command(flatten)]
    filter: FilterArgs,
    /// Name of the receiver
    name: String,
}

/// Commands about e-mail.
#[derive(Debug, Subcommand)]
pub(crate) enum Email {
    /// Send alerts by e-mail
    Add {
        /// Mail server: `HOST[:PORT]` for STARTTLS, smtps://HOST for TLS, or smtp+insecure://HOST
        #[arg(long, value_name = "SERVER")]
        server: String,
        /// Address of the sender
        #[arg(long, value_name = "ADDRESS")]
        from: String,
        /// User at the mail server
        #[arg(long, value_name = "USER", requires = "password_stdin")]
        user: Option<String>,
        /// Read the user's password from standard input
        #[arg(long, requires = "user")]
        password_stdin: bool,
        #[command(flatten)]
        receiver: Receiver,
        /// Addresses of the recipients
        #[arg(value_name = "ADDRESS", required = true, value_delimiter = ',')]
        to: Vec<String>,
    },
    #[command(flatten)]
    Manage(Manage),
}

/// Commands about ntfy.
#[derive(Debug, Subcommand)]
pub(crate) enum Ntfy {
    /// Publish alerts to a topic
    Add {
        /// Read an access token of ntfy from standard input
        #[arg(long)]
        token_stdin: bool,
        #[command(flatten)]
        receiver: Receiver,
        /// The URL of the topic, or "-" to read it from standard input
        url: String,
    },
    #[command(flatten)]
    Manage(Manage),
}

/// Commands about heartbeats.
#[derive(Debug, Subcommand)]
pub(crate) enum Heartbeat {
    /// Call a URL for as long as the cluster has a leader
    Add {
        /// Time between two calls
        #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = scalar::duration)]
        interval: Duration,
        /// Name of the receiver
        name: String,
        /// The URL that gets a GET request, or "-" to read it from standard input
        url: String,
    },
    #[command(flatten)]
    Manage(Manage),
}

impl Email {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Manage(command) => manage(client, command, Some(AlertChannelKind::Email)).await,
            Self::Add { server, from, user, password_stdin, receiver, mut to } => {
                let mut request =
                    receiver.filter.apply(add_request(receiver.name, server, receiver.delay)?);
                if password_stdin {
                    request.password = read_secret("password")?;
                }

                // "a@example.com, b@example.com" leaves an empty item after the comma.
                to.retain(|address| !address.is_empty());
                let account = webhook::Email { from, to, user: user.unwrap_or_default() };
                add(client, request, &Channel::Email(account)).await
            }
        }
    }
}

impl Ntfy {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Manage(command) => manage(client, command, Some(AlertChannelKind::Ntfy)).await,
            Self::Add { token_stdin, receiver, url } => {
                let mut request =
                    receiver.filter.apply(add_request(receiver.name, url, receiver.delay)?);
                if token_stdin {
                    request.password = read_secret("token")?;
                }
                add(client, request, &Channel::Ntfy).await
            }
        }
    }
}

impl Heartbeat {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Manage(command) => {
                manage(client, command, Some(AlertChannelKind::Heartbeat)).await
            }
            Self::Add { interval, name, url } => {
                add(client, add_request(name, url, interval)?, &Channel::Heartbeat).await
            }
        }
    }
}

/// Returns the subcommand of `alert` that adds receivers of this kind.
pub(super) fn name(kind: AlertChannelKind) -> &'static str {
    match kind {
        AlertChannelKind::Json => "webhook",
        AlertChannelKind::Ntfy => "ntfy",
        AlertChannelKind::Heartbeat => "heartbeat",
        AlertChannelKind::Email => "email",
    }
}

async fn add(client: &Client, request: AddWebhookRequest, channel: &Channel) -> Result<()> {
    super::add(client, AddWebhookRequest { channel: Some(channel.into()), ..request }).await
}
