//! Keeps a local console connected to a manager that answers.
//!
//! A machine that loses power closes no connection, so only a probe can tell that it is gone.

use std::time::Duration;

use manager_client::client::Client;
use manager_client::endpoint::Endpoint;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use wire::swarm::v1::{StatusRequest, StatusResponse};

const PROBE_PERIOD: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a search for a manager may take. It allows for an SSH login with a password.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(35);

/// The pause after a search that found no manager with a quorum. Each search logs in to them all.
const NO_QUORUM_PAUSE: Duration = Duration::from_secs(10);

/// The connection that requests use.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    /// Whether the manager answered the last probe.
    pub(crate) answers: bool,
    /// Cancelled when another connection replaces this one.
    pub(crate) replaced: CancellationToken,
}

impl Connection {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, answers: true, replaced: CancellationToken::new() }
    }
}

async fn probe(client: &Client) -> Option<StatusResponse> {
    let mut cluster = client.cluster();
    let answer = timeout(PROBE_TIMEOUT, Box::pin(cluster.status(StatusRequest {}))).await;
    Some(answer.ok()?.ok()?.into_inner())
}

/// Probes the current manager. Replaces it if it does not answer, or if it has no quorum and
/// another one has.
pub(crate) async fn run(current: &watch::Sender<Connection>, managers: &[Endpoint]) -> ! {
    let mut cluster_id = String::new();
    loop {
        let client = current.borrow().client.clone();
        let status = probe(&client).await;
        let answers = status.is_some();
        current.send_if_modified(|connection| {
            std::mem::replace(&mut connection.answers, answers) != answers
        });

        let has_quorum = status.as_ref().is_some_and(|status| status.has_quorum);
        if cluster_id.is_empty()
            && let Some(status) = status
        {
            cluster_id = status.cluster_id;
        }

        if !answers || (!has_quorum && managers.len() > 1) {
            // A manager that still answers is replaced only by one that has a quorum.
            let found = tokio::select! {
                found = search(managers, &cluster_id, answers) => found,
                () = changes_state(&client, answers) => None,
            };
            if let Some(client) = found {
                current.send_replace(Connection::new(client)).replaced.cancel();
            }
        }

        sleep(PROBE_PERIOD).await;
    }
}

/// Returns when a silent manager answers again, or one without a quorum regains it or falls silent.
async fn changes_state(client: &Client, answered: bool) {
    loop {
        sleep(PROBE_PERIOD).await;
        let status = probe(client).await;
        if status.is_some() != answered || status.is_some_and(|status| status.has_quorum) {
            return;
        }
    }
}

/// Connects to all managers at once, and returns the first of the same cluster that is usable.
async fn search(managers: &[Endpoint], cluster_id: &str, needs_quorum: bool) -> Option<Client> {
    let mut attempts = JoinSet::new();
    for manager in managers {
        let manager = manager.clone();
        attempts.spawn(async move {
            let client = manager.connect().await.ok()?;
            let status = probe(&client).await?;
            Some((client, status))
        });
    }

    let first_usable = async {
        while let Some(attempt) = attempts.join_next().await {
            if let Ok(Some((client, status))) = attempt
                && status.cluster_id == cluster_id
                && (status.has_quorum || !needs_quorum)
            {
                return Some(client);
            }
        }
        None
    };

    let found = timeout(SEARCH_TIMEOUT, first_usable).await.ok().flatten();
    if found.is_none() && needs_quorum {
        sleep(NO_QUORUM_PAUSE).await;
    }
    found
}
