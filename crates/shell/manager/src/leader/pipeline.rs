//! Drives the leader's [`Pipeline`]: proposes what it plans, and sleeps between its passes.
//!
//! The pipeline plans against the *head*: the committed state plus the proposals that are still in
//! flight. A *pass* runs each of its stages once.

use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use futures_util::FutureExt;
use leadership::Pipeline;
use leadership::stages::StageFactory;
use raft_store::clock::{MonotonicClock, sleep_until};
use raft_store::entropy::SystemEntropy;
use raft_store::{Head, Leadership, Proposal, ReplicatedStore};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The minimum delay after an idle pass. Many small writes then share one pass, and do not each
/// wake this thread. It grows while writes keep arriving that give no stage any work.
const IDLE_PAUSE: Backoff = Backoff::new(Duration::from_millis(3), Duration::from_millis(24));

/// Runs the stages until the leadership ends. A pass may take long, so use a dedicated thread.
///
/// All proposals are sent to `proposals`, whose receiver must await them to detect refusals.
pub async fn run(
    store: &ReplicatedStore,
    leadership: Leadership,
    create_stages: Arc<StageFactory>,
    proposals: &mpsc::Sender<Proposal>,
) {
    let Some(Head { state, clock, .. }) = store.head(leadership, 0) else {
        return;
    };
    let pipeline = Pipeline::new(create_stages, state, clock.now());
    let mut driver = Driver { store, leadership, proposals, pipeline, clock };

    let mut idle_pause = IDLE_PAUSE;
    while let Some(has_planned) = driver.pass().await {
        if !has_planned {
            tokio::time::sleep(idle_pause.next_delay()).await;
        }
        if has_planned || !driver.has_head_advanced() {
            idle_pause.reset();
        }
        driver.wait_for_work().await;
    }
}

struct Driver<'a> {
    store: &'a ReplicatedStore,
    leadership: Leadership,
    proposals: &'a mpsc::Sender<Proposal>,
    pipeline: Pipeline,
    clock: MonotonicClock,
}

impl Driver<'_> {
    /// Returns whether the head has changes that the stages have not observed.
    fn has_head_advanced(&self) -> bool {
        let seen = self.pipeline.head().version();
        self.store.wait_for_head(self.leadership, seen).now_or_never().is_some()
    }

    /// Waits until the head advances or the next pass is due.
    async fn wait_for_work(&mut self) {
        let due = self.pipeline.next_pass(self.clock.now()).map(|time| self.clock.instant(time));
        if due.is_some_and(|due| due <= Instant::now()) {
            return;
        }

        let seen = self.pipeline.head().version();
        tokio::select! {
            biased;
            () = self.store.wait_for_head(self.leadership, seen) => {}
            () = sleep_until(due) => {}
        }
    }

    /// Feeds the head's new commits to the pipeline. Returns `None` if the leadership has ended.
    fn catch_up(&mut self) -> Option<()> {
        let head = self.store.head(self.leadership, self.pipeline.head().version())?;
        self.pipeline.catch_up(head.state, head.commits, self.clock.now());
        Some(())
    }

    /// Runs every stage once, and returns whether any planned a step. Returns `None` if the
    /// leadership has ended.
    async fn pass(&mut self) -> Option<bool> {
        let mut has_planned = false;
        self.catch_up()?;
        self.pipeline.begin();
        while let Some(stage) = self.pipeline.advance() {
            let plan = self.pipeline.plan(self.clock.now(), &mut SystemEntropy);
            let planned = plan.steps.len();
            if planned == 0 {
                continue;
            }
            has_planned = true;

            let (proposals, dropped) = self.store.propose_plan(self.leadership, plan)?;
            tracing::debug!(stage = stage.name(), planned, dropped, "planned");
            for proposal in proposals {
                // The receiver ends with the leadership, and so does this loop.
                let _gone = self.proposals.send(proposal).await;
            }

            self.store.wait_for_capacity(self.leadership).await;
            self.catch_up()?;
        }
        Some(has_planned)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use bytes::Bytes;
    use cluster_state::{Change, Plan, State};
    use leadership::stages::{Stage, StageKind};
    use tokio::task::JoinHandle;
    use tokio::time::sleep;
    use types::{Annotations, Entropy, Extension, ExtensionId, Meta, Timestamp};

    use super::*;
    use raft_store::Log;

    const LEADERSHIP: Leadership = Leadership { term: 1, epoch: 0 };
    /// The delay after which the test stage requests a second pass.
    const LATER: Duration = Duration::from_secs(60);

    /// A log that keeps everything in flight.
    struct PendingLog;

    impl Log for PendingLog {
        fn propose(&self, _: Leadership, _: Bytes) -> Proposal {
            Box::pin(std::future::pending())
        }
    }

    /// A stage that counts its passes, and requests one more after `LATER`.
    struct CountingStage(Arc<AtomicUsize>);

    impl Stage for CountingStage {
        fn kind(&self) -> StageKind {
            StageKind::Reaper
        }

        fn observe(&mut self, _: &Change) {}

        fn plan(&mut self, _: &State, now: Timestamp, _: &mut dyn Entropy) -> Plan {
            let is_first = self.0.fetch_add(1, Ordering::Relaxed) == 0;
            Plan { wake_at: is_first.then(|| now.plus(LATER)), ..Plan::default() }
        }
    }

    struct Fixture {
        store: Arc<ReplicatedStore>,
        passes: Arc<AtomicUsize>,
        running: JoinHandle<()>,
    }

    fn extension() -> Extension {
        Extension {
            id: ExtensionId::random(&mut SystemEntropy),
            meta: Meta::default(),
            annotations: Annotations::default(),
            description: String::new(),
        }
    }

    /// Runs a pipeline with one [`CountingStage`].
    fn start() -> Fixture {
        let store = ReplicatedStore::new(State::default(), Box::new(PendingLog), |_| Bytes::new());
        store.become_leader(LEADERSHIP);
        let passes = Arc::new(AtomicUsize::new(0));
        let (proposals, _outcomes) = mpsc::channel(1);
        let (of_run, counter) = (store.clone(), passes.clone());
        let running = tokio::spawn(async move {
            let create_stages = move |_: &State, _: Timestamp| {
                let stage: Box<dyn Stage> = Box::new(CountingStage(counter.clone()));
                vec![stage]
            };
            run(&of_run, LEADERSHIP, Arc::new(create_stages), &proposals).await;
        });
        Fixture { store, passes, running }
    }

    fn write(store: &ReplicatedStore) {
        let mut plan = Plan::default();
        let create = cluster_state::Action::Create(extension().into());
        plan.push(cluster_state::Step::unguarded(create));
        assert!(store.propose_plan(LEADERSHIP, plan).is_some());
    }

    /// Writes at the given interval, and returns the number of passes meanwhile.
    async fn passes_during(fixture: &Fixture, writes: usize, interval_ms: u64) -> usize {
        let before = fixture.passes.load(Ordering::Relaxed);
        for _ in 0..writes {
            write(&fixture.store);
            sleep(Duration::from_millis(interval_ms)).await;
        }
        fixture.passes.load(Ordering::Relaxed) - before
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_of_writes_without_work_shares_few_passes() {
        for interval_ms in [1, 2] {
            let writes = 480 / interval_ms as usize;
            let passes = passes_during(&start(), writes, interval_ms).await;
            assert!((20..=45).contains(&passes), "{passes} passes at {interval_ms} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_write_gets_its_own_pass_again_once_a_stream_has_ended() {
        let fixture = start();
        passes_during(&fixture, 100, 1).await;
        sleep(Duration::from_millis(100)).await;

        assert_eq!(passes_during(&fixture, 20, 6).await, 20);
    }

    #[tokio::test(start_paused = true)]
    async fn stages_run_only_after_a_change_or_their_wake_time() {
        let Fixture { store, passes, running } = start();
        let after = async |span: Duration| {
            tokio::time::advance(span).await;
            tokio::task::yield_now().await;
            passes.load(Ordering::Relaxed)
        };
        assert_eq!(after(Duration::ZERO).await, 1);
        assert_eq!(after(LATER / 2).await, 1);
        assert_eq!(after(LATER).await, 2);
        assert_eq!(after(LATER * 60).await, 2);
        write(&store);
        assert_eq!(after(Duration::ZERO).await, 3);
        store.step_down();
        running.await.unwrap();
    }
}
