//! The one way in which a command waits: how often it asks, how long it tries, and what it makes
//! of a cluster without a leader.
//!
//! An *outage* lasts from a call that finds no leader to the next answer. A [`Wait`] outlasts it
//! until its own time limit, or for [`OUTAGE_MAX`] if it has none. Then the command exits with 3
//! if the cluster continues some work without it, and otherwise fails with the call's error.
//!
//! `cargo xtask tidy` rejects a client that sleeps by itself.

use std::future::pending;
use std::time::Duration;

use rpc::Refusal;
use tokio::time::{Instant, sleep};

use crate::error::{CliError, Result};

/// How long a wait without a time limit outlasts an outage. An election takes a few seconds.
pub const OUTAGE_MAX: Duration = Duration::from_secs(60);

const DEFAULT_PAUSE: Duration = Duration::from_millis(250);

/// A wait that spares the leader pauses for this multiple of the time that an answer took.
const SPARING_FACTOR: u32 = 4;
const SPARING_PAUSE_MAX: Duration = Duration::from_secs(5);

/// One wait of a command, which begins when it is created.
///
/// ```text
/// let mut wait = Wait::for_work("the rotation").at_most(timeout);
/// while !wait.ask(|| is_rotated(client)).await? {
///     if !wait.try_again().await {
///         return Err(CliError::NotConverged(…));
///     }
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Wait {
    /// What the cluster continues without the command.
    work: Option<String>,
    began: Instant,
    limit: Option<Duration>,
    pause: Duration,
    /// The pause grows until it has this length.
    pause_max: Duration,
    spares_leader: bool,
    /// How long the last answer took.
    answer_time: Duration,
    outage_began: Option<Instant>,
}

impl Wait {
    /// Begins a wait that leaves nothing behind if it ends early.
    pub fn begin() -> Self {
        Self {
            work: None,
            began: Instant::now(),
            limit: None,
            pause: DEFAULT_PAUSE,
            pause_max: DEFAULT_PAUSE,
            spares_leader: false,
            answer_time: Duration::ZERO,
            outage_began: None,
        }
    }

    /// Begins to wait for work that the cluster continues without the command, such as "the drill".
    pub fn for_work(work: impl Into<String>) -> Self {
        Self { work: Some(work.into()), ..Self::begin() }
    }

    /// Sets the pause between two attempts.
    #[must_use]
    pub fn every(self, pause: Duration) -> Self {
        Self { pause, pause_max: pause, ..self }
    }

    /// Lets each pause be half as long again as the last one, up to `pause_max`.
    #[must_use]
    pub fn slowing_to(self, pause_max: Duration) -> Self {
        Self { pause_max, ..self }
    }

    /// Pauses longer after a slow answer, for questions whose cost grows with the cluster.
    #[must_use]
    pub fn sparing_the_leader(self) -> Self {
        Self { spares_leader: true, ..self }
    }

    /// Sets the time limit, which then also applies to an outage.
    #[must_use]
    pub fn at_most(self, limit: impl Into<Option<Duration>>) -> Self {
        Self { limit: limit.into(), ..self }
    }

    /// Outlasts an outage of any length.
    #[must_use]
    pub fn endless(self) -> Self {
        self.at_most(Duration::MAX)
    }

    /// Returns the time since the wait began.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Starts the time limit again, because the work has made progress.
    pub fn extend(&mut self) {
        self.began = Instant::now();
    }

    /// Returns whether the time limit has passed.
    pub fn is_over(&self) -> bool {
        self.limit.is_some_and(|limit| self.elapsed() >= limit)
    }

    /// Completes when the time limit passes, and never without one.
    pub async fn over(&self) {
        match self.limit {
            Some(limit) => sleep(limit.saturating_sub(self.elapsed())).await,
            None => pending().await,
        }
    }

    /// Pauses until the next attempt is due.
    pub async fn pause(&mut self) {
        let spared = if self.spares_leader {
            SPARING_PAUSE_MAX.min(self.answer_time * SPARING_FACTOR)
        } else {
            Duration::ZERO
        };
        sleep(self.pause.max(spared)).await;
        self.pause = self.pause_max.min(self.pause + self.pause / 2);
    }

    /// Pauses and returns `true`, or returns `false` at once if the time limit has passed.
    #[must_use]
    pub async fn try_again(&mut self) -> bool {
        if self.is_over() {
            return false;
        }
        self.pause().await;
        true
    }

    /// Repeats a call until the cluster answers it. The call must be safe to repeat.
    ///
    /// # Errors
    /// Those of [`Self::outlast`].
    pub async fn ask<T, F>(&mut self, mut call: impl FnMut() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        loop {
            let asked_at = Instant::now();
            // A box keeps the futures of the callers small.
            match call().await {
                Ok(answer) => {
                    self.answer_time = asked_at.elapsed();
                    self.note_answer();
                    return Ok(answer);
                }
                Err(error) => self.outlast(error).await?,
            }
        }
    }

    /// Ends an outage. The reader of a stream calls this for each message.
    pub fn note_answer(&mut self) {
        self.outage_began = None;
    }

    /// Pauses after a call or a stream has failed, so that the caller can try again.
    ///
    /// # Errors
    /// Returns `error` unless it is a sign of an outage. After too long an outage, returns
    /// [`CliError::NotConverged`] if work continues, and otherwise `error`.
    pub async fn outlast(&mut self, error: CliError) -> Result<()> {
        if !self.is_outage(&error) {
            return Err(error);
        }

        let outage = self.outage_began.get_or_insert_with(Instant::now).elapsed();
        let gives_up = if self.limit.is_some() { self.is_over() } else { outage >= OUTAGE_MAX };
        if gives_up {
            return Err(match &self.work {
                Some(work) => CliError::NotConverged(format!("{error}; {work} continues")),
                None => error,
            });
        }

        self.pause().await;
        Ok(())
    }

    fn is_outage(&self, error: &CliError) -> bool {
        // The manager may restart locked, or be demoted. Neither ends work that it has accepted.
        let has_lost_manager = error.is(Refusal::Locked) || error.is(Refusal::NoManager);
        error.is_transient() || (self.work.is_some() && has_lost_manager)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use tonic::{Code, Status};

    use super::*;
    use crate::error::{EXIT_FAILED, EXIT_NOT_CONVERGED};

    const SECOND: Duration = Duration::from_secs(1);

    fn no_leader() -> CliError {
        CliError::call("look", &Status::unavailable("no leader"))
    }

    fn locked() -> CliError {
        CliError::Call {
            attempt: "look".to_owned(),
            why: "locked".to_owned(),
            code: Code::FailedPrecondition,
            refusal: Some(Refusal::Locked),
        }
    }

    /// Asks a cluster that answers after `outage`. Returns the exit code, and the seconds waited.
    async fn ask_through(wait: &mut Wait, outage: Duration, error: fn() -> CliError) -> (u8, u64) {
        let began = Instant::now();
        let call = || ready(if began.elapsed() < outage { Err(error()) } else { Ok(()) });
        let code = wait.ask(call).await.map_or_else(|error| error.exit_code(), |()| 0);
        (code, began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_outage_exits_with_3_only_if_work_continues() {
        let ended = ask_through(&mut Wait::for_work("it"), Duration::MAX, no_leader).await;
        assert_eq!(ended, (EXIT_NOT_CONVERGED, 60));

        let ended = ask_through(&mut Wait::begin(), Duration::MAX, no_leader).await;
        assert_eq!(ended, (EXIT_FAILED, 60));
    }

    #[tokio::test(start_paused = true)]
    async fn each_outage_counts_from_its_first_failure() {
        let mut wait = Wait::for_work("it");
        for _ in 0..3 {
            // A stream is silent while nothing changes.
            sleep(10 * OUTAGE_MAX).await;
            assert_eq!(ask_through(&mut wait, 59 * SECOND, no_leader).await, (0, 59));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_time_limit_replaces_the_limit_of_an_outage() {
        for seconds in [5, 600] {
            let mut wait = Wait::for_work("it").at_most(seconds * SECOND);
            let ended = ask_through(&mut wait, Duration::MAX, no_leader).await;
            assert_eq!(ended, (EXIT_NOT_CONVERGED, seconds.into()));
        }

        let ended = ask_through(&mut Wait::begin().endless(), 3600 * SECOND, no_leader).await;
        assert_eq!(ended, (0, 3600));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_ends_the_wait_at_once() {
        let gone = || CliError::call("look", &Status::not_found("gone"));
        assert_eq!(ask_through(&mut Wait::for_work("it"), SECOND, gone).await, (EXIT_FAILED, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_manager_that_restarts_locked_does_not_fail_the_work() {
        let ended = ask_through(&mut Wait::for_work("it"), Duration::MAX, locked).await;
        assert_eq!(ended, (EXIT_NOT_CONVERGED, 60));

        let ended = ask_through(&mut Wait::begin(), Duration::MAX, locked).await;
        assert_eq!(ended, (EXIT_FAILED, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_slow_down_and_end_with_the_limit() {
        let mut wait = Wait::begin().every(4 * SECOND).slowing_to(9 * SECOND).at_most(25 * SECOND);
        let mut attempts = Vec::new();
        while wait.try_again().await {
            attempts.push(wait.elapsed().as_secs());
        }
        assert_eq!(attempts, [4, 10, 19, 28]);

        wait.extend();
        assert!(wait.try_again().await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_lengthens_the_pause_that_spares_the_leader() {
        let slow = || async {
            sleep(SECOND).await;
            Ok(())
        };
        let mut wait = Wait::begin().sparing_the_leader();
        wait.ask(slow).await.unwrap();
        wait.pause().await;
        assert_eq!(wait.elapsed().as_secs(), 5);
    }
}
