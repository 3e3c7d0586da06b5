//! A client of CFSSL's signing API, the protocol of SwarmKit's external CAs.

use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{Request, StatusCode, Uri};
use https_client::{Client, ClientCertificate, Error};
use pki::RootBundle;
use pki::files::NodeCredentials;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use serde_json::Value;
use tokio::time::{Instant, timeout};
use types::cluster::ExternalCa;

/// The timeout for all CAs together. Nodes wait 5 s for their certificates.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(4);

/// The size limit of a CA's response, as in SwarmKit.
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// Longer error messages from a CA are truncated.
const MESSAGE_CHARS_MAX: usize = 200;

/// Tries the CAs in order until one returns a certificate that passes `check`. Each gets an equal
/// share of the remaining time, so that an unresponsive CA does not block the others.
///
/// # Errors
/// Returns the errors of all CAs in one message.
pub(crate) async fn sign(
    authorities: &[&ExternalCa],
    client_credentials: Option<&NodeCredentials>,
    request: &Value,
    check: impl Fn(&str) -> Result<String, String>,
) -> Result<String, String> {
    let deadline = Instant::now() + TOTAL_TIMEOUT;
    let mut failures = Vec::new();

    for (authority, left) in authorities.iter().zip((1..=authorities.len() as u32).rev()) {
        let share = deadline.saturating_duration_since(Instant::now()) / left;
        let call = Box::pin(request_certificate(authority, client_credentials, request));
        let why = match timeout(share, call).await {
            Ok(Ok(answer)) => match check(&answer) {
                Ok(certificate) => return Ok(certificate),
                Err(why) => format!("signed something else than it was asked for: {why}"),
            },
            Ok(Err(why)) => format!("did not sign: {why}"),
            Err(_) => format!("did not answer within {:.1} s", share.as_secs_f64()),
        };
        failures.push(format!("the external authority at {} {why}", authority.url));
    }

    Err(failures.join("; "))
}

async fn request_certificate(
    authority: &ExternalCa,
    client_credentials: Option<&NodeCredentials>,
    request: &Value,
) -> Result<String, Error> {
    let url: Uri = authority.url.parse()?;
    let server = url.authority().ok_or("its address names no host")?;
    let client = client(&authority.ca_cert, client_credentials)?;
    let request = Request::post(url.path_and_query().map_or("/", |path| path.as_str()))
        .header(CONTENT_TYPE, "application/json")
        .body(request.to_string().into())?;
    let (head, body) = client.send(server, request).await?.into_parts();
    let body = https_client::read_body(body, RESPONSE_BYTES_MAX).await?;
    parse_response(head.status, &body)
}

/// Creates an HTTPS client for an external CA. As in SwarmKit, the server's certificate must chain
/// to the root that the server signs for.
fn client(root: &[u8], client_credentials: Option<&NodeCredentials>) -> Result<Client, Error> {
    let roots = https_client::roots(RootBundle::parse(root)?.certificates().to_vec());
    let own = match client_credentials {
        Some(node) => Some(ClientCertificate {
            chain: node.chain.certificates().to_vec(),
            key: PrivateKeyDer::from_pem_slice(node.key.expose().as_bytes())?,
        }),
        None => None,
    };
    Client::https(roots, own)
}

fn parse_response(status: StatusCode, body: &[u8]) -> Result<String, Error> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    let signed = answer["result"]["certificate"].as_str();
    match (signed, answer["errors"][0]["message"].as_str()) {
        (Some(signed), _) if status.is_success() => Ok(signed.to_owned()),
        (_, Some(message)) => {
            let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
            Err(format!("it says {message:?}").into())
        }
        _ => Err(format!("its answer ({status}) holds no certificate").into()),
    }
}

#[cfg(test)]
mod tests;
