//! Sends a message in the protocol of its receiver.

use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{Method, Request};
use monitoring::webhook::DeliveryError;
use serde_json::json;
use types::webhook::{Channel, Webhook};
use wire::swarm::v1 as pb;

use super::email::{self, MailServer};
use super::message::Message;
use crate::external_url::{Url, unanswered};

/// ntfy turns a message of more than 4,096 bytes into an attachment.
const NTFY_BYTES_MAX: usize = 4_000;

/// Rejects a URL or an address that no delivery could use.
pub(super) fn check(request: &pb::AddWebhookRequest) -> Result<(), String> {
    let channel = Channel::try_from(request.channel.clone().unwrap_or_default());
    match channel.map_err(|error| error.to_string())? {
        Channel::Email(account) => email::check(&request.url.parse()?, &account),
        Channel::Ntfy if !request.url.parse::<Url>()?.has_path() => {
            Err("the URL has no topic; expected https://HOST/TOPIC".to_owned())
        }
        Channel::Json | Channel::Ntfy | Channel::Heartbeat => request.url.parse::<Url>().map(drop),
    }
}

/// Returns the part of the URL that is not secret.
pub(super) fn origin(webhook: &Webhook) -> Option<String> {
    let url = String::from_utf8_lossy(webhook.url.expose());
    match webhook.channel {
        Channel::Email(_) => Some(url.into_owned()),
        _ => url.parse::<Url>().ok().map(|url| url.origin()),
    }
}

/// Delivers a message. A heartbeat does not include it. Returns the answer of a web server.
pub(super) async fn send(
    webhook: &Webhook,
    message: &Message<'_>,
    mail_timeout: Duration,
) -> Result<String, DeliveryError> {
    let address = String::from_utf8_lossy(webhook.url.expose());
    let password = String::from_utf8_lossy(webhook.password.expose());
    let url = || address.parse::<Url>().map_err(unanswered);

    match &webhook.channel {
        Channel::Json if webhook.is_text_only => {
            url()?.post(json!({"text": message.chat_text()}).to_string(), None).await
        }
        Channel::Json => url()?.post(message.json().to_string(), None).await,
        Channel::Heartbeat => {
            let request = Request::builder().method(Method::GET);
            check_heartbeat(url()?.deliver(request, String::new(), None).await?)
        }
        Channel::Ntfy => {
            let request = Request::builder()
                .method(Method::POST)
                .header(CONTENT_TYPE, "text/plain; charset=utf-8")
                .header("x-title", message.title())
                .header("x-priority", if message.is_critical() { "high" } else { "default" });
            let mut text = message.plain_text();
            text.truncate(text.floor_char_boundary(NTFY_BYTES_MAX));
            let token = (!password.is_empty()).then_some(&*password);
            url()?.deliver(request, text, token).await
        }
        Channel::Email(account) => {
            let server: MailServer = address.parse().map_err(unanswered)?;
            let sent = Box::pin(server.send(account, &password, message));
            let sent = tokio::time::timeout(mail_timeout, sent).await;
            sent.map_err(|_| unanswered(format!("{address} did not answer in time")))??;
            Ok(String::new())
        }
    }
}

/// Healthchecks.io answers with status 200 even if it has not recorded the heartbeat.
fn check_heartbeat(answer: String) -> Result<String, DeliveryError> {
    if !["OK (not found)", "OK (rate limited)"].contains(&answer.as_str()) {
        return Ok(answer);
    }
    let message = format!("the receiver has ignored the heartbeat: {answer}");
    Err(DeliveryError { message, ..DeliveryError::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_to_an_unknown_check_fails() {
        assert!(check_heartbeat("OK".to_owned()).is_ok());
        assert!(check_heartbeat("OK (not found)".to_owned()).is_err());
    }
}
