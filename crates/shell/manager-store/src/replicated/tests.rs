//! Tests of the replicated store, with a log that commits on demand.

use std::collections::VecDeque;
use std::time::Duration;

use store::ApplyError;
use tokio::sync::oneshot;
use types::{Annotations, Extension, ExtensionId, Meta, Timestamp};

use leadership::{IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX};
use store::{Action, Step};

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

fn setup() -> (Arc<HeldLog>, Arc<Ledger>) {
    let log = Arc::new(HeldLog::default());
    let ledger = Ledger::new(State::default(), Box::new(log.clone()), |_| Bytes::new());
    (log, ledger)
}

fn apply(ledger: &Ledger, term: u64, decode: impl FnOnce() -> Transaction) {
    ledger.apply([(term, decode)]);
}

fn commit_one(log: &HeldLog, ledger: &Ledger) {
    let (term, done) = lock(&log.0).pop_front().expect("something was proposed");
    apply(ledger, term, || {
        panic!("the leader does not decode its own entries")
    });
    done.send(Ok(())).expect("the writer waits");
}

fn create(draft: &mut Draft, name: &str) -> Result<(), store::Dropped> {
    let extension = Extension {
        id: ExtensionId::random(&mut SystemEntropy),
        meta: Meta::default(),
        annotations: Annotations::named(name),
        description: String::new(),
    };
    draft.add(store::Step::unguarded(Action::Create(extension.into())))
}

/// Drafts without waiting for the outcome.
fn draft(ledger: &Ledger, name: &str) -> Result<Proposal, WriteError<store::Dropped>> {
    let drafted = ledger.draft(&mut Some(|draft: &mut Draft| create(draft, name)))?;
    let outcome = drafted.expect("there is room").outcome;
    let (_, proposal) = outcome.map_err(WriteError::Refused)?;
    Ok(proposal.expect("not empty"))
}

#[tokio::test]
async fn a_writer_waits_while_too_much_is_in_flight() {
    let (log, ledger) = setup();
    ledger.lead(FIRST);
    let held: Vec<_> = (0..IN_FLIGHT_MAX)
        .map(|n| draft(&ledger, &format!("n{n}")).unwrap())
        .collect();
    let writer = tokio::spawn({
        let ledger = ledger.clone();
        async move { ledger.write(|draft| create(draft, "last")).await }
    });
    tokio::task::yield_now().await;
    assert_eq!(lock(&log.0).len(), IN_FLIGHT_MAX);
    commit_one(&log, &ledger);
    while lock(&log.0).len() < IN_FLIGHT_MAX {
        tokio::task::yield_now().await;
    }
    for _ in 0..IN_FLIGHT_MAX {
        commit_one(&log, &ledger);
    }
    writer.await.unwrap().unwrap();
    drop(held);
}

/// Encodes a transaction as one byte for each byte of its descriptions.
fn sized(tx: &Transaction) -> Bytes {
    let size = |action: &Action| match action {
        Action::Create(store::Object::Extension(e)) => e.description.len(),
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
async fn a_change_too_large_for_the_log_is_refused_and_costs_nothing() {
    let log = Arc::new(HeldLog::default());
    let ledger = Ledger::new(State::default(), Box::new(log.clone()), sized);
    ledger.lead(FIRST);
    let step = large_step("a", TRANSACTION_BYTES_MAX + 1);
    let refused = ledger.write(|draft| draft.add(step)).await;
    assert!(matches!(refused, Err(WriteError::TooLarge { .. })));
    assert!(lock(&log.0).is_empty());
    let head = ledger.head(FIRST, 0).unwrap();
    assert_eq!(head.state.version(), 0);
}

#[tokio::test]
async fn a_large_plan_is_proposed_in_parts_and_a_step_that_never_fits_is_dropped() {
    let log = Arc::new(HeldLog::default());
    let ledger = Ledger::new(State::default(), Box::new(log.clone()), sized);
    ledger.lead(FIRST);
    let third = TRANSACTION_BYTES_MAX / 3 + 1;
    let mut plan = Plan::default();
    for name in ["a", "b", "c", "d"] {
        plan.push(large_step(name, third));
    }
    plan.push(large_step("e", TRANSACTION_BYTES_MAX + 1));
    let (proposals, dropped) = ledger.propose_plan(FIRST, plan).unwrap();
    assert_eq!(dropped, 1);
    assert_eq!(proposals.len(), lock(&log.0).len());
    let head = ledger.head(FIRST, 0).unwrap();
    assert_eq!(head.state.extensions().len(), 4);
    while !lock(&log.0).is_empty() {
        commit_one(&log, &ledger);
    }
    assert_eq!(ledger.state().extensions().len(), 4);
}

#[tokio::test]
async fn writers_wait_while_too_many_bytes_are_in_flight() {
    let log = Arc::new(HeldLog::default());
    let ledger = Ledger::new(State::default(), Box::new(log.clone()), sized);
    ledger.lead(FIRST);
    let size = 1 << 20;
    let mut held = Vec::new();
    for n in 0..IN_FLIGHT_BYTES_MAX / size {
        let step = large_step(&format!("n{n}"), size);
        let drafted = ledger.draft(&mut Some(|draft: &mut Draft| draft.add(step)));
        held.push(drafted.unwrap().expect("there is room"));
    }
    let full = ledger.draft(&mut Some(|draft: &mut Draft| create(draft, "a")));
    assert!(full.unwrap().is_none());
    commit_one(&log, &ledger);
    let _proposal = draft(&ledger, "a").unwrap();
}

#[tokio::test]
async fn a_refusal_is_noticed_although_the_writer_has_gone() {
    let (log, ledger) = setup();
    ledger.lead(FIRST);
    drop(draft(&ledger, "a").unwrap());
    let (_, done) = lock(&log.0).pop_front().unwrap();
    let full = ProposeFailure::Refused("the disk is full".into());
    done.send(Err(full)).unwrap();
    assert_eq!(ledger.refusal(FIRST).await, "the disk is full");
}

#[tokio::test]
async fn a_follower_refuses_to_write() {
    let (_, ledger) = setup();
    let result = ledger.write(|draft| create(draft, "a")).await;
    assert!(matches!(result, Err(WriteError::NotLeader)));
}

/// Spawns a write. `confirmed` is the result of its leadership check.
fn writing(
    ledger: &Arc<Ledger>,
    name: &'static str,
    confirmed: bool,
) -> tokio::task::JoinHandle<Result<(), WriteError<store::Dropped>>> {
    let ledger = ledger.clone();
    tokio::spawn(async move {
        let confirm = |_| std::future::ready(confirmed);
        ledger
            .write_confirmed(|draft| create(draft, name), confirm)
            .await
    })
}

#[tokio::test]
async fn a_refusal_is_told_only_when_what_it_was_judged_by_is_committed() {
    let (log, ledger) = setup();
    ledger.lead(FIRST);
    let _first = draft(&ledger, "a").unwrap();
    let again = writing(&ledger, "a", true);
    tokio::task::yield_now().await;
    assert!(!again.is_finished());
    commit_one(&log, &ledger);
    assert!(matches!(again.await.unwrap(), Err(WriteError::Refused(_))));
}

#[tokio::test]
async fn a_refusal_because_of_what_never_commits_is_not_told() {
    let (_log, ledger) = setup();
    ledger.lead(FIRST);
    let _first = draft(&ledger, "a").unwrap();
    let again = writing(&ledger, "a", true);
    tokio::task::yield_now().await;
    ledger.follow();
    assert!(matches!(again.await.unwrap(), Err(WriteError::NotLeader)));
}

#[tokio::test]
async fn a_refusal_by_a_leader_that_may_be_deposed_is_not_told() {
    let (log, ledger) = setup();
    ledger.lead(FIRST);
    let _first = draft(&ledger, "a").unwrap();
    commit_one(&log, &ledger);
    let again = writing(&ledger, "a", false).await.unwrap();
    assert!(matches!(again, Err(WriteError::NotLeader)));
}

#[tokio::test]
async fn writes_are_seen_by_writers_at_once_and_by_readers_when_committed() {
    let (log, ledger) = setup();
    ledger.lead(FIRST);
    let first = draft(&ledger, "a").unwrap();
    let again = draft(&ledger, "a");
    let Err(WriteError::Refused(store::Dropped::Action(ApplyError::NameTaken { .. }))) = again
    else {
        panic!("the name is taken by a write in flight");
    };
    let second = draft(&ledger, "b").unwrap();
    assert!(ledger.state().extensions().is_empty());
    commit_one(&log, &ledger);
    assert_eq!(ledger.state().extensions().len(), 1);
    first.await.unwrap();
    commit_one(&log, &ledger);
    second.await.unwrap();
    assert_eq!(ledger.state().extensions().len(), 2);
}

#[tokio::test]
async fn what_was_in_flight_at_deposition_is_applied_if_it_commits_later() {
    let (log, ledger) = setup();
    ledger.lead(FIRST);
    let mut tx = None;
    let _lost = draft(&ledger, "a").unwrap();
    let head = ledger.head(FIRST, 0).unwrap();
    let extension = head.state.extensions().iter().next().unwrap().clone();
    tx.replace(Transaction {
        digest: None,
        version: 1,
        at: extension.meta.created_at,
        actions: vec![Action::Create(store::Object::Extension(extension))],
    });
    ledger.follow();
    assert!(ledger.head(FIRST, 0).is_none());
    lock(&log.0).clear();
    apply(&ledger, 1, || tx.clone().unwrap());
    assert_eq!(ledger.state().extensions().len(), 1);
}

#[tokio::test]
async fn a_cursor_gets_every_commit_once_and_in_order() {
    let (log, ledger) = setup();
    let (_, mut cursor) = ledger.subscribe();
    ledger.lead(FIRST);
    let _proposals = ["a", "b", "c"].map(|name| draft(&ledger, name).unwrap());
    let mut held = Vec::new();
    for _ in 0..3 {
        let (term, done) = lock(&log.0).pop_front().unwrap();
        apply(&ledger, term, || unreachable!());
        held.push(done);
    }
    let Some(FeedItem::Commits(commits, state)) = cursor.next().await else {
        panic!("kept")
    };
    assert_eq!(
        commits.iter().map(|c| c.version).collect::<Vec<_>>(),
        [1, 2, 3]
    );
    assert_eq!(state.extensions().len(), 3);
    assert!(cursor.try_next().is_none());
    ledger.restore(State::default());
    assert!(matches!(cursor.next().await, Some(FeedItem::Afresh(_))));
}

#[test]
#[should_panic(expected = "cannot be applied")]
fn an_entry_that_does_not_fit_stops_the_manager() {
    let (_, ledger) = setup();
    let tx = Transaction {
        digest: None,
        version: 7,
        at: Timestamp::ZERO,
        actions: Vec::new(),
    };
    apply(&ledger, 1, || tx.clone());
}

#[tokio::test]
async fn tables_that_differ_from_the_leaders_are_told_until_they_are_replaced() {
    let (log, ledger) = setup();
    ledger.lead(FIRST);
    let _proposals = ["a", "b"].map(|name| draft(&ledger, name).unwrap());
    lock(&log.0).clear();
    let head = ledger.head(FIRST, 0).unwrap().state;
    let (_, follower) = setup();
    let transaction = |version, extensions: &[usize], digest| Transaction {
        digest: Some(digest),
        version,
        at: head.time(),
        actions: extensions
            .iter()
            .filter_map(|n| head.extensions().iter().nth(*n))
            .map(|e| Action::Create(store::Object::Extension(e.clone())))
            .collect(),
    };
    let mut leader = State::default();
    let first = transaction(1, &[0], store::Digest::default());
    leader.apply(&first).unwrap();
    apply(&follower, 1, || transaction(1, &[0], leader.digest()));
    assert_eq!(follower.differ_since(), None);
    let second = transaction(2, &[1], store::Digest::default());
    leader.apply(&second).unwrap();
    apply(&follower, 1, || transaction(2, &[], leader.digest()));
    assert_eq!(follower.differ_since(), Some(2));
    apply(&follower, 1, || transaction(3, &[], leader.digest()));
    assert_eq!(follower.differ_since(), Some(2), "the first one is told");
    follower.restore(leader);
    assert_eq!(follower.differ_since(), None);
}

#[test]
fn a_reader_that_keeps_up_is_never_told_that_it_fell_behind() {
    const VERSIONS: u64 = 50_000;
    let (_, ledger) = setup();
    let reader = || {
        let (_, mut cursor) = ledger.subscribe();
        while cursor.seen() < VERSIONS {
            match cursor.try_next() {
                Some(FeedItem::Afresh(state)) => panic!("afresh at {}", state.version()),
                Some(FeedItem::Commits(..)) | None => {}
            }
        }
    };
    std::thread::scope(|threads| {
        for _ in 0..3 {
            threads.spawn(reader);
        }
        for version in 1..=VERSIONS {
            apply(&ledger, 1, || Transaction {
                digest: None,
                version,
                at: Timestamp(version),
                actions: Vec::new(),
            });
        }
    });
}

/// Returns a store whose wall clock starts at `START`, and the clock's offset in seconds.
fn with_clock() -> (Arc<Ledger>, Arc<AtomicU64>) {
    let ahead = Arc::new(AtomicU64::new(0));
    let (clock, set) = (Steady::at(START), ahead.clone());
    let wall = move || {
        let ahead = Duration::from_secs(set.load(Ordering::Relaxed));
        clock.now().plus(ahead)
    };
    let log = Box::new(Arc::new(HeldLog::default()));
    let ledger = Ledger::with_clock(State::default(), log, |_| Bytes::new(), Arc::new(wall));
    (ledger, ahead)
}

const START: Timestamp = Timestamp(1_700_000_000_000_000_000);

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_set_wrong_for_a_moment_is_not_followed() {
    let (ledger, ahead) = with_clock();
    ledger.lead(FIRST);
    let behind = ledger.is_behind(FIRST);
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
fn make_and_remove(ledger: &Ledger, count: usize) {
    let mut made = Draft::new(&ledger.state(), Timestamp::ZERO);
    (0..count).for_each(|_| create(&mut made, "").unwrap());
    apply(ledger, 1, || made.finish().0);
    let state = ledger.state();
    let remove = |e: &Arc<Extension>| Action::Remove(store::Key::Extension(e.id));
    let mut gone = Draft::new(&state, Timestamp::ZERO);
    let all = Step::together(state.extensions().iter().map(remove));
    gone.add(all).unwrap();
    apply(ledger, 1, || gone.finish().0);
}

#[tokio::test(start_paused = true)]
async fn a_mass_removal_leaves_the_feed_when_its_readers_have_had_time_and_a_small_one_stays() {
    let (_, ledger) = setup();
    let (shrunk, mut times) = tokio::sync::mpsc::unbounded_channel();
    let compact = move || std::future::ready(shrunk.send(()));
    tokio::spawn(crate::compaction::shed_removals(ledger.clone(), compact));
    let is_kept = |after| matches!(ledger.history(after, u64::MAX), Resume::Commits(_));
    let pass = |secs| tokio::time::sleep(Duration::from_secs(secs));
    make_and_remove(&ledger, 1_000);
    pass(605).await;
    assert!(is_kept(0));
    make_and_remove(&ledger, 10_000);
    pass(9).await;
    assert!(is_kept(2));
    pass(12).await;
    assert!(!is_kept(3));
    pass(20).await;
    make_and_remove(&ledger, 1_000);
    pass(600).await;
    assert!(is_kept(4));
    assert!(times.try_recv().is_ok() && times.is_empty());
}

#[test]
fn a_long_run_of_entries_reaches_readers_in_few_pieces_and_whole() {
    let (_, ledger) = setup();
    let (mut state, mut seen) = (State::default(), std::collections::BTreeSet::new());
    let entries = (0..3_000).map(|_| {
        seen.insert(ledger.state().version());
        let mut draft = Draft::new(&state, Timestamp::ZERO);
        create(&mut draft, "").unwrap();
        let tx;
        (tx, _, state) = draft.finish();
        (1, || tx)
    });
    ledger.apply(entries);
    assert_eq!(*ledger.state(), state);
    assert_eq!(Vec::from_iter(seen), [0, 1_024, 2_048]);
    assert!(matches!(ledger.history(0, u64::MAX), Resume::Commits(all) if all.len() == 3_000));
}

#[tokio::test]
async fn the_pipeline_waits_while_many_small_changes_are_in_flight() {
    let (log, ledger) = setup();
    ledger.lead(FIRST);
    let many = |draft: &mut Draft| (0..10_000).try_for_each(|_| create(draft, ""));
    let _drafted = ledger.draft(&mut Some(many)).unwrap();
    let is_roomy = || futures_util::FutureExt::now_or_never(ledger.is_roomy(FIRST)).is_some();
    assert!(!is_roomy());
    commit_one(&log, &ledger);
    assert!(is_roomy());
}
