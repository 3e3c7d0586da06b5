//! Replaces an expired certificate. The leader issues a new one if the node proves that it has the
//! key. If no leader responds, a manager signs its own with the root CA in its cluster state.

use std::time::Duration;

use disk_storage::StateDir;
use manager::clock;
use manager::offline::ReplayedLog;
use pki::files::NodeCredentials;
use rpc::v1::authority_client::AuthorityClient;
use tokio::task::JoinSet;
use transport::Dialer;
use types::NodeRole;
use wire::swarm::v1::ComeBackRequest;

use crate::error::NodeError;
use crate::identity::{bootstrap, clock_skew};

/// The request timeout. It exceeds the five seconds after which a manager reports that it has no
/// leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// Returns whether a certificate has expired according to the local clock.
pub(crate) fn has_expired(identity: &pki::Identity) -> bool {
    clock::now() > identity.not_after
}

/// Requests new credentials from the leader. Returns `None` if no leader is reachable.
///
/// # Errors
/// If the cluster rejects this node, or the local clock disagrees with the managers'.
pub(crate) async fn request_from_leader(
    current: &NodeCredentials,
    managers: Vec<String>,
) -> Result<Option<NodeCredentials>, NodeError> {
    let end = clock_skew::format_time(current.identity.not_after);
    let now = clock_skew::format_time(clock::now());
    if clock_skew::check_manager(managers.clone()).await.is_err() {
        return Err(NodeError::Expired { end, now });
    }

    let csr = pki::expired_renewal::request(&current.key)
        .map_err(|error| NodeError::Identity(error.to_string()))?;
    let request =
        ComeBackRequest { chain: current.chain.pem().to_owned(), csr: csr.pem().to_owned() };
    let dialer = Dialer::first_certificate(current.roots.clone())?;

    // Ask all managers concurrently, since most may be down. Every issued certificate is for the
    // node's existing key, so any response can be used.
    let mut requests = JoinSet::new();
    for addr in managers {
        let dialer = dialer.clone();
        let request = request.clone();
        requests.spawn(tokio::time::timeout(REQUEST_TIMEOUT, async move {
            let channel = dialer
                .connect(&addr)
                .await
                .map_err(|error| tonic::Status::unavailable(error.to_string()))?;
            AuthorityClient::new(channel).come_back(request).await
        }));
    }

    // A refusal counts only if no other manager returns a certificate.
    let mut outcome = Ok(None);
    while let Some(answer) = requests.join_next().await {
        let Ok(Ok(answer)) = answer else { continue };
        match answer {
            Ok(reply) => {
                let roots = current.roots.pem();
                let chain = reply.into_inner().chain;
                let checked =
                    NodeCredentials::check(roots, &chain, current.key.clone(), clock::now());
                return checked.map(Some).map_err(NodeError::Credentials);
            }
            Err(status) if status.code() == tonic::Code::PermissionDenied => {
                let why = status.message().to_owned();
                outcome = Err(NodeError::ReadmissionDenied { end: end.clone(), why });
            }
            Err(status) => tracing::info!(why = status.message(), "no new certificate yet"),
        }
    }
    outcome
}

/// Replaces an expired certificate at startup. A worker that reaches no leader starts with the
/// expired one and keeps retrying, because the managers may start later.
///
/// # Errors
/// As [`request_from_leader`], or if a manager cannot sign for itself.
pub(crate) async fn at_start(
    dir: &StateDir,
    current: NodeCredentials,
    managers: Vec<String>,
) -> Result<NodeCredentials, NodeError> {
    if let Some(renewed) = request_from_leader(&current, managers).await? {
        tracing::warn!("the certificate had expired; the cluster has taken this node back");
        return Ok(renewed);
    }

    match current.identity.role {
        NodeRole::Manager => from_log(dir, current).await,
        NodeRole::Worker => Ok(current),
    }
}

/// Lets a manager sign its own replacement certificate, since no other signer may be left. As with
/// any certificate, the cluster state still determines the node's permissions.
///
/// # Errors
/// If the log cannot be read or signing fails.
pub(crate) async fn from_log(
    dir: &StateDir,
    current: NodeCredentials,
) -> Result<NodeCredentials, NodeError> {
    if !has_expired(&current.identity) || !dir.raft_log().exists() {
        return Ok(current);
    }

    let log = ReplayedLog::read(dir)?;
    tracing::warn!("the certificate has expired; this manager renews its own");
    bootstrap::self_issue(&log.state, current.identity.node_id).await
}
