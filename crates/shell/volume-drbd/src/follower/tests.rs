//! Tests the loop against a machine that imitates DRBD, with paused time.

use std::sync::{Mutex, MutexGuard};

use executor::BoxFuture;
use tokio::sync::Semaphore;
use types::replication::DiskState;

use super::*;
use crate::device::status::UNCONFIGURED;
use crate::host::VolumeFacts;
use crate::testing::{NODE, PEER, SIZE, order, spec};

const ID: ReplicationGroupId = ReplicationGroupId::MAX;

#[derive(Default)]
struct State {
    facts: Facts,
    stored: Option<Stored>,
    /// What the follower has done, in order.
    log: Vec<String>,
    /// The action that fails.
    failing: &'static str,
    /// The step of work that waits for [`Fake::resume`].
    blocking: &'static str,
}

struct Fake {
    state: Mutex<State>,
    resume: Semaphore,
}

impl Fake {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn act(&self, action: String, effect: impl FnOnce(&mut State)) -> Result<()> {
        let mut state = self.state();
        state.log.push(action.clone());
        if !state.failing.is_empty() && action.starts_with(state.failing) {
            return Err(format!("{} has failed", state.failing));
        }
        effect(&mut state);
        Ok(())
    }
}

fn apply_control(facts: &mut Facts, step: Control, order: &Order) {
    let device = &mut facts.status.get_or_insert(UNCONFIGURED).device;
    match step {
        Control::Attach => (device.disk, facts.device_size) = (DiskState::UpToDate, SIZE),
        Control::Connect { .. } => {
            (device.link, device.peer_disk) = (LinkState::Connected, DiskState::UpToDate);
            facts.peer = order.spec.peer_of(NODE);
        }
        Control::Disconnect => {
            (device.link, device.peer_disk) = (LinkState::StandAlone, DiskState::Unknown);
            device.is_frozen = device.is_primary;
        }
        Control::PermitWrites => (facts.has_write_permit, device.is_frozen) = (true, false),
        Control::RevokeResync => facts.has_resync_permit = false,
        Control::Promote { .. } => device.is_primary = true,
        Control::Demote => device.is_primary = false,
        Control::KillUsers => facts.volumes.values_mut().for_each(|v| v.is_bound = false),
        Control::Unfreeze => device.is_frozen = false,
        Control::Verify => device.link = LinkState::Verifying,
        Control::Down => facts.status = None,
        Control::Initialize | Control::Resize => {}
    }
}

fn apply_work(facts: &mut Facts, step: &Step) {
    let volumes = &mut facts.volumes;
    match step.clone() {
        Step::Work(Work::Allocate) => facts.has_files = true,
        Step::Work(Work::Destroy) => facts.has_files = false,
        Step::Work(Work::Mount) => facts.is_mounted = true,
        Step::Work(Work::Unmount) => facts.is_mounted = false,
        Step::Work(Work::Guard(name)) => volumes.entry(name).or_default().is_guarded = true,
        Step::Work(Work::Bind(name)) => volumes.entry(name).or_default().is_bound = true,
        Step::Work(Work::Unguard(name) | Work::Install(name)) => _ = volumes.remove(&name),
        Step::Work(Work::Export(name)) => volumes.entry(name).or_default().has_export = true,
        Step::DropExport(name) => volumes.entry(name).or_default().has_export = false,
        Step::DropPrecopies => facts.imports.has_leftovers = false,
        Step::Work(_) => {}
    }
}

fn ready<T: Send + 'static>(value: T) -> BoxFuture<'static, T> {
    Box::pin(std::future::ready(value))
}

impl Host for Fake {
    fn observe<'a>(&'a self, _: &'a GroupSpec) -> BoxFuture<'a, Result<Facts>> {
        let state = self.state();
        ready(match state.failing {
            "observe" => Err("it cannot be observed".to_owned()),
            _ => Ok(state.facts.clone()),
        })
    }

    fn store<'a>(&'a self, stored: &'a Stored) -> BoxFuture<'a, Result<()>> {
        // A higher sequence number alone is stored without an entry in the log.
        let mut state = self.state();
        if let Some(old) = &mut state.stored {
            let mut raised = old.clone();
            raised.record.sequence += 1;
            if raised == *stored {
                *old = raised;
                return ready(Ok(()));
            }
        }
        drop(state);

        let action = format!("store {}", stored.spec.term);
        ready(self.act(action, |state| state.stored = Some(stored.clone())))
    }

    fn revoke_permits(&self) -> BoxFuture<'_, Result<()>> {
        ready(self.act("revoke".to_owned(), |State { facts, .. }| {
            (facts.has_write_permit, facts.has_resync_permit) = (false, false);
        }))
    }

    fn permit_resync(&self) -> Result<()> {
        self.act("grant".to_owned(), |s| s.facts.has_resync_permit = true)
    }

    fn control<'a>(&'a self, step: Control, order: &'a Order) -> BoxFuture<'a, Result<()>> {
        let effect = |state: &mut State| apply_control(&mut state.facts, step, order);
        ready(self.act(format!("{step:?}"), effect))
    }

    fn work<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, Result<()>> {
        Box::pin(async {
            let action = match &job.step {
                Step::Work(work) => format!("{work:?}"),
                other @ (Step::DropExport(_) | Step::DropPrecopies) => format!("{other:?}"),
            };
            let blocking = self.state().blocking;
            if !blocking.is_empty() && action.starts_with(blocking) {
                self.resume.acquire().await.unwrap().forget();
            }
            self.act(action, |state| apply_work(&mut state.facts, &job.step))
        })
    }

    fn forget(&self) -> BoxFuture<'_, Result<()>> {
        ready(self.act("forget".to_owned(), |state| state.stored = None))
    }
}

/// A follower, and both of its surroundings.
struct Rig {
    host: Arc<Fake>,
    orders: watch::Sender<Orders>,
    reports: watch::Sender<Reports>,
    task: Option<AbortOnDropHandle<()>>,
}

impl Rig {
    /// Starts with a primary that serves the volume in term 2.
    async fn serving() -> Self {
        let mut rig = Self {
            host: Arc::new(Fake { state: Mutex::default(), resume: Semaphore::new(0) }),
            orders: watch::Sender::default(),
            reports: watch::Sender::default(),
            task: None,
        };
        rig.restart();
        let creating = spec(1, GroupPhase::Creating, MemberStage::Joining);
        rig.send(order(creating)).await;
        rig.send(order(paired(2))).await;
        assert_eq!(rig.report().finished, ["db".to_owned()].into());
        rig
    }

    fn restart(&mut self) {
        let (host, stored) = (self.host.clone(), self.host.state().stored.clone());
        self.orders.send_replace(Orders::new());
        let follower =
            Follower::new((ID, NODE), host, stored, self.reports.clone(), Instant::now());
        let task = tokio::spawn(follower.run(self.orders.subscribe()));
        self.task = Some(AbortOnDropHandle::new(task));
    }

    /// Lets some time pass, and returns the actions in it.
    async fn settle(&self) -> Vec<String> {
        sleep(Duration::from_secs(10)).await;
        std::mem::take(&mut self.host.state().log)
    }

    async fn send(&self, order: Order) -> Vec<String> {
        self.orders.send_replace([(ID, order)].into());
        self.settle().await
    }

    fn report(&self) -> CopyReport {
        self.reports.borrow()[&ID].clone()
    }

    fn change_device(&self, change: impl FnOnce(&mut crate::device::Status)) {
        change(self.host.state().facts.status.as_mut().unwrap());
    }
}

fn paired(term: u64) -> GroupSpec {
    spec(term, GroupPhase::Paired, MemberStage::Active)
}

fn in_phase(term: u64, phase: GroupPhase) -> Order {
    order(spec(term, phase, MemberStage::Active))
}

fn as_standby(mut order: Order) -> Order {
    (order.spec.primary, order.spec.standby) = (PEER, Some(NODE));
    order
}

#[tokio::test(start_paused = true)]
async fn a_new_daemon_reports_its_copy_and_acts_only_on_a_current_order() {
    let mut rig = Rig::serving().await;
    rig.host.state().facts.is_mounted = false;
    rig.reports.send_replace(Reports::new());
    rig.restart();
    assert_eq!(rig.settle().await, [""; 0]);
    assert!(rig.report().is_in_sync() && !rig.report().is_mounted);
    assert_eq!(rig.send(in_phase(1, GroupPhase::Alone)).await, [""; 0]);
    assert_eq!(rig.send(order(paired(2))).await, ["Mount"]);
    let unchanged = rig.reports.subscribe();
    assert!(rig.settle().await.is_empty() && !unchanged.has_changed().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_resync_permit_follows_the_stored_spec_and_is_given_once_in_a_term() {
    let mut rig = Rig::serving().await;
    rig.host.state().failing = "store";
    let syncing = as_standby(in_phase(3, GroupPhase::Syncing));
    let log = rig.send(syncing.clone()).await;
    assert!(log.chunks(2).all(|pair| pair == ["revoke", "store 3"]));
    assert_eq!((rig.report().spec.term, &*rig.report().error), (2, "store has failed"));

    rig.host.state().failing = "";
    assert_eq!(rig.settle().await[..3], ["revoke", "store 3", "grant"]);
    assert!(!rig.report().may_resync && rig.report().error.is_empty());
    rig.restart();
    assert_eq!(rig.send(syncing).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_deposed_primary_is_unfrozen_only_after_the_kill_and_despite_blocked_work() {
    let rig = Rig::serving().await;
    rig.host.state().blocking = "Export";
    let exporting = spec(3, GroupPhase::Paired, MemberStage::Exporting);
    rig.send(order(exporting)).await;
    rig.host.state().failing = "KillUsers";
    let log = rig.send(as_standby(in_phase(4, GroupPhase::Alone))).await;
    assert_eq!(log[..3], ["revoke", "store 4", "Disconnect"]);
    assert!(log[3..].iter().all(|action| action == "KillUsers"));
    assert!((5..20).contains(&log.len()), "retries back off: {log:?}");
    assert!(rig.report().is_frozen() && rig.report().error == "KillUsers has failed");

    rig.host.state().failing = "";
    assert_eq!(rig.settle().await, ["KillUsers", "Unfreeze"]);
    rig.host.resume.add_permits(1);
    let rest = ["Export(\"db\")", "Unmount", "Demote", "DropExport(\"db\")"];
    assert_eq!(rig.settle().await, rest);
}

#[tokio::test(start_paused = true)]
async fn work_from_an_earlier_term_does_not_count() {
    let rig = Rig::serving().await;
    rig.host.state().blocking = "Export";
    for term in [3, 4] {
        let exporting = spec(term, GroupPhase::Paired, MemberStage::Exporting);
        rig.send(order(exporting)).await;
    }
    for is_finished in [false, true] {
        rig.host.resume.add_permits(1);
        assert_eq!(rig.settle().await[0], "Export(\"db\")");
        assert_eq!(rig.report().finished.contains("db"), is_finished);
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_cannot_be_observed_keeps_the_report_of_its_last_term() {
    let rig = Rig::serving().await;
    let before = rig.report();
    rig.host.state().failing = "observe";
    let log = rig.send(in_phase(3, GroupPhase::Fencing)).await;
    assert_eq!(log, ["revoke", "store 3"]);
    let error = "it cannot be observed".to_owned();
    assert_eq!(rig.report(), CopyReport { error, ..before });
}

#[tokio::test(start_paused = true)]
async fn a_comparison_counts_only_if_it_ends_with_the_peer_connected() {
    let rig = Rig::serving().await;
    let mut verifying = paired(3);
    verifying.is_verifying = true;
    assert_eq!(rig.send(order(verifying)).await[2..], ["Verify"]);
    for link in [LinkState::Connecting, LinkState::Connected] {
        rig.change_device(|status| status.device.link = link);
        rig.settle().await;
        assert_eq!(rig.report().differing_bytes, None);
    }
    rig.change_device(|status| {
        (status.device.link, status.out_of_sync_bytes) = (LinkState::Connected, 4096);
    });
    rig.settle().await;
    assert_eq!(rig.report().differing_bytes, Some(4096));
}

#[tokio::test(start_paused = true)]
async fn a_standby_that_has_missed_terms_stops_waiting_for_its_former_peer() {
    let rig = Rig::serving().await;
    rig.send(as_standby(order(paired(3)))).await;
    rig.change_device(|status| status.device.link = LinkState::Connecting);
    let (mut later, other) = (as_standby(order(paired(9))), NodeId::from_u128(7));
    later.spec.primary = other.unwrap();
    assert_eq!(rig.send(later).await[2], "Disconnect");
    assert_eq!(rig.host.state().facts.peer, other);
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_guard_is_finished_or_released() {
    let rig = Rig::serving().await;
    for name in ["db", "other"] {
        let begun = VolumeFacts::default();
        rig.host.state().facts.volumes.insert(name.into(), begun);
    }
    let expected = ["Guard(\"db\")", "Unguard(\"other\")", "Bind(\"db\")"];
    assert_eq!(rig.settle().await, expected);
}

#[tokio::test(start_paused = true)]
async fn an_obsolete_copy_is_removed_with_its_report() {
    let rig = Rig::serving().await;
    let mut obsolete = in_phase(3, GroupPhase::Deleting);
    obsolete.is_obsolete = true;
    let incomplete = [("db".to_owned(), VolumeFacts::default())];
    rig.host.state().facts.volumes = incomplete.into();
    let log = rig.send(obsolete).await;
    let last = ["Down", "Unguard(\"db\")", "Destroy", "store 3", "forget"];
    assert_eq!(log[log.len() - last.len()..], last);
    assert!(rig.reports.borrow().is_empty() && rig.task.unwrap().is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_leaves_steps_down_before_it_disconnects_and_keeps_its_files() {
    let mut rig = Rig::serving().await;
    rig.task = None;
    let released = crate::leave::release(&*rig.host, ID, paired(2)).await;
    assert_eq!(released, Ok(()));
    let expected = "revoke KillUsers Unmount Demote Disconnect Down Unguard(\"db\")";
    assert_eq!(rig.settle().await.join(" "), expected);
    assert!(rig.host.state().facts.has_files);
}

#[tokio::test(start_paused = true)]
async fn the_sequence_number_is_stored_and_rises_only_after_writes() {
    let rig = Rig::serving().await;
    let before = rig.report().sequence;
    rig.settle().await;
    assert_eq!(rig.report().sequence, before);

    rig.change_device(|status| status.written += 4);
    rig.settle().await;

    assert_eq!(rig.report().sequence, before + 1);
    assert_eq!(rig.host.state().stored.as_ref().unwrap().record.sequence, before + 1);
}

#[tokio::test(start_paused = true)]
async fn a_primary_on_an_older_disk_steps_down_and_stays_detached_until_it_is_invalidated() {
    let mut rig = Rig::serving().await;
    let known_sequence = rig.report().sequence + 1;

    let log = rig.send(Order { known_sequence, ..order(paired(2)) }).await;
    assert_eq!(log.join(" "), "store 2 Disconnect KillUsers Unfreeze Unmount Demote Down");
    assert!(rig.report().is_restored);

    // The record remembers that, even if the cluster has forgotten the number.
    rig.restart();
    assert_eq!(rig.send(in_phase(3, GroupPhase::Fencing)).await, ["revoke", "store 3"]);

    let log = rig.send(Order { must_invalidate: true, ..in_phase(3, GroupPhase::Fencing) }).await;
    assert_eq!(log, ["Invalidate", "store 3", "Attach"]);
    assert!(!rig.report().is_restored);
}
