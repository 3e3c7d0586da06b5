//! Tests of the replicated store, with a log that commits on demand.

use std::collections::VecDeque;
use std::time::Duration;

use cluster_state::ApplyError;
use tokio::sync::oneshot;
use types::{Annotations, Extension, ExtensionId, Meta, Timestamp};

use cluster_state::{Action, Step};
use leadership::{IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX};

use super::*;
use crate::entropy::SystemEntropy;

const FIRST: Leadership = Leadership { term: 1, epoch: 0 };

#[derive(Default)]
struct HeldLog(Mutex<VecDeque<Held>>);

/// A proposal's term, and the sender for its outcome.
type Held = (u64, oneshot::Sender<Result<(), ProposeFailure>>);

impl Log for Arc<HeldLog> {
    fn propose(&self, leadership: Leadership, _data: Bytes) -> Proposal {
        let (sender, receiver) = oneshot::channel();
        lock(&self.0).push_back((leadership.term, sender));
        Box::pin(async move { receiver.await.unwrap_or(Err(ProposeFailure::Unknown)) })
    }
}

fn setup() -> (Arc<HeldLog>, Arc<ReplicatedStore>) {
    let log = Arc::new(HeldLog::default());
    let store = ReplicatedStore::new(State::default(), Box::new(log.clone()), |_| Bytes::new());
    (log, store)
}

fn apply(store: &ReplicatedStore, term: u64, decode: impl FnOnce() -> Transaction) {
    store.apply([(term, decode)]);
}

fn commit_one(log: &HeldLog, store: &ReplicatedStore) {
    let (term, done) = lock(&log.0).pop_front().expect("something was proposed");
    apply(store, term, || panic!("the leader does not decode its own entries"));
    done.send(Ok(())).expect("the writer waits");
}

fn create(draft: &mut Draft, name: &str) -> Result<(), cluster_state::StepError> {
    let extension = Extension {
        id: ExtensionId::random(&mut SystemEntropy),
        meta: Meta::default(),
        annotations: Annotations::named(name),
        description: String::new(),
    };
    draft.add(cluster_state::Step::unguarded(Action::Create(extension.into())))
}

/// Drafts without waiting for the outcome.
fn draft(
    store: &ReplicatedStore,
    name: &str,
) -> Result<Proposal, WriteError<cluster_state::StepError>> {
    let drafted = store.draft(&mut Some(|draft: &mut Draft| create(draft, name)))?;
    let outcome = drafted.expect("there is room").outcome;
    let (_, proposal) = outcome.map_err(WriteError::Refused)?;
    Ok(proposal.expect("not empty"))
}

#[tokio::test]
async fn a_writer_waits_while_too_much_is_in_flight() {
    let (log, store) = setup();
    store.become_leader(FIRST);
    let held: Vec<_> =
        (0..IN_FLIGHT_MAX).map(|n| draft(&store, &format!("n{n}")).unwrap()).collect();
    let writer = tokio::spawn({
        let store = store.clone();
        async move { store.write(|draft| create(draft, "last")).await }
    });
    tokio::task::yield_now().await;
    assert_eq!(lock(&log.0).len(), IN_FLIGHT_MAX);
    commit_one(&log, &store);
    while lock(&log.0).len() < IN_FLIGHT_MAX {
        tokio::task::yield_now().await;
    }
    for _ in 0..IN_FLIGHT_MAX {
        commit_one(&log, &store);
    }
    writer.await.unwrap().unwrap();
    drop(held);
}

/// Encodes a transaction as one byte for each byte of its descriptions.
fn sized(tx: &Transaction) -> Bytes {
    let size = |action: &Action| match action {
        Action::Create(cluster_state::Object::Extension(e)) => e.description.len(),
        _ => 0,
    };
    Bytes::from(vec![0; tx.actions.iter().map(size).sum()])
}

fn large_step(name: &str, bytes: usize) -> Step {
    let extension = Extension {
        id: ExtensionId::random(&mut SystemEntropy),
        meta: Meta::default(),
        annotations: Annotations::named(name),
        description: "x".repeat(bytes),
    };
    Step::unguarded(Action::Create(extension.into()))
}

#[tokio::test]
async fn rejects_an_oversized_change_without_side_effects() {
    let log = Arc::new(HeldLog::default());
    let store = ReplicatedStore::new(State::default(), Box::new(log.clone()), sized);
    store.become_leader(FIRST);
    let step = large_step("a", TRANSACTION_BYTES_MAX + 1);
    let refused = store.write(|draft| draft.add(step)).await;
    assert!(matches!(refused, Err(WriteError::TooLarge { .. })));
    assert!(lock(&log.0).is_empty());
    let head = store.head(FIRST, 0).unwrap();
    assert_eq!(head.state.version(), 0);
}

#[tokio::test]
async fn a_large_plan_is_proposed_in_parts_and_a_step_that_never_fits_is_dropped() {
    let log = Arc::new(HeldLog::default());
    let store = ReplicatedStore::new(State::default(), Box::new(log.clone()), sized);
    store.become_leader(FIRST);
    let third = TRANSACTION_BYTES_MAX / 3 + 1;
    let mut plan = Plan::default();
    for name in ["a", "b", "c", "d"] {
        plan.push(large_step(name, third));
    }
    plan.push(large_step("e", TRANSACTION_BYTES_MAX + 1));
    let (proposals, dropped) = store.propose_plan(FIRST, plan).unwrap();
    assert_eq!(dropped, 1);
    assert_eq!(proposals.len(), lock(&log.0).len());
    let head = store.head(FIRST, 0).unwrap();
    assert_eq!(head.state.extensions().len(), 4);
    while !lock(&log.0).is_empty() {
        commit_one(&log, &store);
    }
    assert_eq!(store.state().extensions().len(), 4);
}

#[tokio::test]
async fn writers_wait_while_too_many_bytes_are_in_flight() {
    let log = Arc::new(HeldLog::default());
    let store = ReplicatedStore::new(State::default(), Box::new(log.clone()), sized);
    store.become_leader(FIRST);
    let size = 1 << 20;
    let mut held = Vec::new();
    for n in 0..IN_FLIGHT_BYTES_MAX / size {
        let step = large_step(&format!("n{n}"), size);
        let drafted = store.draft(&mut Some(|draft: &mut Draft| draft.add(step)));
        held.push(drafted.unwrap().expect("there is room"));
    }
    let full = store.draft(&mut Some(|draft: &mut Draft| create(draft, "a")));
    assert!(full.unwrap().is_none());
    commit_one(&log, &store);
    let _proposal = draft(&store, "a").unwrap();
}

#[tokio::test]
async fn detects_a_refusal_after_the_writer_is_dropped() {
    let (log, store) = setup();
    store.become_leader(FIRST);
    drop(draft(&store, "a").unwrap());
    let (_, done) = lock(&log.0).pop_front().unwrap();
    let full = ProposeFailure::Refused("the disk is full".into());
    done.send(Err(full)).unwrap();
    assert_eq!(store.wait_for_refusal(FIRST).await, "the disk is full");
}

#[tokio::test]
async fn a_follower_refuses_to_write() {
    let (_, store) = setup();
    let result = store.write(|draft| create(draft, "a")).await;
    assert!(matches!(result, Err(WriteError::NotLeader)));
}

/// Spawns a write. `confirmed` is the result of its leadership check.
fn spawn_write(
    store: &Arc<ReplicatedStore>,
    name: &'static str,
    confirmed: bool,
) -> tokio::task::JoinHandle<Result<(), WriteError<cluster_state::StepError>>> {
    let store = store.clone();
    tokio::spawn(async move {
        let confirm = |_| std::future::ready(confirmed);
        store.write_confirmed(|draft| create(draft, name), confirm).await
    })
}

#[tokio::test]
async fn edit_error_waits_until_its_base_state_commits() {
    let (log, store) = setup();
    store.become_leader(FIRST);
    let _first = draft(&store, "a").unwrap();
    let again = spawn_write(&store, "a", true);
    tokio::task::yield_now().await;
    assert!(!again.is_finished());
    commit_one(&log, &store);
    assert!(matches!(again.await.unwrap(), Err(WriteError::Refused(_))));
}

#[tokio::test]
async fn edit_error_is_withheld_if_its_base_state_never_commits() {
    let (_log, store) = setup();
    store.become_leader(FIRST);
    let _first = draft(&store, "a").unwrap();
    let again = spawn_write(&store, "a", true);
    tokio::task::yield_now().await;
    store.step_down();
    assert!(matches!(again.await.unwrap(), Err(WriteError::NotLeader)));
}

#[tokio::test]
async fn edit_error_is_withheld_if_leadership_is_unconfirmed() {
    let (log, store) = setup();
    store.become_leader(FIRST);
    let _first = draft(&store, "a").unwrap();
    commit_one(&log, &store);
    let again = spawn_write(&store, "a", false).await.unwrap();
    assert!(matches!(again, Err(WriteError::NotLeader)));
}

#[tokio::test]
async fn writes_are_seen_by_writers_at_once_and_by_readers_when_committed() {
    let (log, store) = setup();
    store.become_leader(FIRST);
    let first = draft(&store, "a").unwrap();
    let again = draft(&store, "a");
    let Err(WriteError::Refused(cluster_state::StepError::Action(ApplyError::NameTaken {
        ..
    }))) = again
    else {
        panic!("the name is taken by a write in flight");
    };
    let second = draft(&store, "b").unwrap();
    assert!(store.state().extensions().is_empty());
    commit_one(&log, &store);
    assert_eq!(store.state().extensions().len(), 1);
    first.await.unwrap();
    commit_one(&log, &store);
    second.await.unwrap();
    assert_eq!(store.state().extensions().len(), 2);
}

#[tokio::test]
async fn applies_an_entry_that_commits_after_stepping_down() {
    let (log, store) = setup();
    store.become_leader(FIRST);
    let mut tx = None;
    let _lost = draft(&store, "a").unwrap();
    let head = store.head(FIRST, 0).unwrap();
    let extension = head.state.extensions().iter().next().unwrap().clone();
    tx.replace(Transaction {
        digest: None,
        version: 1,
        at: extension.meta.created_at,
        actions: vec![Action::Create(cluster_state::Object::Extension(extension))],
    });
    store.step_down();
    assert!(store.head(FIRST, 0).is_none());
    lock(&log.0).clear();
    apply(&store, 1, || tx.clone().unwrap());
    assert_eq!(store.state().extensions().len(), 1);
}

#[tokio::test]
async fn a_cursor_gets_every_commit_once_and_in_order() {
    let (log, store) = setup();
    let (_, mut cursor) = store.subscribe();
    store.become_leader(FIRST);
    let _proposals = ["a", "b", "c"].map(|name| draft(&store, name).unwrap());
    let mut held = Vec::new();
    for _ in 0..3 {
        let (term, done) = lock(&log.0).pop_front().unwrap();
        apply(&store, term, || unreachable!());
        held.push(done);
    }
    let Some(FeedItem::Commits(commits, state)) = cursor.next().await else { panic!("kept") };
    assert_eq!(commits.iter().map(|c| c.version).collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(state.extensions().len(), 3);
    assert!(cursor.try_next().is_none());
    store.restore(State::default());
    assert!(matches!(cursor.next().await, Some(FeedItem::Resync(_))));
}

#[test]
#[should_panic(expected = "cannot be applied")]
fn panics_on_an_inapplicable_entry() {
    let (_, store) = setup();
    let tx = Transaction { digest: None, version: 7, at: Timestamp::ZERO, actions: Vec::new() };
    apply(&store, 1, || tx.clone());
}

#[tokio::test]
async fn reports_divergence_until_a_snapshot_is_restored() {
    let (log, store) = setup();
    store.become_leader(FIRST);
    let _proposals = ["a", "b"].map(|name| draft(&store, name).unwrap());
    lock(&log.0).clear();
    let head = store.head(FIRST, 0).unwrap().state;
    let (_, follower) = setup();
    let transaction = |version, extensions: &[usize], digest| Transaction {
        digest: Some(digest),
        version,
        at: head.time(),
        actions: extensions
            .iter()
            .filter_map(|n| head.extensions().iter().nth(*n))
            .map(|e| Action::Create(cluster_state::Object::Extension(e.clone())))
            .collect(),
    };
    let mut leader = State::default();
    let first = transaction(1, &[0], cluster_state::Digest::default());
    leader.apply(&first).unwrap();
    apply(&follower, 1, || transaction(1, &[0], leader.digest()));
    assert_eq!(follower.diverged_since(), None);
    let second = transaction(2, &[1], cluster_state::Digest::default());
    leader.apply(&second).unwrap();
    apply(&follower, 1, || transaction(2, &[], leader.digest()));
    assert_eq!(follower.diverged_since(), Some(2));
    apply(&follower, 1, || transaction(3, &[], leader.digest()));
    assert_eq!(follower.diverged_since(), Some(2), "the first one is told");
    follower.restore(leader);
    assert_eq!(follower.diverged_since(), None);
}

#[test]
fn reader_that_keeps_up_never_resyncs() {
    const VERSIONS: u64 = 50_000;
    let (_, store) = setup();
    let reader = || {
        let (_, mut cursor) = store.subscribe();
        while cursor.seen() < VERSIONS {
            match cursor.try_next() {
                Some(FeedItem::Resync(state)) => panic!("afresh at {}", state.version()),
                Some(FeedItem::Commits(..)) | None => {}
            }
        }
    };
    std::thread::scope(|threads| {
        for _ in 0..3 {
            threads.spawn(reader);
        }
        for version in 1..=VERSIONS {
            apply(&store, 1, || Transaction {
                digest: None,
                version,
                at: Timestamp(version),
                actions: Vec::new(),
            });
        }
    });
}

/// Returns a store whose wall clock starts at `START`, and the clock's offset in seconds.
fn with_clock() -> (Arc<ReplicatedStore>, Arc<AtomicU64>) {
    let ahead = Arc::new(AtomicU64::new(0));
    let (clock, set) = (MonotonicClock::at(START), ahead.clone());
    let wall = move || {
        let ahead = Duration::from_secs(set.load(Ordering::Relaxed));
        clock.now().plus(ahead)
    };
    let log = Box::new(Arc::new(HeldLog::default()));
    let store =
        ReplicatedStore::with_clock(State::default(), log, |_| Bytes::new(), Arc::new(wall));
    (store, ahead)
}

const START: Timestamp = Timestamp(1_700_000_000_000_000_000);

#[tokio::test(start_paused = true)]
async fn ignores_a_brief_wall_clock_jump() {
    let (store, ahead) = with_clock();
    store.become_leader(FIRST);
    let behind = store.wait_until_clock_lags(FIRST);
    tokio::pin!(behind);
    let hour = Duration::from_secs(3_600);
    assert!(tokio::time::timeout(hour, &mut behind).await.is_err());
    ahead.store(8 * 3_600, Ordering::Relaxed);
    let moment = Duration::from_secs(50);
    assert!(tokio::time::timeout(moment, &mut behind).await.is_err());
    ahead.store(0, Ordering::Relaxed);
    assert!(tokio::time::timeout(hour, &mut behind).await.is_err());
    ahead.store(8 * 3_600, Ordering::Relaxed);
    assert!(tokio::time::timeout(hour, &mut behind).await.is_ok());
}

/// Applies one transaction that creates `count` objects, and one that removes them.
fn make_and_remove(store: &ReplicatedStore, count: usize) {
    let mut made = Draft::new(&store.state(), Timestamp::ZERO);
    (0..count).for_each(|_| create(&mut made, "").unwrap());
    apply(store, 1, || made.finish().0);
    let state = store.state();
    let remove = |e: &Arc<Extension>| Action::Remove(cluster_state::Key::Extension(e.id));
    let mut gone = Draft::new(&state, Timestamp::ZERO);
    let all = Step::together(state.extensions().iter().map(remove));
    gone.add(all).unwrap();
    apply(store, 1, || gone.finish().0);
}

#[tokio::test(start_paused = true)]
async fn evicts_only_mass_removals_from_the_feed_after_a_delay() {
    let (_, store) = setup();
    let (shrunk, mut times) = tokio::sync::mpsc::unbounded_channel();
    let compact = move || std::future::ready(shrunk.send(()));
    tokio::spawn(crate::compaction::evict_mass_removals(store.clone(), compact));
    let is_kept = |after| matches!(store.history(after, u64::MAX), Resume::Commits(_));
    let pass = |secs| tokio::time::sleep(Duration::from_secs(secs));
    make_and_remove(&store, 1_000);
    pass(605).await;
    assert!(is_kept(0));
    make_and_remove(&store, 10_000);
    pass(9).await;
    assert!(is_kept(2));
    pass(12).await;
    assert!(!is_kept(3));
    pass(20).await;
    make_and_remove(&store, 1_000);
    pass(600).await;
    assert!(is_kept(4));
    assert!(times.try_recv().is_ok() && times.is_empty());
}

#[test]
fn publishes_many_entries_in_few_batches() {
    let (_, store) = setup();
    let (mut state, mut seen) = (State::default(), std::collections::BTreeSet::new());
    let entries = (0..3_000).map(|_| {
        seen.insert(store.state().version());
        let mut draft = Draft::new(&state, Timestamp::ZERO);
        create(&mut draft, "").unwrap();
        let tx;
        (tx, _, state) = draft.finish();
        (1, || tx)
    });
    store.apply(entries);
    assert_eq!(*store.state(), state);
    assert_eq!(Vec::from_iter(seen), [0, 1_024, 2_048]);
    assert!(matches!(store.history(0, u64::MAX), Resume::Commits(all) if all.len() == 3_000));
}

#[tokio::test]
async fn the_pipeline_waits_while_many_small_changes_are_in_flight() {
    let (log, store) = setup();
    store.become_leader(FIRST);
    let many = |draft: &mut Draft| (0..10_000).try_for_each(|_| create(draft, ""));
    let _drafted = store.draft(&mut Some(many)).unwrap();
    let wait_for_capacity =
        || futures_util::FutureExt::now_or_never(store.wait_for_capacity(FIRST)).is_some();
    assert!(!wait_for_capacity());
    commit_one(&log, &store);
    assert!(wait_for_capacity());
}
