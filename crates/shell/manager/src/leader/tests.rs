//! Tests of the leader's lifecycle with a single raft node.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex};
use std::time::Duration;

use cluster_state::{Action, Change, Plan, State, Step, Transaction};
use consensus::{Member, Message, RaftId, Removal};
use disk_storage::SnapshotFile;
use futures_util::FutureExt;
use leadership::stages::{Stage, StageKind};
use raft_node::{
    Applied, Config, PeerReports, Peers, RaftNode, RestoreError, SnapshotSource, StateMachine,
    Storage, SystemThreads, ThreadWork,
};
use raft_store::clock::MonotonicClock;
use raft_store::entropy::SystemEntropy;
use raft_store::raft::{Raft, random_raft_id};
use raft_store::state_machine::StoreStateMachine;
use types::node::{Availability, Certificate};
use types::{Annotations, Entropy, Extension, ExtensionId, Meta, NodeRole, Timestamp};

use super::*;
use control::ca::certificate::new_node;

/// The timeout of every wait in these tests.
const TIMEOUT: Duration = Duration::from_secs(120);

const START: Timestamp = Timestamp(1_700_000_000_000_000_000);

struct NoPeers;

impl Peers for NoPeers {
    fn attach(&self, _: PeerReports) {}
    fn membership(&self, _: &Membership) {}
    fn send(&self, _: RaftId, _: Vec<Message>) {}
    fn send_snapshot(&self, _: RaftId, _: Message, _: SnapshotFile) {}
    fn notify_removed(&self, _: RaftId) {}
    fn close(&self) {}

    fn connect(&self, _: RaftId) {}
}

/// Spawns tasks instead of threads, so that everything uses the test's clock.
#[derive(Debug)]
struct Tasks;

impl Threads for Tasks {
    fn spawn(&self, _: &str, work: ThreadWork) -> io::Result<()> {
        tokio::spawn(work);
        Ok(())
    }
}

/// Blocks the application of log entries.
#[derive(Default)]
struct Barrier(Mutex<bool>, Condvar);

impl Barrier {
    fn set(&self, closed: bool) {
        *self.0.lock().unwrap() = closed;
        self.1.notify_all();
    }

    fn pass(&self) {
        let closed = self.0.lock().unwrap();
        drop(self.1.wait_while(closed, |closed| *closed).unwrap());
    }
}

struct BlockingStateMachine(StoreStateMachine, Arc<Barrier>);

impl StateMachine for BlockingStateMachine {
    fn apply(&mut self, committed: &[Applied]) {
        self.1.pass();
        self.0.apply(committed);
    }

    fn membership(&mut self, membership: &Arc<Membership>) {
        self.0.membership(membership);
    }

    fn capture(&self) -> Box<dyn SnapshotSource> {
        self.0.capture()
    }

    fn restore(&mut self, payload: &mut dyn io::Read) -> Result<(), RestoreError> {
        self.0.restore(payload)
    }
}

/// Returns a cluster state with one manager.
fn initial_state(own: NodeId) -> State {
    let certificate = Certificate::default();
    let node = new_node(own, NodeRole::Manager, Availability::Active, certificate, 0);
    let mut state = State::default();
    let create = Transaction {
        digest: None,
        version: 1,
        at: START,
        actions: vec![Action::Create(node.into())],
    };
    state.apply(&create).unwrap();
    state
}

/// The only manager of a cluster.
struct SingleManager {
    store: Arc<ReplicatedStore>,
    barrier: Arc<Barrier>,
    /// The wall clock's offset, in seconds.
    ahead: Arc<AtomicU64>,
    ready: watch::Receiver<bool>,
    stop: CancellationToken,
    _moved: watch::Sender<Addresses>,
    _dir: tempfile::TempDir,
}

impl SingleManager {
    fn start(threads: Arc<dyn Threads>, stages: Arc<StageFactory>) -> Self {
        let raft = Arc::new(Raft::default());
        let ahead = Arc::new(AtomicU64::new(0));
        let (clock, set) = (MonotonicClock::at(START), ahead.clone());
        let wall = move || {
            let ahead = Duration::from_secs(set.load(Ordering::Relaxed));
            clock.now().plus(ahead)
        };
        let store = ReplicatedStore::with_clock(
            initial_state(NodeId::MIN),
            Box::new(raft.clone()),
            wire::log::encode_transaction,
            Arc::new(wall),
        );
        let (machine, membership) = StoreStateMachine::new(store.clone());
        let barrier = Arc::new(Barrier::default());
        let dir = tempfile::tempdir().unwrap();
        let (id, own) = (random_raft_id(), NodeId::MIN);
        let first_member = Member { raft_id: id, node_id: own.to_string(), addr: "m:1".into() };
        let mut config = Config::new(id, 1);
        config.threads = threads.clone();
        let storage = Storage::open(dir.path(), id, &Default::default()).unwrap();
        let machine = BlockingStateMachine(machine, barrier.clone());
        let handle =
            RaftNode::bootstrap(config, machine, storage, Arc::new(NoPeers), &first_member)
                .unwrap();
        raft.install(handle.clone());
        let (ready, is_ready) = watch::channel(false);
        let (moved, addresses) = watch::channel(Addresses::default());
        let leader = Leader {
            one_offs: <_>::default(),
            past_offers: Arc::default(),
            store: store.clone(),
            quorum: raft,
            handle,
            membership,
            dispatch: DispatchApi::new(),
            logs: LogBroker::new(store.clone()),
            scaling: Arc::default(),
            usage: <_>::default(),
            stages,
            threads,
            own,
            advertise_addr: first_member.addr,
            moved: addresses,
            state_dir: dir.path().to_owned(),
            seed: None,
            is_forced: false.into(),
            ready,
        };
        let stop = CancellationToken::new();
        tokio::spawn(leader.run(stop.clone()));
        Self { store, barrier, ahead, ready: is_ready, stop, _moved: moved, _dir: dir }
    }

    /// Waits until the manager's readiness as the leader equals `wanted`.
    async fn wait_ready(&mut self, wanted: bool) {
        let wait_ready = self.ready.wait_for(|ready| *ready == wanted);
        let waited = tokio::time::timeout(TIMEOUT, wait_ready).await;
        waited.expect("in time").expect("it lives");
    }
}

/// A stage that panics when it sees an extension, once.
struct PanickingStage(Arc<AtomicBool>);

impl Stage for PanickingStage {
    fn kind(&self) -> StageKind {
        StageKind::Reaper
    }

    fn observe(&mut self, _: &Change) {}

    fn plan(&mut self, view: &State, _: Timestamp, _: &mut dyn Entropy) -> Plan {
        let panics = !view.extensions().is_empty() && !self.0.swap(true, Ordering::Relaxed);
        assert!(!panics, "as the test wants it");
        Plan::default()
    }
}

#[tokio::test]
async fn leadership_after_a_panic_waits_for_entries_in_flight() {
    let panicked = Arc::new(AtomicBool::new(false));
    let stages = move |_: &State, _: Timestamp| {
        let stage: Box<dyn Stage> = Box::new(PanickingStage(panicked.clone()));
        vec![stage]
    };
    let mut manager = SingleManager::start(Arc::new(SystemThreads), Arc::new(stages));
    manager.wait_ready(true).await;
    manager.barrier.set(true);
    let extension = Extension {
        id: ExtensionId::random(&mut SystemEntropy),
        meta: Meta::default(),
        annotations: Annotations::named("a"),
        description: String::new(),
    };
    let store = manager.store.clone();
    let create = Step::unguarded(Action::Create(extension.into()));
    let written = tokio::spawn(async move { store.write(|draft| draft.add(create)).await });
    manager.wait_ready(false).await;
    let early = manager.ready.wait_for(|ready| *ready);
    let early = tokio::time::timeout(LEADERSHIP_PAUSE * 5, early).await.is_ok();
    manager.barrier.set(false);
    assert!(!early, "what is in the log is not applied yet");
    manager.wait_ready(true).await;
    assert_eq!(manager.store.state().extensions().len(), 1);
    written.await.unwrap().unwrap();
    manager.stop.cancel();
}

#[tokio::test(start_paused = true)]
async fn lagging_clock_restarts_the_leadership_at_the_correct_time() {
    let stages = |_: &State, _: Timestamp| Vec::<Box<dyn Stage>>::new();
    let mut manager = SingleManager::start(Arc::new(Tasks), Arc::new(stages));
    manager.wait_ready(true).await;
    let first = manager.store.leadership().unwrap();
    let night = Duration::from_secs(8 * 3_600);
    manager.ahead.store(night.as_secs(), Ordering::Relaxed);
    manager.wait_ready(false).await;
    manager.wait_ready(true).await;
    let next = manager.store.leadership().unwrap();
    assert!(next > first);
    let now = manager.store.head(next, 0).unwrap().clock.now();
    assert!(now >= START.plus(night), "{now}");
    manager.stop.cancel();
}

#[tokio::test]
async fn no_leadership_begins_on_a_full_disk() {
    let id = random_raft_id();
    let leads = |disk| {
        Arc::new(Status {
            id,
            role: Role::Leader,
            term: 3,
            leader_id: Some(id),
            leader: None,
            ready_term: Some(3),
            applied: 7,
            committed: 7,
            last: 7,
            membership: Arc::default(),
            progress: Default::default(),
            removal: Removal::No,
            health: Default::default(),
            disk,
            stopped: None,
        })
    };
    let (sender, mut status) = watch::channel(leads(Disk::Full));
    let mut lifecycle = LeaderLifecycle::default();
    let early = next_leadership(&mut status, &mut lifecycle).now_or_never();
    assert_eq!(early, None);
    sender.send_replace(leads(Disk::Ok));
    let begun = next_leadership(&mut status, &mut lifecycle).await;
    assert_eq!(begun.map(|l| l.term), Some(3));
}
