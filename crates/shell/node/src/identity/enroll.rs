//! Requests certificates: the first with a join token, and renewals with the current certificate.
//!
//! A joining node trusts nothing yet. It downloads the root certificate without verifying the
//! server, and checks it against the digest in the token. It then connects again, now verifying the
//! manager, and sends the token with a signing request. See `design/security.md`.

use std::sync::Arc;
use std::time::Duration;

use backoff::{Backoff, full_jitter};
use manager::clock;
use manager::entropy::SystemEntropy;
use pki::files::NodeCredentials;
use pki::{Csr, JoinToken, PrivateKeyPem, RootBundle};
use rpc::api::ca_client::CaClient;
use rpc::api::node_ca_client::NodeCaClient;
use tokio::time::Instant;
use tonic::Code;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use transport::{DialError, Dialer, Network};
use types::data_path::CAN_ENCRYPT_KEY;
use types::node::{Availability, OWN_AGENT_LABEL};
use types::{Entropy, witness};
use wire::api;

use crate::error::NodeError;
use crate::identity::clock_skew::Clocks;

type CertificateRequest = tonic::Request<api::IssueNodeCertificateRequest>;

/// The timeout of each RPC, as in SwarmKit.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of polls of the certificate's status. A certificate is nearly always issued
/// at once.
const STATUS_ROUNDS_MAX: u32 = 6;

/// How long a join is retried while the cluster is busy or has no leader.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// How long the first contact is retried, when the address is not yet known to be a manager's.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the first contact is retried while the port is closed. The manager may be restarting.
const CLOSED_PORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The delays between attempts. The jitter spreads out machines that join at the same time.
const JOIN_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));

fn identity_error(error: impl std::fmt::Display) -> NodeError {
    NodeError::Identity(error.to_string())
}

/// Converts the status of a failed call. A status with a source comes from the connection rather
/// than from the manager, so it is transient whatever its code.
fn refused(addr: &str, status: &tonic::Status) -> NodeError {
    NodeError::Refused {
        addr: addr.to_owned(),
        text: status.message().to_owned(),
        transient: matches!(
            status.code(),
            Code::Unavailable
                | Code::Unknown
                | Code::DeadlineExceeded
                | Code::Cancelled
                | Code::Aborted
        ) || std::error::Error::source(status).is_some(),
    }
}

async fn with_timeout<T>(
    addr: &str,
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<tonic::Response<T>, NodeError> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(status)) => Err(refused(addr, &status)),
        Err(_) => Err(NodeError::Refused {
            addr: addr.to_owned(),
            text: format!("no answer within {} s; is it a manager?", CALL_TIMEOUT.as_secs()),
            transient: true,
        }),
    }
}

/// Retries an operation after transient errors. `is_retryable` selects the transient dial errors.
async fn retry<T, F: Future<Output = Result<T, NodeError>>>(
    timeout: Duration,
    is_retryable: fn(&DialError) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T, NodeError> {
    let deadline = Instant::now() + timeout;
    let mut backoff = JOIN_BACKOFF;
    let is_transient = |error: &NodeError| match error {
        NodeError::Refused { transient, .. } => *transient,
        NodeError::Dial { source, .. } => is_retryable(source),
        _ => false,
    };

    loop {
        match attempt().await {
            Err(error) if is_transient(&error) && Instant::now() < deadline => {
                tracing::warn!(%error, "trying again")
            }
            outcome => return outcome,
        }
        tokio::time::sleep(full_jitter(backoff.next_delay(), SystemEntropy.next_u64())).await;
    }
}

/// Returns whether a previously reachable manager appears overloaded or restarting.
fn is_temporarily_down(error: &DialError) -> bool {
    use DialError::{NotAManager, Other, Refused, Slow, Unreachable};
    matches!(
        error,
        Slow { .. } | Refused { .. } | Unreachable { .. } | NotAManager { .. } | Other { .. }
    )
}

/// What a machine asks to become.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wish {
    /// A node that can run tasks, with this initial availability.
    Node(Availability),
    Witness,
}

/// Downloads the root certificate and verifies it against the token. Also checks for clock skew,
/// before the cluster has any record of this node.
async fn download_root(
    addr: &str,
    token: &JoinToken,
    network: Option<Arc<dyn Network>>,
) -> Result<RootBundle, NodeError> {
    let dialer = Dialer::root_download()?.on(network);
    let channel = dial(&dialer, addr).await?;
    let mut client = CaClient::new(channel);
    let request = api::GetRootCaCertificateRequest {};
    let reply = with_timeout(addr, client.get_root_ca_certificate(request)).await?;
    let clocks = Clocks::of(reply.metadata());
    let root = reply.into_inner().certificate;

    token.check_root(&root).map_err(|error| NodeError::TokenOfOtherRoot(error.to_string()))?;
    if let Some(clocks) = clocks {
        clocks.check().map_err(NodeError::Clock)?;
    }
    RootBundle::parse(&root).map_err(identity_error)
}

async fn dial(dialer: &Dialer, addr: &str) -> Result<Channel, NodeError> {
    let failed = |source| NodeError::Dial { addr: addr.to_owned(), source };
    dialer.connect(addr).await.map_err(failed)
}

/// Joins with a token, and returns the node's first credentials. `network` replaces the system's
/// network in simulations.
///
/// # Errors
/// If the token, the address or the clock is wrong, or the manager rejects the request.
pub async fn first(
    addr: &str,
    token: &str,
    availability: Availability,
    network: Option<Arc<dyn Network>>,
) -> Result<NodeCredentials, NodeError> {
    first_as(addr, token, Wish::Node(availability), None, network).await
}

/// Like [`first`], for any kind of node. `can_encrypt` is `None` without overlay networks.
pub(crate) async fn first_as(
    addr: &str,
    token: &str,
    wish: Wish,
    can_encrypt: Option<bool>,
    network: Option<Arc<dyn Network>>,
) -> Result<NodeCredentials, NodeError> {
    let parsed: JoinToken =
        token.parse().map_err(|error: pki::TokenError| NodeError::Token(error.to_string()))?;

    // The first contact has two limits: one for a slow manager, and one for a closed port.
    let download = || download_root(addr, &parsed, network.clone());
    let is_slow = |error: &DialError| matches!(error, DialError::Slow { .. });
    let is_closed = |error: &DialError| matches!(error, DialError::Refused { .. });
    let contact = || retry(CONTACT_TIMEOUT, is_slow, download);
    let roots = Box::pin(retry(CLOSED_PORT_TIMEOUT, is_closed, contact)).await?;

    let dialer = Dialer::first_certificate(roots.clone())?.on(network);
    let request = |csr: Vec<u8>| first_request(csr, token, wish, can_encrypt);

    // All attempts use the same CSR, by which managers recognize a retry.
    let (csr, key) = Csr::generate().map_err(identity_error)?;
    let attempt = || async {
        let channel = dial(&dialer, addr).await?;
        request_certificate(addr, channel, &roots, &csr, &key, request).await
    };
    retry(JOIN_TIMEOUT, is_temporarily_down, attempt).await
}

fn first_request(
    csr: Vec<u8>,
    token: &str,
    wish: Wish,
    can_encrypt: Option<bool>,
) -> CertificateRequest {
    let token = token.trim().to_owned();
    let message = api::IssueNodeCertificateRequest { csr, token, ..Default::default() };
    let mut request = tonic::Request::new(message);

    if let Some(can_encrypt) = can_encrypt {
        let value = MetadataValue::from_static(if can_encrypt { "true" } else { "false" });
        request.metadata_mut().insert(CAN_ENCRYPT_KEY, value);
    }

    match wish {
        Wish::Node(availability) => request.get_mut().set_availability(availability.into()),
        Wish::Witness => {
            request.metadata_mut().insert(witness::METADATA_KEY, MetadataValue::from_static("1"));
        }
    }
    request
}

/// Renews the certificate through a manager. `dialer` must present the current certificate.
///
/// # Errors
/// If the manager is unreachable or rejects the request.
pub(crate) async fn renew(
    dialer: &Dialer,
    addr: &str,
    roots: &RootBundle,
) -> Result<NodeCredentials, NodeError> {
    let (csr, key) = Csr::generate().map_err(identity_error)?;
    let request = |csr: Vec<u8>| {
        tonic::Request::new(api::IssueNodeCertificateRequest { csr, ..Default::default() })
    };

    let renewed = match dialer.connect(addr).await {
        Ok(channel) => request_certificate(addr, channel, roots, &csr, &key, request).await,
        Err(error) => return Err(not_renewed(addr, error.to_string())),
    };
    renewed.map_err(|error| match error {
        NodeError::Refused { addr, text, .. } => not_renewed(&addr, text),
        other => other,
    })
}

fn not_renewed(addr: &str, why: String) -> NodeError {
    NodeError::NotRenewed { addr: addr.to_owned(), why }
}

/// Submits `csr`, and polls until its certificate has been issued.
async fn request_certificate(
    addr: &str,
    channel: Channel,
    roots: &RootBundle,
    csr: &Csr,
    key: &PrivateKeyPem,
    build_request: impl FnOnce(Vec<u8>) -> CertificateRequest,
) -> Result<NodeCredentials, NodeError> {
    let csr = csr.pem().as_bytes().to_vec();
    let mut client = NodeCaClient::new(channel);
    let mut request = build_request(csr.clone());
    let version = MetadataValue::from_static(env!("CARGO_PKG_VERSION"));
    request.metadata_mut().insert(OWN_AGENT_LABEL, version);
    let issued = with_timeout(addr, client.issue_node_certificate(request)).await?.into_inner();

    for _ in 0..STATUS_ROUNDS_MAX {
        let request = api::NodeCertificateStatusRequest { node_id: issued.node_id.clone() };
        let reply = with_timeout(addr, client.node_certificate_status(request)).await?;
        if let Some(chain) = issued_chain(addr, reply.into_inner(), &csr)? {
            return verify_credentials(roots, &chain, key.clone());
        }
    }

    let text = "the certificate was not signed in time; try again".to_owned();
    Err(NodeError::Refused { addr: addr.to_owned(), text, transient: true })
}

/// Returns the chain if it was issued for `csr`.
fn issued_chain(
    addr: &str,
    reply: api::NodeCertificateStatusResponse,
    csr: &[u8],
) -> Result<Option<String>, NodeError> {
    use api::issuance_status::State;
    let status = reply.status.unwrap_or_default();
    let certificate = reply.certificate.unwrap_or_default();

    match status.state() {
        State::Issued | State::Rotate if certificate.csr == csr => {
            Ok(Some(String::from_utf8_lossy(&certificate.certificate).into_owned()))
        }
        State::Failed => {
            let text = format!("the certificate was refused: {}", status.err);
            Err(NodeError::Refused { addr: addr.to_owned(), text, transient: false })
        }
        _ => Ok(None),
    }
}

fn verify_credentials(
    roots: &RootBundle,
    chain: &str,
    key: PrivateKeyPem,
) -> Result<NodeCredentials, NodeError> {
    NodeCredentials::check(roots.pem(), chain, key, clock::now()).map_err(NodeError::Credentials)
}
