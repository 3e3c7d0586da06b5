//! Raft nodes in one process: elections, restarts, snapshots, membership and failing disks.

#![expect(clippy::unwrap_used, reason = "helpers of tests, which may fail")]

mod harness;
mod machine;

use std::io::{Read, Write};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use consensus::{ChangeRefused, Membership, Rejected, Removal, Role};
use disk_storage::{MemoryDisk, MemoryLog, SnapshotInfo, SnapshotStore};
use harness::{Begin, Cluster, Node};
use machine::{Recorded, Recorder, TICK, TIMEOUT, member, raft_id, wait};
use raft_node::{
    Applied, ChangeError, Config, Disk, Failure, Handle, ProposeError, RaftNode, ReadError,
    RestoreError, SnapshotSource, StartError, StateMachine, Stopped, Storage,
};

fn plain(_: &mut Config) {}

fn many_snapshots(config: &mut Config) {
    config.retention.snapshot_entries = 50;
    config.retention.keep_entries = 5;
    config.retention.keep_snapshots = 3;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_concurrent_proposals_are_applied_everywhere_in_the_order_of_the_calls() {
    let cluster = Cluster::of(3, plain).await;
    let leader = cluster.leader().await;
    let term = leader.status_now().term;
    let calls: Vec<_> =
        (0..1000u32).map(|n| leader.propose(term, n.to_be_bytes().to_vec().into())).collect();
    let mut indexes = Vec::new();
    for call in calls {
        indexes.push(call.await.unwrap());
    }
    assert!(indexes.is_sorted_by(|a, b| a < b));
    let entries = cluster.agree_on(*indexes.last().unwrap()).await;
    let recorded: Vec<_> = entries.iter().map(|(_, d)| d.to_vec()).collect();
    let sent: Vec<_> = (0..1000u32).map(|n| n.to_be_bytes().to_vec()).collect();
    assert_eq!(recorded, sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_of_another_term_or_at_a_follower_is_refused() {
    let cluster = Cluster::of(3, plain).await;
    let leader = cluster.leader().await;
    let term = leader.status_now().term;
    let error = leader.propose(term - 1, "x".into()).await.unwrap_err();
    assert_eq!(error, ProposeError::Rejected(Rejected::StaleTerm { current: term }));
    let follower = cluster.nodes.values().find(|n| n.handle.id() != leader.id()).unwrap();
    let error = follower.handle.propose(term, "x".into()).await.unwrap_err();
    assert!(matches!(error, ProposeError::Rejected(Rejected::NotLeader { .. })), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_survives_a_leader_restart() {
    let mut cluster = Cluster::of(3, plain).await;
    let leader = cluster.leader().await.id().get();
    cluster.propose("before").await;
    cluster.stop(leader).await;
    let without = cluster.propose("without").await;
    cluster.begin(leader, Begin::Start);
    let entries = cluster.agree_on(without).await;
    assert_eq!(
        entries.iter().map(|(_, d)| &d[..]).collect::<Vec<_>>(),
        [&b"before"[..], b"without"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_survive_a_restart_of_all_members() {
    let mut cluster = Cluster::of(3, many_snapshots).await;
    for n in 0..120 {
        cluster.propose(format!("{n}")).await;
    }
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    for id in 1..=3 {
        cluster.begin(id, Begin::Start);
    }
    let last = cluster.propose("after").await;
    assert_eq!(cluster.agree_on(last).await.len(), 121);
    assert!(cluster.nodes.values().any(|n| n.recorded.restored() > 0), "no snapshot was used");
}

async fn until(is_so: impl Fn() -> bool) {
    let waited = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, waited).await.unwrap();
}

async fn wait_for_snapshots(at: &Handle, wanted: impl Fn(&[SnapshotInfo]) -> bool) {
    let found = async {
        loop {
            let store = at.snapshots();
            let list = tokio::task::spawn_blocking(move || store.list().unwrap());
            if wanted(&list.await.unwrap()) {
                return;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, found).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lags_behind_the_log_receives_a_snapshot() {
    let mut cluster = Cluster::of(3, many_snapshots).await;
    let leader = cluster.leader().await.id().get();
    let away = if leader == 3 { 2 } else { 3 };
    let stopped = cluster.handle(away);
    cluster.stop(away).await;
    for n in 0..100u8 {
        cluster.propose(vec![n; 1000]).await;
    }
    let (more, last) = cluster.compact_past(stopped.status_now().last + 10).await;
    cluster.begin(away, Begin::Start);
    assert_eq!(cluster.agree_on(last).await.len(), 100 + more);
    assert!(cluster.nodes[&away].recorded.restored() > 0);
    // It continues from the snapshot, even after a restart.
    cluster.stop(away).await;
    cluster.begin(away, Begin::Start);
    let last = cluster.propose("more").await;
    assert_eq!(cluster.agree_on(last).await.len(), 101 + more);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_has_shrunk_gets_a_snapshot_and_the_log_on_disk_stays_whole() {
    let mut cluster = Cluster::of(1, plain).await;
    for n in 0..4 {
        cluster.propose(vec![n; 600_000]).await;
    }
    let handle = cluster.handle(1);
    handle.shrunk().await;
    wait_for_snapshots(&handle, |all| all.len() == 1).await;
    cluster.propose("after").await;
    cluster.stop(1).await;
    // Damage the snapshot, so that the restart needs the whole log.
    for snapshot in handle.snapshots().list().unwrap() {
        std::fs::write(snapshot.path, "damaged").unwrap();
    }
    cluster.begin(1, Begin::Start);
    let last = cluster.propose("again").await;
    assert_eq!(cluster.agree_on(last).await.len(), 6);
}

/// Blocks a thread until the test releases it.
#[derive(Default)]
struct Latch {
    /// Whether a thread is waiting, and whether it has been released.
    state: Mutex<(bool, bool)>,
    changed: Condvar,
}

impl Latch {
    fn wait(&self) {
        let mut state = self.state.lock().unwrap();
        state.0 = true;
        drop(self.changed.wait_while(state, |(_, over)| !*over).unwrap());
    }

    fn end(&self) {
        self.state.lock().unwrap().1 = true;
        self.changed.notify_all();
    }

    async fn is_reached(&self) {
        until(|| self.state.lock().unwrap().0).await;
    }
}

/// A state machine that pauses before it writes or restores a snapshot.
struct Slow {
    machine: Recorder,
    writing: Arc<Latch>,
    restoring: Arc<Latch>,
}

struct SlowCapture(Box<dyn SnapshotSource>, Arc<Latch>);

impl StateMachine for Slow {
    fn apply(&mut self, committed: &[Applied]) {
        self.machine.apply(committed);
    }

    fn membership(&mut self, membership: &Arc<Membership>) {
        self.machine.membership(membership);
    }

    fn capture(&self) -> Box<dyn SnapshotSource> {
        Box::new(SlowCapture(self.machine.capture(), self.writing.clone()))
    }

    fn restore(&mut self, payload: &mut dyn Read) -> Result<(), RestoreError> {
        self.restoring.wait();
        self.machine.restore(payload)
    }
}

impl SnapshotSource for SlowCapture {
    fn write_to(&self, out: &mut dyn Write) -> std::io::Result<()> {
        self.1.wait();
        self.0.write_to(out)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ignores_a_local_snapshot_that_a_received_one_supersedes() {
    let mut cluster = Cluster::of(2, many_snapshots).await;
    let (storage, faults) = cluster.storage(3);
    let recorded = Recorded::default();
    let (writing, restoring) = (Arc::<Latch>::default(), Arc::<Latch>::default());
    let machine = Slow {
        machine: Recorder(recorded.clone()),
        writing: writing.clone(),
        restoring: restoring.clone(),
    };
    let peers = cluster.net.peers(3);
    let handle = RaftNode::start(cluster.config(3), machine, storage, peers).unwrap();
    cluster.adopt(Node { handle: handle.clone(), recorded, faults });
    cluster.join(3).await;
    for n in 0..60 {
        cluster.propose(format!("{n}")).await;
    }
    writing.is_reached().await;
    cluster.net.set_cut(3, true);
    let behind = handle.status_now().last;
    let (_, last) = cluster.compact_past(behind + 10).await;
    cluster.net.set_cut(3, false);
    restoring.is_reached().await;
    writing.end();
    // The capture is dropped after `Written` is sent, and the raft thread handles that event before
    // it answers the read.
    until(|| Arc::strong_count(&writing) == 2).await;
    handle.read_barrier().await.unwrap_err();
    restoring.end();
    wait(&handle, |s| s.applied >= last).await;

    cluster.stop(3).await;
    cluster.begin(3, Begin::Start);
    let last = cluster.propose("after").await;
    cluster.agree_on(last).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_handed_over() {
    let cluster = Cluster::of(3, plain).await;
    let leader = cluster.leader().await;
    let successor = cluster.nodes.values().map(|n| n.handle.id()).find(|id| *id != leader.id());
    leader.transfer_leadership(successor, TIMEOUT).await.unwrap();
    let status = wait(&leader, |s| s.leader_id.is_some()).await;
    assert_eq!(status.leader_id, successor);
    let error = leader.transfer_leadership(None, TIMEOUT).await.unwrap_err();
    assert!(matches!(error, ChangeError::Rejected(Rejected::NotLeader { .. })), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_added_promoted_and_removed() {
    let mut cluster = Cluster::of(3, plain).await;
    let leader = cluster.leader().await;
    // A learner that does not answer never becomes a voter.
    leader.add_learner(member(4, "memory")).await.unwrap();
    let error = leader.promote_when_caught_up(raft_id(4), 5 * TICK).await.unwrap_err();
    assert!(matches!(error, ChangeError::Timeout { .. }), "{error}");
    cluster.begin(4, Begin::Start);
    leader.promote_when_caught_up(raft_id(4), TIMEOUT).await.unwrap();
    leader.update_addr(member(4, "elsewhere")).await.unwrap();
    let status = wait(&leader, |s| s.membership.voters.len() == 4).await;
    assert_eq!(status.membership.members[&raft_id(4)].addr, "elsewhere");
    assert!(status.progress[&raft_id(4)].active);

    let leaving = cluster.handle(4);
    leader.remove(raft_id(4)).await.unwrap();
    let status = wait(&leaving, |s| s.removal == Removal::Done).await;
    assert!(status.membership.voters.len() <= 4);
    let error = leader.add_learner(member(4, "memory")).await.unwrap_err();
    let removed = Rejected::Change(ChangeRefused::WasRemoved(raft_id(4)));
    assert_eq!(error, ChangeError::Rejected(removed));
    cluster.stop(4).await;
    let last = cluster.propose("after").await;
    cluster.agree_on(last).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_barrier_sees_every_acknowledged_write_and_only_the_leader_answers() {
    let cluster = Cluster::of(3, plain).await;
    let written = cluster.propose("x").await;
    let leader = cluster.leader().await;
    let barriers: Vec<_> = (0..100).map(|_| leader.read_barrier()).collect();
    for barrier in barriers {
        assert!(barrier.await.unwrap() >= written);
    }
    assert!(leader.status_now().applied >= written);
    let follower = cluster.nodes.values().find(|n| n.handle.id() != leader.id()).unwrap();
    let error = follower.handle.read_barrier().await.unwrap_err();
    assert!(matches!(error, ReadError::Rejected(Rejected::NotLeader { .. })), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cut_off_answers_no_read_and_no_write() {
    let cluster = Cluster::of(3, plain).await;
    cluster.propose("x").await;
    let leader = cluster.leader().await;
    let term = leader.status_now().term;
    cluster.net.set_cut(leader.id().get(), true);
    let (read, write) = (leader.read_barrier(), leader.propose(term, "lost".into()));
    let wait_both = async { (read.await, write.await) };
    let (read, write) = tokio::time::timeout(TIMEOUT, wait_both).await.unwrap();
    assert!(read.is_err());
    let unknown = matches!(write, Err(ProposeError::Rejected(Rejected::LostLeadership { .. })));
    assert!(unknown, "{write:?}");
    // Until the others elect a leader, it could be re-elected and commit its entry.
    wait(&cluster.leader().await, |s| s.ready_term > Some(term)).await;
    cluster.net.set_cut(leader.id().get(), false);
    let last = cluster.propose("y").await;
    let entries = cluster.agree_on(last).await;
    assert_eq!(entries.iter().map(|(_, d)| &d[..]).collect::<Vec<_>>(), [b"x", b"y"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_full_disk_steps_down_and_recovers() {
    let cluster = Cluster::of(3, plain).await;
    cluster.propose("before").await;
    let leader = cluster.leader().await;
    let id = leader.id().get();
    cluster.nodes[&id].faults.set_full(true);
    // The disk is noticed with the next write, at the latest.
    let term = leader.status_now().term;
    let unanswered = leader.propose(term, "maybe".into());
    wait(&leader, |s| s.disk == Disk::Full).await;
    let error = leader.propose(term, "x".into()).await.unwrap_err();
    assert_eq!(error, ProposeError::DiskFull);
    wait(&leader, |s| s.role != Role::Leader && s.leader_id.is_some()).await;
    drop(unanswered);
    let during = cluster.propose("during").await;
    assert!(leader.status_now().applied < during);
    cluster.nodes[&id].faults.set_full(false);
    wait(&leader, |s| s.disk == Disk::Ok && s.applied >= during).await;
    cluster.agree_on(during).await;
}

/// Starts member 3, whose log is in memory.
fn begin_in_memory(cluster: &mut Cluster, disk: &MemoryDisk) {
    let (log, loaded) = MemoryLog::open(disk).unwrap();
    let snapshots = SnapshotStore::open(&cluster.raft_dir(3)).unwrap();
    let storage = Storage::from_parts(Box::new(log), loaded, snapshots);
    let (recorded, peers) = (Recorded::default(), cluster.net.peers(3));
    let machine = Recorder(recorded.clone());
    let handle = RaftNode::start(cluster.config(3), machine, storage, peers).unwrap();
    let faults = disk.faults().clone();
    cluster.adopt(Node { handle, recorded, faults });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_full_disk_prunes_received_snapshots() {
    let tune = |config: &mut Config| {
        config.retention.snapshot_entries = 10;
        config.retention.keep_entries = 5;
    };
    let mut cluster = Cluster::of(2, tune).await;
    let keep = cluster.config(3).retention.keep_snapshots;
    let disk = MemoryDisk::default();
    disk.faults().set_full(true);
    begin_in_memory(&mut cluster, &disk);
    wait(&cluster.handle(3), |s| s.disk == Disk::Full).await;
    let leader = cluster.leader().await;
    leader.add_learner(member(3, "memory")).await.unwrap();
    let received = async {
        while cluster.nodes[&3].recorded.restored() < 2 + keep as u64 {
            cluster.propose("without it").await;
        }
    };
    tokio::time::timeout(TIMEOUT, received).await.unwrap();
    wait_for_snapshots(&cluster.handle(3), |all| all.len() <= keep).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_truncates_the_log_to_the_newest_snapshot() {
    let mut cluster = Cluster::of(2, many_snapshots).await;
    let disk = MemoryDisk::default();
    begin_in_memory(&mut cluster, &disk);
    cluster.join(3).await;
    for n in 0..60 {
        cluster.propose(format!("{n}")).await;
    }

    // The member must be idle, because a write that finds the disk full holds back the truncation.
    let last = cluster.propose("last").await;
    until(|| disk.content().hard_state.commit >= last).await;
    until(|| disk.content().snapshot.index > 0).await;
    assert_eq!(disk.content().entries[0].index, 1);

    disk.faults().set_full(true);
    let is_short = || {
        let log = disk.content();
        log.entries[0].index + 5 > log.snapshot.index
    };
    until(is_short).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_member_detects_a_full_disk_and_keeps_voting() {
    let mut cluster = Cluster::of(2, plain).await;
    let disk = MemoryDisk::default();
    begin_in_memory(&mut cluster, &disk);
    cluster.join(3).await;
    let last = cluster.propose("before").await;
    cluster.agree_on(last).await;
    // Wait for the commit index, which is the member's last write before it is idle.
    until(|| disk.content().hard_state.commit >= last).await;

    disk.faults().set_full(true);
    wait(&cluster.handle(3), |s| s.disk == Disk::Full).await;
    cluster.propose("without it").await;
    let leader = cluster.leader().await.id().get();
    cluster.stop(leader).await;
    let successor = cluster.handle(3 - leader);
    wait(&successor, |s| s.role == Role::Leader).await;
    disk.faults().set_full(false);
    let last = cluster.propose("after").await;
    cluster.agree_on(last).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_manager_with_a_full_disk_rejects_writes_and_recovers() {
    let cluster = Cluster::of(1, plain).await;
    cluster.propose("before").await;
    let leader = cluster.leader().await;
    let term = leader.status_now().term;
    cluster.nodes[&1].faults.set_full(true);
    let waiting = leader.propose(term, "waiting".into());
    wait(&leader, |s| s.disk == Disk::Full).await;
    assert_eq!(leader.propose(term, "x".into()).await.unwrap_err(), ProposeError::DiskFull);
    cluster.nodes[&1].faults.set_full(false);
    wait(&leader, |s| s.disk == Disk::Ok).await;
    // The proposal was either accepted before the full disk was noticed, or rejected.
    let kept = match waiting.await {
        Ok(_) => 1,
        Err(error) => {
            assert_eq!(error, ProposeError::DiskFull);
            0
        }
    };
    cluster.propose("after").await;
    assert_eq!(cluster.nodes[&1].recorded.entries().len(), 2 + kept);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejecting_a_proposal_rejects_the_rest_of_its_chain() {
    let cluster = Cluster::of(1, plain).await;
    let leader = cluster.leader().await;
    let term = leader.status_now().term;
    let stale = leader.propose_chained(term + 1, 7, "stale".into());
    let built_on_it = leader.propose_chained(term, 7, "lost ground".into());
    let next_chain = leader.propose_chained(term, 8, "afresh".into());
    assert!(stale.await.is_err());
    assert_eq!(built_on_it.await, Err(ProposeError::ChainBroken));
    let index = next_chain.await.unwrap();
    let entries = cluster.agree_on(index).await;
    assert_eq!(entries.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_sync_stops_the_replica_and_nothing_is_acknowledged() {
    let cluster = Cluster::of(1, plain).await;
    let leader = cluster.leader().await;
    cluster.nodes[&1].faults.fail_syncs();
    let term = leader.status_now().term;
    let error = leader.propose(term, "x".into()).await.unwrap_err();
    assert_eq!(error, ProposeError::Stopped);
    let status = wait(&leader, |s| s.stopped.is_some()).await;
    assert!(matches!(&status.disk, Disk::Failed(text) if text.contains("cannot sync")));
    assert!(cluster.nodes[&1].recorded.entries().is_empty());
    assert_eq!(leader.propose(term, "x".into()).await.unwrap_err(), ProposeError::Stopped);
    assert_eq!(leader.read_barrier().await.unwrap_err(), ReadError::Stopped);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_of_the_state_machine_stops_the_replica() {
    let cluster = Cluster::of(1, plain).await;
    let leader = cluster.leader().await;
    let term = leader.status_now().term;
    assert!(leader.propose(term, "panic".into()).await.is_err());
    let status = wait(&leader, |s| s.stopped.is_some()).await;
    let Some(Stopped::Failed(Failure::Program(why))) = &status.stopped else {
        panic!("{status:?}");
    };
    assert!(why.contains("raft-apply"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_becomes_a_cluster_of_its_own_with_everything_it_had() {
    let mut cluster = Cluster::of(3, many_snapshots).await;
    let mut last = 0;
    for n in 0..70 {
        last = cluster.propose(format!("{n}")).await;
    }
    cluster.agree_on(last).await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    cluster.begin(2, Begin::ForceNewCluster);
    cluster.propose("alone").await;
    let status = cluster.leader().await.status_now();
    assert_eq!(status.membership.voters, [raft_id(2)].into());
    assert_eq!(cluster.nodes[&2].recorded.entries().len(), 71);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wrong_or_emptied_directory_is_refused() {
    let mut cluster = Cluster::of(1, plain).await;
    cluster.propose("x").await;
    cluster.stop(1).await;
    let dir = cluster.raft_dir(1);
    let error = Storage::open(&dir, raft_id(9), &Default::default()).err().unwrap();
    assert!(matches!(error, StartError::OtherMember { .. }), "{error}");

    let (storage, _) = cluster.storage(1);
    let machine = Recorder(Recorded::default());
    let first_member = member(1, "memory");
    let peers = cluster.net.peers(1);
    let error = RaftNode::bootstrap(cluster.config(1), machine, storage, peers, &first_member);
    assert!(matches!(error.err().unwrap(), StartError::NotEmpty));

    std::fs::remove_dir_all(dir.join("log")).unwrap();
    let error = Storage::open(&dir, raft_id(1), &Default::default()).err().unwrap();
    assert!(matches!(error, StartError::LogMissing(_)), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_restored_from_an_old_copy_stops() {
    let mut cluster = Cluster::of(3, plain).await;
    let leader = cluster.leader().await.id().get();
    let member = (1..=3).find(|id| *id != leader).unwrap();
    cluster.propose("in the copy").await;
    cluster.stop(member).await;
    let (dir, copies) = (cluster.raft_dir(member), tempfile::tempdir().unwrap());
    let copy = copies.path().join("raft");
    copy_dir(&dir, &copy);
    cluster.begin(member, Begin::Start);
    let last = cluster.propose("not in the copy").await;
    cluster.agree_on(last).await;
    cluster.stop(member).await;
    std::fs::remove_dir_all(&dir).unwrap();
    copy_dir(&copy, &dir);

    cluster.begin(member, Begin::Start);
    let status = wait(&cluster.handle(member), |s| s.stopped.is_some()).await;
    let is_stale_copy = matches!(&status.stopped, Some(Stopped::Failed(Failure::OldCopy { .. })));
    assert!(is_stale_copy, "{status:?}");
    cluster.propose("the others go on").await;
}

fn copy_dir(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let into = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy_dir(&path, &into);
        } else {
            std::fs::copy(&path, &into).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_without_its_snapshot_is_refused() {
    let mut cluster = Cluster::of(1, many_snapshots).await;
    cluster.compact_past(1).await;
    cluster.stop(1).await;
    let snapshots = cluster.raft_dir(1).join("snapshots");
    std::fs::remove_dir_all(&snapshots).unwrap();
    let (storage, _) = cluster.storage(1);
    let (machine, peers) = (Recorder(Recorded::default()), cluster.net.peers(1));
    let error = RaftNode::start(cluster.config(1), machine, storage, peers).err().unwrap();
    assert!(matches!(error, StartError::SnapshotMissing { .. }), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_member_whose_newest_snapshot_is_damaged_has_lost_nothing() {
    // After one snapshot, the log still has all entries. After two, it has all entries since the
    // first snapshot.
    for proposals in [70, 120] {
        let mut cluster = Cluster::of(1, many_snapshots).await;
        let mut last = 0;
        for n in 0..proposals {
            last = cluster.propose(format!("{n}")).await;
        }
        let lone = cluster.handle(1);
        wait_for_snapshots(&lone, |all| all.len() == proposals / 50).await;
        cluster.stop(1).await;
        let newest = lone.snapshots().list().unwrap().pop().unwrap().path;
        let mut bytes = std::fs::read(&newest).unwrap();
        bytes[20] ^= 1;
        std::fs::write(&newest, bytes).unwrap();
        cluster.begin(1, Begin::Start);
        assert_eq!(cluster.agree_on(last).await.len(), proposals);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_bootstrap_can_be_repeated() {
    let mut cluster = Cluster::empty(plain);
    drop(cluster.storage(1));
    cluster.begin(1, Begin::Bootstrap);
    cluster.propose("x").await;
}
