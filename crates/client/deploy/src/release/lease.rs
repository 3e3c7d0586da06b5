//! Makes a command wait for the earlier deploys and removals of the same stack.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::wait::Wait;
use releases::LEASE_TIME;
use tokio::time::timeout;
use tonic::Code;
use wire::swarm::v1::{ReleaseLeaseRequest, ReleaseLeaseResponse};

use super::local_user;
use crate::noun::noun;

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
    /// The place that the leader has given. `None` until it has answered.
    ticket: Cell<Option<u64>>,
    is_denied: Cell<bool>,
}

impl<'a> Lease<'a> {
    /// Prepares to wait for at most `wait_max`.
    pub fn new(client: &'a Client, stack: &'a str, wait_max: Option<Duration>) -> Self {
        // A new `RandomState` has random keys, so this is a random number.
        let token = RandomState::new().hash_one(std::process::id());
        Self {
            client,
            stack,
            wait_max,
            token,
            ticket: Cell::new(None),
            is_denied: Cell::new(false),
        }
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
                never = self.renew() => never,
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
        let has_ticket = self.ticket.get().is_some();
        let turn = Turn { stack: self.stack, limit: self.wait_max, has_ticket };
        turn.wait(|| self.ask(false)).await
    }

    /// Returns whether the leader has answered that the stack is not one of the caller's.
    pub fn is_denied(&self) -> bool {
        self.is_denied.get()
    }

    /// Renews the lease until the future is dropped.
    async fn renew(&self) -> ! {
        let mut wait = Wait::begin().every(LEASE_TIME / 10);
        loop {
            wait.pause().await;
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
        let answer = call("wait for other deploys", releases.lease(request)).await;
        if matches!(answer, Err(CliError::Call { code: Code::PermissionDenied, .. })) {
            self.is_denied.set(true);
        }

        let answer = answer?;
        self.ticket.set(Some(answer.ticket));
        Ok(answer)
    }
}

/// One wait for the lease.
struct Turn<'a> {
    stack: &'a str,
    limit: Option<Duration>,
    /// Whether the command has got a place before this wait.
    has_ticket: bool,
}

impl Turn<'_> {
    async fn wait<F>(self, ask: impl Fn() -> F) -> Result<()>
    where
        F: Future<Output = Result<ReleaseLeaseResponse>>,
    {
        let Self { stack, limit, has_ticket } = self;
        let subject = format!("{} {stack}", noun());
        let mut wait = Wait::begin().every(RETRY_PAUSE).at_most(limit);
        // Nothing has been changed yet, so a long outage fails the command whatever its limit is.
        let mut outage = Wait::begin().every(Duration::ZERO);
        let mut is_announced = false;
        let mut is_queued = false;

        loop {
            let answer = ask().await;
            is_queued |= answer.is_ok();

            let holder = match answer {
                Ok(answer) if answer.granted => return Ok(()),
                Ok(answer) if answer.is_overtaken => {
                    return Err(CliError::Failed(format!(
                        "a later command has changed {subject} while this one had no contact \
                         with the leader; nothing was changed\nhint: run the command again if it \
                         is still the latest"
                    )));
                }
                Ok(answer) if answer.holder.is_empty() => String::new(),
                Ok(answer) => format!(" by {}", answer.holder),
                Err(_) if !has_ticket && !is_queued => return Ok(()),
                // A command that the leader has told to wait outlasts an outage of any length. It
                // must not leave the queue for the front.
                Err(error) if is_queued && error.is_transient() => String::new(),
                Err(error) => outage.outlast(error).await.map(|()| String::new())?,
            };

            if wait.is_over() {
                return Err(CliError::NotConverged(format!(
                    "{subject} is still being deployed{holder}; nothing was changed"
                )));
            }

            if !is_announced {
                is_announced = true;
                out::note(&format!("waiting for the deploy of {subject}{holder}"));
            }
            wait.pause().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use manager_client::wait::OUTAGE_MAX;
    use tokio::time::Instant;

    use super::*;

    const HOUR: Duration = Duration::from_secs(60 * 60);
    const FIRST_WAIT: Turn<'static> = Turn { stack: "shop", limit: None, has_ticket: false };

    /// Returns how a wait ends, and when. For each point in time, `leader` says whether the lease
    /// is granted, or `None` if there is no leader.
    async fn outcome(
        turn: Turn<'_>,
        leader: impl Fn(Duration) -> Option<bool>,
    ) -> (Result<()>, Duration) {
        let began = Instant::now();
        let ask = || {
            std::future::ready(match leader(began.elapsed()) {
                Some(granted) => Ok(ReleaseLeaseResponse { granted, ..Default::default() }),
                None => Err(CliError::Call {
                    attempt: "wait".to_owned(),
                    why: "no leader".to_owned(),
                    code: Code::Unavailable,
                    refusal: None,
                }),
            })
        };

        let result = timeout(HOUR * 2, turn.wait(ask)).await.unwrap();
        (result, began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_has_had_its_turn_fails_after_a_long_outage() {
        let (result, waited) = outcome(Turn { has_ticket: true, ..FIRST_WAIT }, |_| None).await;
        assert!(result.unwrap_err().is_transient());
        assert!((OUTAGE_MAX..OUTAGE_MAX * 2).contains(&waited), "{waited:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_queued_command_outlasts_an_outage_up_to_its_own_limit() {
        let leader = |time: Duration| (time < RETRY_PAUSE || time >= HOUR).then_some(time >= HOUR);
        let (result, waited) = outcome(FIRST_WAIT, leader).await;
        assert!(result.is_ok() && waited >= HOUR, "{result:?} after {waited:?}");

        let (result, _) = outcome(Turn { limit: Some(HOUR / 2), ..FIRST_WAIT }, leader).await;
        assert!(matches!(result, Err(CliError::NotConverged(_))), "{result:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_never_gets_an_answer_does_not_wait() {
        let (result, waited) = outcome(FIRST_WAIT, |_| None).await;
        assert!(result.is_ok() && waited.is_zero(), "{result:?} after {waited:?}");
    }
}
