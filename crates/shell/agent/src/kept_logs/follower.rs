//! Sends the log of one task to the keepers.
//!
//! The work is done in *passes*. A pass asks each keeper for its cursor, reads the log once
//! from the earliest of them, and feeds one [`Batcher`] for each keeper. A keeper that fails drops
//! out of the pass. When it answers again, or after any other trouble, a new pass begins.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backoff::Backoff;
use executor::{ExecError, Executor, LogOptions, LogStream, Output};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use log_store::{Batcher, GapReason};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use types::{TaskId, Timestamp};
use wire::swarm::v1::append_logs_request::Source;

use super::links::{Link, Links};

/// After this time, the log of a task is read although the task is not healthy yet.
const START_PATIENCE: Duration = Duration::from_secs(5);

/// For how long lines are collected before they are sent.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// How often a silent task checks for a missing keeper, and for a clock that was set back.
const IDLE_CHECK_PERIOD: Duration = Duration::from_secs(30);

/// A silent log is examined after 1, 2, 4 and 8 idle checks, and then after each this many.
const IDLE_CHECKS_PER_PROBE_MAX: u32 = 16;

/// For how long the engine may take to end the log of a task that has ended.
const END_GRACE: Duration = Duration::from_millis(250);

/// For how long the gap of a removed task waits for a keeper.
const MARKER_PATIENCE: Duration = Duration::from_secs(24 * 3_600);

/// The delay between passes, each of which makes the engine scan its log.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));

/// What the agent knows about a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Running,
    Ended,
    /// The removal of its container is waiting.
    Removing,
}

pub(super) struct Follower {
    pub(super) task: TaskId,
    pub(super) executor: Arc<dyn Executor>,
    pub(super) links: watch::Receiver<Links>,
    pub(super) phase: watch::Receiver<Phase>,
    pub(super) started: CancellationToken,
    pub(super) is_stored: watch::Sender<bool>,
    /// Whether the task has had a log, and a keeper that wanted it.
    pub(super) has_read: bool,
}

/// A keeper that takes part in a pass.
struct Target {
    link: Arc<Link>,
    batcher: Batcher,
}

/// The time in which a followed log has delivered nothing.
struct Silence {
    /// The time of the last line.
    since: Timestamp,
    checks: u32,
}

impl Silence {
    /// Counts an idle check, and returns whether to ask the engine for missed lines.
    fn is_probe_due(&mut self) -> bool {
        self.checks += 1;
        self.checks.is_power_of_two() || self.checks.is_multiple_of(IDLE_CHECKS_PER_PROBE_MAX)
    }
}

#[derive(PartialEq, Eq)]
enum PassEnd {
    /// Every keeper that answers has the whole log.
    Complete,
    /// The log cannot or must not be kept.
    Excluded,
    Interrupted,
}

fn wall_clock() -> u64 {
    Timestamp::ZERO.plus(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()).0
}

impl Follower {
    /// Sends the log, and a gap if the task is removed before a keeper has its end.
    pub(super) async fn run(mut self) {
        Box::pin(self.wait_for_start()).await;
        let is_excluded = self.follow().await == PassEnd::Excluded;
        let lacks_end = self.has_read && !is_excluded && !*self.is_stored.borrow();

        // The removal must not wait for the marker.
        self.is_stored.send_replace(true);
        if lacks_end {
            let _no_keeper_returned =
                timeout(MARKER_PATIENCE, Box::pin(self.mark_lost_end())).await;
        }
    }

    /// Leaves the engine to the start of the task. The keepers learn of the task at once, because
    /// they reject an unknown one that has been removed from the cluster state.
    async fn wait_for_start(&mut self) {
        self.open_missing(&[]).await;
        tokio::select! {
            () = self.started.cancelled() => {}
            () = sleep(START_PATIENCE) => {}
            _ = self.phase.wait_for(|phase| *phase != Phase::Running) => {}
        }
    }

    async fn mark_lost_end(&mut self) {
        let removed_at = wall_clock();
        drop(self.links.wait_for(|links| links.iter().flatten().next().is_some()).await);

        let mut targets = self.open_missing(&[]).await.unwrap_or_default();
        for target in &mut targets {
            target.batcher.skip_to(removed_at, GapReason::Rotated);
        }
        self.send(&mut targets, true).await;
    }

    /// Runs passes until the task is removed. Returns how the last one has ended.
    async fn follow(&mut self) -> PassEnd {
        let mut backoff = RETRY_BACKOFF;
        loop {
            let phase = *self.phase.borrow_and_update();
            let began = Instant::now();
            let end = Box::pin(self.pass(phase)).await;
            let is_reconnecting = self.links.borrow().is_none();
            if end == PassEnd::Excluded || (phase == Phase::Removing && !is_reconnecting) {
                return end;
            }
            if began.elapsed() > 2 * IDLE_CHECK_PERIOD {
                backoff.reset();
            }

            // After a complete pass, only a keeper that returns or is new needs another.
            let has_links = self.links.borrow().iter().flatten().next().is_some();
            let must_retry = has_links && (end == PassEnd::Interrupted || phase == Phase::Running);
            tokio::select! {
                () = sleep(backoff.next_delay()), if must_retry => {}
                Ok(()) = self.links.changed(), if !must_retry => {}
                _ = self.phase.changed() => {}
            }

            let is_removing = *self.phase.borrow() == Phase::Removing;
            if self.phase.has_changed().is_err() || (is_removing && *self.is_stored.borrow()) {
                return end;
            }
        }
    }

    async fn pass(&mut self, phase: Phase) -> PassEnd {
        drop(self.links.wait_for(Option::is_some).await);
        let Some(mut targets) = self.open_missing(&[]).await else { return PassEnd::Excluded };
        if targets.is_empty() {
            return PassEnd::Interrupted;
        }

        let follow = phase == Phase::Running;
        if follow {
            self.is_stored.send_replace(false);
        }
        let options = read_options(&mut targets, follow);
        let copied = match self.executor.logs(self.task, options.clone()).await {
            Ok(stream) => {
                self.has_read = true;
                self.copy(stream, &options, &mut targets).await
            }
            Err(error) => Err(error),
        };

        // An error in the middle of a log does not mean that its driver cannot be read.
        let is_unreadable = matches!(copied, Err(ExecError::Rejected(_)))
            && *self.phase.borrow() == Phase::Running
            && targets.iter().all(|target| target.batcher.read_from() == 0);
        if is_unreadable {
            targets
                .iter_mut()
                .for_each(|target| target.batcher.skip_to(wall_clock(), GapReason::Unreadable));
        }

        let is_at_end = matches!(copied, Ok(PassEnd::Complete));
        self.send(&mut targets, is_at_end).await;
        if is_unreadable {
            PassEnd::Excluded
        } else if is_at_end && self.missing_links(&targets).is_empty() {
            PassEnd::Complete
        } else {
            PassEnd::Interrupted
        }
    }

    fn missing_links(&mut self, targets: &[Target]) -> Vec<Arc<Link>> {
        let mut links = self.links.borrow_and_update().clone().unwrap_or_default();
        links.retain(|link| !targets.iter().any(|target| Arc::ptr_eq(&target.link, link)));
        links
    }

    /// Gets the cursors of the keepers that are not among `targets`. Returns `None` if the task is
    /// excluded.
    async fn open_missing(&mut self, targets: &[Target]) -> Option<Vec<Target>> {
        let links = self.missing_links(targets);
        let cursors = join_all(links.iter().map(|link| link.cursor(self.task))).await;

        let mut opened = Vec::new();
        for (link, answer) in links.into_iter().zip(cursors) {
            if let Ok(cursor) = answer {
                opened.push(Target { link, batcher: Batcher::new(cursor?) });
            }
        }
        Some(opened)
    }

    /// Sends lines until the log ends or a new pass is needed. The last ones stay in the batchers.
    async fn copy(
        &mut self,
        mut stream: LogStream,
        options: &LogOptions,
        targets: &mut Vec<Target>,
    ) -> Result<PassEnd, ExecError> {
        let mut timer = std::pin::pin!(sleep(BATCH_DELAY));
        let mut is_idle = false;
        let mut has_ended = false;
        let mut silence = Silence { since: options.since, checks: 0 };
        let mut is_catching_up = false;

        while !targets.is_empty() {
            tokio::select! {
                line = stream.next() => {
                    let Some(line) = line.transpose()? else {
                        if is_catching_up {
                            break;
                        }
                        return Ok(PassEnd::Complete);
                    };
                    silence = Silence { since: silence.since.max(line.timestamp), checks: 0 };
                    for Target { batcher, .. } in targets.iter_mut() {
                        batcher.push(line.timestamp.0, line.output == Output::Stderr, &line.data);
                    }
                    if targets.iter().any(|target| target.batcher.is_full()) {
                        self.send(targets, false).await;
                    }
                    if std::mem::take(&mut is_idle) {
                        timer.as_mut().reset(Instant::now() + BATCH_DELAY);
                    }
                }
                () = &mut timer => {
                    self.send(targets, false).await;
                    let hides_new_lines = options.follow && wall_clock() < options.since.0;
                    let opened = self.open_missing(targets).await;
                    let has_new_keeper = opened.is_some_and(|new| !new.is_empty());
                    if has_ended || hides_new_lines || (options.follow && has_new_keeper) {
                        break;
                    }

                    let is_followed = options.follow && options.tail.is_none() && !is_catching_up;
                    if is_idle
                        && is_followed
                        && silence.is_probe_due()
                        && let Some(missed) = Box::pin(self.missed_lines(silence.since)).await
                    {
                        (stream, is_catching_up) = (missed, true);
                    }
                    is_idle = true;
                    timer.as_mut().reset(Instant::now() + IDLE_CHECK_PERIOD);
                }
                Ok(()) = self.links.changed(), if is_idle => timer.as_mut().reset(Instant::now()),
                _ = self.phase.changed(), if options.follow && !has_ended => {
                    // The followed log of a container that has never started does not end.
                    self.phase.mark_changed();
                    has_ended = true;
                    is_idle = false;
                    timer.as_mut().reset(Instant::now() + END_GRACE);
                }
            }
        }
        Ok(PassEnd::Interrupted)
    }

    /// Returns the lines after `last` that a followed log has not delivered. The engine keeps that
    /// stream open and silent once its file has been truncated.
    async fn missed_lines(&self, last: Timestamp) -> Option<LogStream> {
        let probe = async {
            // Reading by time scans the whole log, so the last line is asked for first.
            let tail = LogOptions { tail: Some(1), ..LogOptions::default() };
            let newest = self.executor.logs(self.task, tail).await.ok()?.next().await;
            if matches!(newest, Some(Ok(line)) if line.timestamp <= last) {
                return None;
            }

            let since = Timestamp(last.0.saturating_add(1));
            let later = LogOptions { since, ..LogOptions::default() };
            self.executor.logs(self.task, later.clone()).await.ok()?.next().await?.ok()?;
            self.executor.logs(self.task, later).await.ok()
        };
        timeout(IDLE_CHECK_PERIOD, probe).await.ok()?
    }

    /// Sends each keeper its batch, and drops those that fail.
    async fn send(&self, targets: &mut Vec<Target>, is_at_end: bool) {
        let mut calls = FuturesUnordered::new();
        for mut target in std::mem::take(targets) {
            calls.push(async move {
                if let Some(batch) = target.batcher.take() {
                    target.link.append(Source::TaskId(self.task.to_string()), &batch).await.ok()?;
                }
                Some(target)
            });
        }

        while let Some(succeeded) = calls.next().await {
            if is_at_end && succeeded.is_some() {
                self.is_stored.send_replace(true);
            }
            targets.extend(succeeded);
        }
    }
}

/// Chooses where the reading begins.
fn read_options(targets: &mut [Target], follow: bool) -> LogOptions {
    let now = wall_clock();
    let start = |target: &Target| match target.batcher.read_from() {
        // A cursor expires with its lines, which must not be sent again.
        0 => Timestamp(now).minus(target.link.age).0,
        time => time,
    };
    let since = targets.iter().map(start).min().unwrap_or_default();
    if since <= now {
        return LogOptions { follow, since: Timestamp(since), ..LogOptions::default() };
    }

    // The clock was set back, so asking by time would hide the lines after a cursor.
    if !follow {
        return LogOptions::default();
    }
    targets.iter_mut().for_each(|target| target.batcher.skip_to(now, GapReason::Clock));
    LogOptions { follow, tail: Some(0), ..LogOptions::default() }
}
