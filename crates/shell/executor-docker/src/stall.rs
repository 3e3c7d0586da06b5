//! Finds an engine that is stuck, which makes its node [impaired](types::impairment).
//!
//! A slow call proves nothing: a pull, or the copy of an image's files into a volume, may take an
//! hour. It only causes a *probe*, a call of `/version`. That does no work, but unlike `/_ping` it
//! needs an answer from containerd. While all calls are fast, nothing here runs.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use types::impairment::RECOVERY_TIME;
use types::{EngineLabel, Labels};

use crate::engine::Engine;

/// The time after which preparing or starting a task is slow.
pub(crate) const SLOW_TASK: Duration = Duration::from_secs(10);

/// The time after which describing the node is slow. A description has to arrive much sooner than a
/// container, because it falls back to cached answers.
pub(crate) const SLOW_DESCRIPTION: Duration = Duration::from_secs(1);

/// The engine is stuck if a probe has no answer after this many seconds. They are counted one by
/// one, so that a pause of the whole machine counts as a single second.
const PROBE_SECS_MAX: u32 = 20;

const SECOND: Duration = Duration::from_secs(1);

const REASON: &str = "its Docker Engine or containerd has stopped answering";

/// Probes the engine whenever a call is slow, until it is dropped.
#[derive(Debug)]
pub(crate) struct StallMonitor {
    shared: Arc<Shared>,
    _probes: AbortOnDropHandle<()>,
}

#[derive(Debug, Default)]
struct Shared {
    slow_call: Notify,
    is_impaired: AtomicBool,
    changed: Notify,
}

impl StallMonitor {
    pub(crate) fn start(engine: Engine) -> Self {
        Self::with_probe(move || {
            let docker = engine.docker();
            async move { docker.version().await.is_ok() }
        })
    }

    /// `probe` returns whether the engine has answered.
    fn with_probe<F>(probe: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = bool> + Send + 'static,
    {
        let shared = Arc::<Shared>::default();
        let probes = tokio::spawn(probe_when_slow(shared.clone(), probe));
        Self { shared, _probes: AbortOnDropHandle::new(probes) }
    }

    /// Runs a call, and asks for a probe each time that it has taken another `slow`.
    pub(crate) async fn watch<T>(
        &self,
        slow: Duration,
        mut call: impl Future<Output = T> + Unpin,
    ) -> T {
        loop {
            match timeout(slow, &mut call).await {
                Ok(result) => return result,
                Err(_) => self.shared.slow_call.notify_one(),
            }
        }
    }

    /// Adds the verdict to the node's engine labels.
    pub(crate) fn describe(&self, labels: &mut Labels) {
        if self.shared.is_impaired.load(Ordering::Relaxed) {
            EngineLabel::ImpairedEngine.set(labels, REASON);
        }
    }

    /// Waits until the verdict has changed.
    pub(crate) async fn changed(&self) {
        self.shared.changed.notified().await;
    }
}

impl Shared {
    fn set_impaired(&self, is_impaired: bool) {
        if self.is_impaired.swap(is_impaired, Ordering::Relaxed) != is_impaired {
            tracing::warn!(is_impaired, "the condition of the Docker Engine has changed");
            self.changed.notify_one();
        }
    }
}

async fn probe_when_slow<F: Future<Output = bool>>(shared: Arc<Shared>, probe: impl Fn() -> F) {
    let mut recovers_at = None;

    loop {
        let slow_call = shared.slow_call.notified();
        if let Some(deadline) = recovers_at {
            if timeout_at(deadline, slow_call).await.is_err() {
                shared.set_impaired(false);
                recovers_at = None;
                continue;
            }
        } else {
            slow_call.await;
        }

        let mut answer = pin!(async {
            while !probe().await {
                sleep(SECOND).await;
            }
        });
        if !is_prompt(&mut answer).await {
            shared.set_impaired(true);
            answer.await;
            recovers_at = Some(Instant::now() + RECOVERY_TIME);
        }
    }
}

async fn is_prompt(answer: &mut (impl Future<Output = ()> + Unpin)) -> bool {
    for _ in 0..PROBE_SECS_MAX {
        if timeout(SECOND, &mut *answer).await.is_ok() {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    fn is_impaired(monitor: &StallMonitor) -> bool {
        let mut labels = Labels::new();
        monitor.describe(&mut labels);
        !labels.is_empty()
    }

    async fn call_that_takes(monitor: &StallMonitor, secs: u64) {
        monitor.watch(SLOW_TASK, Box::pin(sleep(Duration::from_secs(secs)))).await;
    }

    #[tokio::test(start_paused = true)]
    async fn only_slow_calls_cause_probes_and_a_long_pull_is_no_fault() {
        let probes = Arc::new(AtomicUsize::new(0));
        let counter = probes.clone();
        let monitor = StallMonitor::with_probe(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            std::future::ready(true)
        });

        call_that_takes(&monitor, 9).await;
        sleep(RECOVERY_TIME).await;
        assert_eq!(probes.load(Ordering::Relaxed), 0);

        call_that_takes(&monitor, 3_605).await;
        assert_eq!(probes.load(Ordering::Relaxed), 360);
        assert!(!is_impaired(&monitor));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_engine_impairs_its_node_until_it_has_answered_for_five_minutes() {
        let continues_at = Instant::now() + Duration::from_secs(600);
        let monitor = StallMonitor::with_probe(move || async move {
            tokio::time::sleep_until(continues_at).await;
            true
        });

        call_that_takes(&monitor, 29).await;
        assert!(!is_impaired(&monitor));
        timeout(2 * SECOND, monitor.changed()).await.unwrap();
        assert!(is_impaired(&monitor));

        tokio::time::sleep_until(continues_at + RECOVERY_TIME - SECOND).await;
        assert!(is_impaired(&monitor));
        timeout(2 * SECOND, monitor.changed()).await.unwrap();
        assert!(!is_impaired(&monitor));
    }
}
