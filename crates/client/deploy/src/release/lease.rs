//! Makes a deploy wait while another one of the same stack is being built or awaited.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::out;
use releases::LEASE_TIME;
use tokio::time::{Instant, sleep, timeout};
use wire::swarm::v1::{ReleaseLeaseRequest, ReleaseLeaseResponse};

use super::local_user;

/// The delay between attempts to get the lease.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// How long a finished deploy waits for the leader to take the lease back. It expires anyway.
const GIVE_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `deploy` with the lease of a stack, for which it waits at most `wait_max`.
///
/// If the cluster gives no answer about the lease, the deploy runs without it, and reports the
/// cause if it matters.
///
/// # Errors
/// Those of `deploy`, or if the wait times out.
pub async fn with_lease<T>(
    client: &Client,
    (stack, wait_max): (&str, Option<Duration>),
    deploy: impl Future<Output = Result<T>>,
) -> Result<T> {
    let mut request = ReleaseLeaseRequest {
        stack: stack.to_owned(),
        // A new `RandomState` has random keys, so this is a random number.
        token: RandomState::new().hash_one(std::process::id()),
        local_user: local_user(),
        give_up: false,
    };
    if !acquire(client, &request, wait_max).await? {
        return deploy.await;
    }

    let result = tokio::select! {
        result = deploy => result,
        never = renew(client, &request) => match never {},
    };

    request.give_up = true;
    let _expires = timeout(GIVE_UP_TIMEOUT, request_lease(client, &request)).await;
    result
}

async fn request_lease(
    client: &Client,
    request: &ReleaseLeaseRequest,
) -> Result<ReleaseLeaseResponse> {
    let mut releases = client.releases();
    call("wait for other deploys", releases.lease(request.clone())).await
}

/// Waits for the lease. Returns whether the cluster has granted it.
async fn acquire(
    client: &Client,
    request: &ReleaseLeaseRequest,
    wait_max: Option<Duration>,
) -> Result<bool> {
    let began = Instant::now();
    let stack = &request.stack;
    let mut is_waiting = false;

    loop {
        let holder = match request_lease(client, request).await {
            Ok(answer) if answer.granted => return Ok(true),
            Ok(answer) if answer.holder.is_empty() => String::new(),
            Ok(answer) => format!(" by {}", answer.holder),
            Err(error) if is_waiting && error.is_transient() => String::new(),
            Err(_) => return Ok(false),
        };

        if wait_max.is_some_and(|limit| began.elapsed() >= limit) {
            return Err(CliError::NotConverged(format!(
                "stack {stack} is still being deployed{holder}; nothing was changed"
            )));
        }

        if !is_waiting {
            is_waiting = true;
            out::note(&format!("waiting for the deploy of stack {stack}{holder}"));
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Renews the lease until the future is dropped.
async fn renew(client: &Client, request: &ReleaseLeaseRequest) -> std::convert::Infallible {
    loop {
        sleep(LEASE_TIME / 10).await;
        // If the lease is lost, the other deploy supersedes this one, which then says so.
        let _lost = request_lease(client, request).await;
    }
}
