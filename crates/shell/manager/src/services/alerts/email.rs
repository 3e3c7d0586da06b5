//! Sends reports through a mail server.

use std::str::FromStr;
use std::time::Duration;

use http::uri::Authority;
use lettre::message::header::ContentType;
use lettre::message::{Mailbox, MessageBuilder};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::{self, AsyncSmtpTransportBuilder};
use lettre::{AsyncSmtpTransport, AsyncTransport, Tokio1Executor};
use monitoring::webhook::DeliveryError;
use raft_store::entropy::SystemEntropy;
use types::Entropy;
use types::webhook::Email;

use super::message::{Message, one_line};
use crate::external_url::unanswered;

/// The pause after a permanent error. Providers lock accounts after repeated failed logins.
const REJECTED_PAUSE: Duration = Duration::from_secs(15 * 60);

type Transport = AsyncSmtpTransport<Tokio1Executor>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encryption {
    StartTls,
    Tls,
    None,
}

/// The address of a mail server.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MailServer {
    encryption: Encryption,
    host: String,
    port: u16,
}

impl FromStr for MailServer {
    type Err = String;

    /// No error quotes the text, which may have a password.
    fn from_str(text: &str) -> Result<Self, String> {
        const EXPECTED: &str = "expected the mail server as HOST[:PORT], smtps://HOST[:PORT] or \
                                smtp+insecure://HOST[:PORT]";
        if text.contains('@') {
            return Err(format!(
                "{EXPECTED}\nhint: give the login with --user and --password-stdin"
            ));
        }

        let (scheme, rest) = text.split_once("://").unwrap_or(("smtp", text));
        let authority: Authority = rest.trim_end_matches('/').parse().map_err(|_| EXPECTED)?;
        let port = authority.port_u16();
        let has_invalid_port = port.is_none() && authority.as_str() != authority.host();
        if authority.host().is_empty() || has_invalid_port {
            return Err(EXPECTED.to_owned());
        }

        let (encryption, default_port) = match (scheme, port) {
            ("smtps", _) | ("smtp", Some(smtp::SUBMISSIONS_PORT)) => {
                (Encryption::Tls, smtp::SUBMISSIONS_PORT)
            }
            ("smtp", _) => (Encryption::StartTls, smtp::SUBMISSION_PORT),
            ("smtp+insecure", _) => (Encryption::None, smtp::SMTP_PORT),
            _ => return Err(EXPECTED.to_owned()),
        };
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        Ok(Self { encryption, host, port: port.unwrap_or(default_port) })
    }
}

impl MailServer {
    /// Sends one mail to all recipients. The caller sets the timeout.
    pub(super) async fn send(
        &self,
        account: &Email,
        password: &str,
        message: &Message<'_>,
    ) -> Result<(), DeliveryError> {
        // Spam filters distrust the library's defaults for these names, which are `localhost`.
        let domain = mailbox(&account.from).map_err(unanswered)?.email.domain().to_owned();
        let mail = addressed(account)
            .map_err(unanswered)?
            .message_id(Some(format!("<{:016x}.swarmd@{domain}>", SystemEntropy.next_u64())))
            .subject(message.subject())
            .header(ContentType::TEXT_PLAIN)
            .body(message.plain_text())
            .map_err(|error| unanswered(error.to_string()))?;

        let failed = |error| self.describe_failure(&error, password);
        let mut builder = self.transport().map_err(failed)?.hello_name(ClientId::Domain(domain));
        if !account.user.is_empty() {
            builder =
                builder.credentials(Credentials::new(account.user.clone(), password.to_owned()));
        }
        let transport: Transport = builder.port(self.port).build();
        transport.send(mail).await.map(drop).map_err(failed)
    }

    fn transport(&self) -> Result<AsyncSmtpTransportBuilder, smtp::Error> {
        match self.encryption {
            Encryption::StartTls => Transport::starttls_relay(&self.host),
            Encryption::Tls => Transport::relay(&self.host),
            Encryption::None => Ok(Transport::builder_dangerous(&self.host)),
        }
    }

    fn describe_failure(&self, error: &smtp::Error, password: &str) -> DeliveryError {
        let mut cause = one_line(&error.to_string());
        if !password.is_empty() {
            cause = cause.replace(password, "(hidden)");
        }
        DeliveryError {
            message: format!(
                "cannot send mail through {}, port {}: {cause:.300}",
                self.host, self.port
            ),
            status: None,
            retry_after: error.is_permanent().then_some(REJECTED_PAUSE),
        }
    }
}

/// Rejects invalid addresses, and a password that would be sent unencrypted.
pub(super) fn check(server: &MailServer, account: &Email) -> Result<(), String> {
    if server.encryption == Encryption::None && !account.user.is_empty() {
        return Err("a login needs an encrypted connection, which smtp+insecure is not".to_owned());
    }
    addressed(account).map(drop)
}

fn addressed(account: &Email) -> Result<MessageBuilder, String> {
    let from = lettre::Message::builder().from(mailbox(&account.from)?);
    account.to.iter().try_fold(from, |mail, recipient| Ok(mail.to(mailbox(recipient)?)))
}

fn mailbox(text: &str) -> Result<Mailbox, String> {
    text.trim().parse().map_err(|_| format!("{text:?} is not an e-mail address"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_reached_with_tls_unless_its_scheme_says_otherwise() {
        for (text, encryption, host, port) in [
            ("mail.test", Encryption::StartTls, "mail.test", 587),
            ("smtp://mail.test:25/", Encryption::StartTls, "mail.test", 25),
            ("mail.test:465", Encryption::Tls, "mail.test", 465),
            ("smtps://[::1]", Encryption::Tls, "::1", 465),
            ("smtp+insecure://relay", Encryption::None, "relay", 25),
        ] {
            assert_eq!(text.parse(), Ok(MailServer { encryption, host: host.to_owned(), port }));
        }

        for text in ["", ":25", "a:99999", "a:smtp", "https://a", "a/b", "smtp://me:hunter2@a"] {
            assert!(!text.parse::<MailServer>().unwrap_err().contains("hunter2"));
        }
    }
}
