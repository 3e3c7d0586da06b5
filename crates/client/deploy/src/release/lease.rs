//! Makes a command wait for the earlier deploys and removals of the same stack.

use std::cell::Cell;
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
/// # Errors
/// Those of [`Lease::hold`].
pub async fn with_lease<T>(
    client: &Client,
    (stack, wait_max): (&str, Option<Duration>),
    deploy: impl Future<Output = Result<T>>,
) -> Result<T> {
    Lease::new(client, stack, wait_max).hold(deploy).await
}

/// A command's place in the queue of a stack.
pub struct Lease<'a> {
    client: &'a Client,
    stack: &'a str,
    wait_max: Option<Duration>,
    token: u64,
    /// The place that the leader has given, which is 0 with a leader of 0.5.0. `None` until the
    /// leader has answered.
    ticket: Cell<Option<u64>>,
}

impl<'a> Lease<'a> {
    /// Prepares to wait for at most `wait_max`.
    pub fn new(client: &'a Client, stack: &'a str, wait_max: Option<Duration>) -> Self {
        // A new `RandomState` has random keys, so this is a random number.
        let token = RandomState::new().hash_one(std::process::id());
        Self { client, stack, wait_max, token, ticket: Cell::new(None) }
    }

    /// Waits for the lease, runs `deploy`, and leaves the queue.
    ///
    /// If the cluster gives no answer about the lease, the deploy runs without it, and reports the
    /// cause if it matters.
    ///
    /// # Errors
    /// Those of `deploy` and of [`Self::acquire`].
    pub async fn hold<T>(&self, deploy: impl Future<Output = Result<T>>) -> Result<T> {
        let result = match self.acquire().await {
            Ok(()) => tokio::select! {
                result = deploy => result,
                never = self.renew() => match never {},
            },
            Err(error) => Err(error),
        };

        if self.ticket.get().is_some() {
            let _expires = timeout(GIVE_UP_TIMEOUT, self.ask(true)).await;
        }
        result
    }

    /// Waits until the command has the lease. After slow work such as a build, call this again
    /// before the first change, because the lease may have expired meanwhile.
    ///
    /// # Errors
    /// If the wait times out, or a later command has had the lease.
    pub async fn acquire(&self) -> Result<()> {
        let began = Instant::now();
        let stack = self.stack;
        let mut is_waiting = false;
        let mut is_queued = false;

        loop {
            // Only a command that the leader has told to wait outlasts an outage of any length.
            let answer = self.ask(false).await;
            is_queued |= answer.is_ok();
            let may_retry =
                self.ticket.get().is_some() && (is_queued || began.elapsed() < LEASE_TIME * 6);

            let holder = match answer {
                Ok(answer) if answer.granted => return Ok(()),
                Ok(answer) if answer.is_overtaken => {
                    return Err(CliError::Failed(format!(
                        "a later command has changed stack {stack} while this one had no contact \
                         with the leader; nothing was changed\nhint: run the command again if it \
                         is still the latest"
                    )));
                }
                Ok(answer) if answer.holder.is_empty() => String::new(),
                Ok(answer) => format!(" by {}", answer.holder),
                Err(error) if may_retry && error.is_transient() => String::new(),
                // A command that is in the queue must not leave it for the front.
                Err(error) if self.ticket.get().is_some() => return Err(error),
                Err(_) => return Ok(()),
            };

            if self.wait_max.is_some_and(|limit| began.elapsed() >= limit) {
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
    async fn renew(&self) -> std::convert::Infallible {
        loop {
            sleep(LEASE_TIME / 10).await;
            // If the lease is lost, the other deploy supersedes this one, which then says so.
            if self.ticket.get().is_some() {
                let _lost = self.ask(false).await;
            }
        }
    }

    async fn ask(&self, give_up: bool) -> Result<ReleaseLeaseResponse> {
        let request = ReleaseLeaseRequest {
            stack: self.stack.to_owned(),
            token: self.token,
            local_user: local_user(),
            give_up,
            ticket: self.ticket.get().unwrap_or_default(),
        };
        let mut releases = self.client.releases();
        let answer = call("wait for other deploys", releases.lease(request)).await?;
        self.ticket.set(Some(answer.ticket));
        Ok(answer)
    }
}
