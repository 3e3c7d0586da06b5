//! A client of CFSSL's signing API, the protocol of SwarmKit's external CAs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use pki::RootBundle;
use pki::files::NodeCredentials;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{PrivateKeyDer, ServerName};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use types::cluster::ExternalCa;

/// The timeout for all CAs together. Nodes wait 5 s for their certificates.
const PATIENCE: Duration = Duration::from_secs(4);

/// The same limit as in SwarmKit.
const ANSWER_BYTES_MAX: usize = 256 << 10;

/// Longer error messages from a CA are truncated.
const WORDS_MAX: usize = 200;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Tries the CAs in order until one returns a certificate that passes `check`. Each gets an equal
/// share of the remaining time, so that an unresponsive CA does not block the others.
///
/// # Errors
/// Returns the errors of all CAs in one message.
pub(crate) async fn sign(
    authorities: &[&ExternalCa],
    shown: Option<&NodeCredentials>,
    request: &Value,
    check: impl Fn(&str) -> Result<String, String>,
) -> Result<String, String> {
    let deadline = Instant::now() + PATIENCE;
    let mut failures = Vec::new();
    for (authority, left) in authorities.iter().zip((1..=authorities.len() as u32).rev()) {
        let share = deadline.saturating_duration_since(Instant::now()) / left;
        let why = match timeout(share, Box::pin(ask(authority, shown, request))).await {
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

async fn ask(
    authority: &ExternalCa,
    shown: Option<&NodeCredentials>,
    request: &Value,
) -> Result<String, Failure> {
    let url: Uri = authority.url.parse()?;
    let server = url.authority().ok_or("its address names no host")?;
    let host = server.host().trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned())?;
    let tcp = TcpStream::connect((host, server.port_u16().unwrap_or(443))).await?;
    let tls = connector(&authority.ca_cert, shown)?
        .connect(name, tcp)
        .await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(tls)).await?;
    let request = Request::post(url.path_and_query().map_or("/", |path| path.as_str()))
        .header(HOST, server.as_str())
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(request.to_string())))?;
    // The connection ends with the sender, which this owns.
    let exchange = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?;
        certificate(head.status, &body.to_bytes())
    };
    tokio::join!(exchange, connection).0
}

/// As in SwarmKit, the server's certificate must chain to the root that the server signs for.
fn connector(root: &[u8], shown: Option<&NodeCredentials>) -> Result<TlsConnector, Failure> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(RootBundle::parse(root)?.certificates().to_vec());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let config = match shown {
        Some(node) => {
            let key = PrivateKeyDer::from_pem_slice(node.key.expose().as_bytes())?;
            config.with_client_auth_cert(node.chain.certificates().to_vec(), key)?
        }
        None => config.with_no_client_auth(),
    };
    Ok(Arc::new(config).into())
}

fn certificate(status: StatusCode, body: &[u8]) -> Result<String, Failure> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    let signed = answer["result"]["certificate"].as_str();
    match (signed, answer["errors"][0]["message"].as_str()) {
        (Some(signed), _) if status.is_success() => Ok(signed.to_owned()),
        (_, Some(words)) => {
            let words: String = words.chars().take(WORDS_MAX).collect();
            Err(format!("it says {words:?}").into())
        }
        _ => Err(format!("its answer ({status}) holds no certificate").into()),
    }
}

#[cfg(test)]
mod tests;
