//! Tests of the leader's lifecycle with a single raft node.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex};
use std::time::Duration;

use consensus::{Member, Message, RaftId, Removal};
use futures_util::FutureExt;
use leadership::stages::{Stage, StageKind};
use manager_store::clock::Steady;
use manager_store::entropy::SystemEntropy;
use manager_store::raft::{Raft, fresh_raft_id};
use manager_store::state_machine::Machine;
use replica::{
    Applied, Config, PeerReports, Peers, Replica, RestoreError, SnapshotSource, StateMachine,
    Storage, SystemThreads, ThreadWork,
};
use storage::SnapshotFile;
use store::{Action, Change, Plan, State, Step, Transaction};
use types::node::{Availability, Certificate};
use types::{Annotations, Entropy, Extension, ExtensionId, Meta, NodeRole, Timestamp};

use super::*;
use control::certificate::new_node;

/// The timeout of every wait in these tests.
const PATIENCE: Duration = Duration::from_secs(120);

const START: Timestamp = Timestamp(1_700_000_000_000_000_000);

struct Nobody;

impl Peers for Nobody {
    fn attach(&self, _: PeerReports) {}
    fn membership(&self, _: &Membership) {}
    fn send(&self, _: RaftId, _: Vec<Message>) {}
    fn send_snapshot(&self, _: RaftId, _: Message, _: SnapshotFile) {}
    fn tell_removed(&self, _: RaftId) {}
    fn close(&self) {}

    fn greet(&self, _: RaftId) {}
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

struct Held(Machine, Arc<Barrier>);

impl StateMachine for Held {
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
fn tables(own: NodeId) -> State {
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
struct Alone {
    ledger: Arc<Ledger>,
    barrier: Arc<Barrier>,
    /// The wall clock's offset, in seconds.
    ahead: Arc<AtomicU64>,
    ready: watch::Receiver<bool>,
    stop: CancellationToken,
    _moved: watch::Sender<Addresses>,
    _dir: tempfile::TempDir,
}

impl Alone {
    fn start(threads: Arc<dyn Threads>, stages: Arc<MakeStages>) -> Self {
        let raft = Arc::new(Raft::default());
        let ahead = Arc::new(AtomicU64::new(0));
        let (clock, set) = (Steady::at(START), ahead.clone());
        let wall = move || {
            let ahead = Duration::from_secs(set.load(Ordering::Relaxed));
            clock.now().plus(ahead)
        };
        let ledger = Ledger::with_clock(
            tables(NodeId::MIN),
            Box::new(raft.clone()),
            wire::log::encode_transaction,
            Arc::new(wall),
        );
        let (machine, membership) = Machine::new(ledger.clone());
        let barrier = Arc::new(Barrier::default());
        let dir = tempfile::tempdir().unwrap();
        let (id, own) = (fresh_raft_id(), NodeId::MIN);
        let founder = Member {
            raft_id: id,
            node_id: own.to_string(),
            addr: "m:1".into(),
        };
        let mut config = Config::new(id, 1);
        config.threads = threads.clone();
        let storage = Storage::open(dir.path(), id, &Default::default()).unwrap();
        let machine = Held(machine, barrier.clone());
        let handle =
            Replica::bootstrap(config, machine, storage, Arc::new(Nobody), &founder).unwrap();
        raft.install(handle.clone());
        let (ready, is_ready) = watch::channel(false);
        let (moved, addresses) = watch::channel(Addresses::default());
        let leader = Leader {
            ledger: ledger.clone(),
            quorum: raft,
            handle,
            membership,
            dispatch: DispatchApi::new(),
            logs: LogBroker::new(ledger.clone()),
            scaling: Arc::default(),
            usage: <_>::default(),
            stages,
            threads,
            own,
            advertise_addr: founder.addr,
            moved: addresses,
            seed: None,
            ready,
        };
        let stop = CancellationToken::new();
        tokio::spawn(leader.run(stop.clone()));
        Self {
            ledger,
            barrier,
            ahead,
            ready: is_ready,
            stop,
            _moved: moved,
            _dir: dir,
        }
    }

    /// Waits until the manager's readiness as the leader equals `wanted`.
    async fn leaderships(&mut self, wanted: bool) {
        let leaderships = self.ready.wait_for(|ready| *ready == wanted);
        let waited = tokio::time::timeout(PATIENCE, leaderships).await;
        waited.expect("in time").expect("it lives");
    }
}

/// A stage that panics when it sees an extension, once.
struct Fragile(Arc<AtomicBool>);

impl Stage for Fragile {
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
async fn no_leadership_begins_over_what_one_that_lost_a_part_has_in_flight() {
    let panicked = Arc::new(AtomicBool::new(false));
    let stages = move |_: &State, _: Timestamp| {
        let stage: Box<dyn Stage> = Box::new(Fragile(panicked.clone()));
        vec![stage]
    };
    let mut alone = Alone::start(Arc::new(SystemThreads), Arc::new(stages));
    alone.leaderships(true).await;
    alone.barrier.set(true);
    let extension = Extension {
        id: ExtensionId::random(&mut SystemEntropy),
        meta: Meta::default(),
        annotations: Annotations::named("a"),
        description: String::new(),
    };
    let ledger = alone.ledger.clone();
    let create = Step::unguarded(Action::Create(extension.into()));
    let written = tokio::spawn(async move { ledger.write(|draft| draft.add(create)).await });
    alone.leaderships(false).await;
    let early = alone.ready.wait_for(|ready| *ready);
    let early = tokio::time::timeout(LEADERSHIP_PAUSE * 5, early)
        .await
        .is_ok();
    alone.barrier.set(false);
    assert!(!early, "what is in the log is not applied yet");
    alone.leaderships(true).await;
    assert_eq!(alone.ledger.state().extensions().len(), 1);
    written.await.unwrap().unwrap();
    alone.stop.cancel();
}

#[tokio::test(start_paused = true)]
async fn a_leadership_that_began_with_a_clock_behind_ends_and_the_next_goes_by_the_right_time() {
    let stages = |_: &State, _: Timestamp| Vec::<Box<dyn Stage>>::new();
    let mut alone = Alone::start(Arc::new(Tasks), Arc::new(stages));
    alone.leaderships(true).await;
    let first = alone.ledger.leadership().unwrap();
    let night = Duration::from_secs(8 * 3_600);
    alone.ahead.store(night.as_secs(), Ordering::Relaxed);
    alone.leaderships(false).await;
    alone.leaderships(true).await;
    let next = alone.ledger.leadership().unwrap();
    assert!(next > first);
    let now = alone.ledger.head(next, 0).unwrap().clock.now();
    assert!(now >= START.plus(night), "{now}");
    alone.stop.cancel();
}

#[tokio::test]
async fn no_leadership_begins_while_there_is_no_room_on_the_disk() {
    let id = fresh_raft_id();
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
    let (told, mut status) = watch::channel(leads(Disk::Full));
    let mut lifecycle = LeaderLifecycle::default();
    let early = next_leadership(&mut status, &mut lifecycle).now_or_never();
    assert_eq!(early, None);
    told.send_replace(leads(Disk::Ok));
    let begun = next_leadership(&mut status, &mut lifecycle).await;
    assert_eq!(begun.map(|l| l.term), Some(3));
}
