//! Renewal information (ARI, RFC 9773): when the CA wants a certificate to be replaced.

use std::time::Duration;

use http::Request;
use http::header::USER_AGENT;
use instant_acme::{BodyWrapper, CertificateIdentifier, HttpClient};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;

use crate::client::Client;
use crate::error::Error;

/// The time in which the CA wants a certificate to be renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RenewalWindow {
    /// Its start, in seconds since 1970.
    pub start: u64,
    /// Its end.
    pub end: u64,
    /// When the CA wants to be asked again.
    pub retry_after: Option<Duration>,
}

pub(crate) fn certificate_id(chain: &[u8]) -> Option<CertificateIdentifier<'static>> {
    let leaf = CertificateDer::from_pem_slice(chain).ok()?;
    let id = CertificateIdentifier::try_from(&leaf).ok()?;
    Some(id.into_owned())
}

async fn get(client: &Client, url: &str) -> Result<(Value, Option<Duration>), Error> {
    let request = Request::get(url).header(USER_AGENT, "swarmd");
    let request = request.body(BodyWrapper::default()).map_err(Error::fatal)?;
    let mut response = client.request(request).await?;
    let status = response.parts.status;
    if !status.is_success() {
        return Err(Error::transient(format!("the CA answered {status}")));
    }
    let body = response.body.into_bytes().await.map_err(Error::transient)?;
    let json = serde_json::from_slice(&body).map_err(Error::transient)?;
    Ok((json, https_client::retry_after(&response.parts.headers)))
}

/// Asks a CA about the first certificate of a PEM chain. Returns `None` if it gives no advice.
///
/// # Errors
/// If the CA cannot be reached, or its answer is invalid.
pub async fn renewal_window(
    directory: &str,
    roots: &str,
    chain: &[u8],
) -> Result<Option<RenewalWindow>, Error> {
    let client = Client::new(roots)?;
    let (urls, _) = get(&client, directory).await?;
    let (Some(url), Some(id)) = (urls["renewalInfo"].as_str(), certificate_id(chain)) else {
        return Ok(None);
    };

    let url = format!("{}/{id}", url.trim_end_matches('/'));
    let (info, retry_after) = get(&client, &url).await?;

    let time = |key: &str| {
        let time: jiff::Timestamp = info["suggestedWindow"][key].as_str()?.parse().ok()?;
        u64::try_from(time.as_second()).ok()
    };
    match (time("start"), time("end")) {
        (Some(start), Some(end)) if start <= end => {
            Ok(Some(RenewalWindow { start, end, retry_after }))
        }
        _ => Err(Error::transient("the CA sent no valid renewal window")),
    }
}
