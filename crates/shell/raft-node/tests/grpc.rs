//! Raft nodes connected by gRPC on loopback.

#![expect(clippy::unwrap_used, reason = "helpers of tests, which may fail")]

mod machine;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use consensus::{Membership, Removal};
use disk_storage::{
    AppendError, LogBatch, LogStore, MemoryDisk, MemoryLog, SnapshotMark, SnapshotStore,
};
use machine::{Recorded, Recorder, TICK, TIMEOUT, has_dropped, member, raft_id, wait};
use raft_node::net::{Dial, DialError, GrpcPeers, Identity, RaftService, endpoint_settings};
use raft_node::{Config, Handle, RaftNode, Storage};
use rpc::v1::raft_transport_client::RaftTransportClient;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Code, Extensions, Request, Status};
use wire::swarm::v1::RaftSnapshotId;

const CLUSTER: &str = "cluster-one";

struct PlainDial;

impl Dial for PlainDial {
    fn dial(&self, addr: &str) -> Pin<Box<dyn Future<Output = Result<Channel, DialError>> + Send>> {
        let endpoint = Endpoint::from_shared(format!("http://{addr}"));
        Box::pin(async move { Ok(endpoint_settings(endpoint?).connect().await?) })
    }
}

/// Metadata that overrides the node ID of the simulated client certificate.
const NODE: &str = "test-node";

#[derive(Clone)]
struct Certified(String);

fn node_of(call: &Extensions) -> Option<String> {
    Some(call.get::<Certified>()?.0.clone())
}

/// Simulates the authorization layer.
fn certify(mut call: Request<()>) -> Result<Request<()>, Status> {
    let text = |name| Some(call.metadata().get(name)?.to_str().ok()?.to_owned());
    let member = text("swarm-raft-id").map(|id| format!("node{id}"));
    if let Some(node) = text(NODE).or(member) {
        call.extensions_mut().insert(Certified(node));
    }
    Ok(call)
}

struct Node {
    handle: Handle,
    peers: Arc<GrpcPeers>,
    recorded: Recorded,
    addr: String,
    server: JoinHandle<()>,
}

impl Node {
    /// Stops the member, and returns its address once that is free.
    async fn stop(self) -> String {
        self.handle.shutdown(TIMEOUT).await.unwrap();
        self.server.abort();
        assert!(self.server.await.unwrap_err().is_cancelled());
        self.addr
    }
}

/// An address that nobody else takes, before it is bound or between two starts: each process has a
/// host of its own in 127.128.0.0/10, and hands out each port once.
fn own_address() -> SocketAddr {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(11_000);
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
    SocketAddr::from(([127, 128 | high, middle, low], port))
}

/// Starts a member, or restarts it at the address it had.
async fn start(dir: &TempDir, id: u64, addr: Option<&str>, bootstrap: bool) -> Node {
    let storage =
        Storage::open(&dir.path().join(format!("{id}")), raft_id(id), &Default::default()).unwrap();
    start_on(storage, id, addr, bootstrap).await
}

async fn start_on(storage: Storage, id: u64, addr: Option<&str>, bootstrap: bool) -> Node {
    let addr = addr.map_or_else(|| own_address().to_string(), str::to_owned);
    let listener = TcpListener::bind(addr.as_str()).await.unwrap();
    let identity =
        Identity { cluster_id: CLUSTER.to_owned(), raft_id: raft_id(id), addr: addr.clone() };
    let peers = Arc::new(GrpcPeers::new(identity, Arc::new(PlainDial)).unwrap());
    let recorded = Recorded::default();
    let mut config = Config::new(raft_id(id), 7 * id);
    config.tick = TICK;
    config.retention.snapshot_entries = 40;
    config.retention.keep_entries = 5;
    config.retention.keep_snapshots = 3;
    let machine = Recorder(recorded.clone());
    let handle = if bootstrap {
        RaftNode::bootstrap(config, machine, storage, peers.clone(), &member(id, &addr))
    } else {
        RaftNode::start(config, machine, storage, peers.clone())
    };
    let handle = handle.unwrap();
    let service = RaftService::new(handle.clone(), CLUSTER, peers.clone(), node_of).into_server();
    let service = InterceptedService::new(service, certify);
    let server = tokio::spawn(async move {
        let incoming = TcpListenerStream::new(listener);
        let serving = Server::builder().serve_with_incoming(service, incoming);
        serving.await.unwrap();
    });
    Node { handle, peers, recorded, addr, server }
}

async fn leader(nodes: &[&Node]) -> Handle {
    let found = async {
        loop {
            let ready = |n: &&&Node| {
                let status = n.handle.status_now();
                status.ready_term == Some(status.term) && status.stopped.is_none()
            };
            if let Some(node) = nodes.iter().find(ready) {
                return node.handle.clone();
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, found).await.expect("nobody leads")
}

async fn propose(nodes: &[&Node], data: Vec<u8>) -> u64 {
    let proposed = async {
        loop {
            let leader = leader(nodes).await;
            let term = leader.status_now().term;
            if let Ok(index) = leader.propose(term, data.clone().into()).await {
                return index;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, proposed).await.expect("nobody takes a proposal")
}

async fn three(dir: &TempDir) -> [Node; 3] {
    let first = start(dir, 1, None, true).await;
    wait(&first.handle, |s| s.ready_term == Some(s.term)).await;
    let second = start(dir, 2, None, false).await;
    let third = start(dir, 3, None, false).await;
    for (id, node) in [(2, &second), (3, &third)] {
        join(&first, id, node).await;
    }
    [first, second, third]
}

async fn join(leader: &Node, id: u64, node: &Node) {
    let learner = member(id, &node.addr);
    leader.handle.add_learner(learner).await.unwrap();
    let promoted = leader.handle.promote_when_caught_up(raft_id(id), TIMEOUT).await;
    promoted.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn three_members_agree_over_connections_and_a_lagging_one_receives_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second, third] = three(&dir).await;
    let calls: Vec<_> = (0..500u32).map(|n| propose_now(&first, n)).collect();
    for call in calls {
        call.await.unwrap();
    }
    let stopped = third.handle.clone();
    let addr = third.stop().await;
    let behind = stopped.status_now().last;
    let both = [&first, &second];
    let (mut last, mut more) = (0, 0usize);
    let compacted = async {
        while more == 0 || !has_dropped(&leader(&both).await, behind + 10).await {
            last = propose(&both, vec![more as u8; 10_000]).await;
            more += 1;
        }
    };
    tokio::time::timeout(TIMEOUT, compacted).await.unwrap();
    let third = start(&dir, 3, Some(&addr), false).await;
    wait(&third.handle, |s| s.applied >= last).await;
    assert!(third.recorded.restored() > 0);
    let all = [&first, &second, &third];
    let last = propose(&all, b"after".to_vec()).await;
    for node in all {
        wait(&node.handle, |s| s.applied >= last).await;
        assert_eq!(node.recorded.entries(), first.recorded.entries());
    }
    assert_eq!(first.recorded.entries().len(), 501 + more);
}

fn propose_now(
    node: &Node,
    n: u32,
) -> impl Future<Output = Result<u64, raft_node::ProposeError>> + use<> {
    node.handle.propose(node.handle.status_now().term, n.to_be_bytes().to_vec().into())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_removed_while_down_is_notified_on_restart() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second, third] = three(&dir).await;
    // One more entry makes the promotion durable on the third member, so that it campaigns after
    // its restart.
    let last = propose(&[&first, &second, &third], b"x".to_vec()).await;
    wait(&third.handle, |s| s.applied >= last).await;
    let addr = third.stop().await;
    let removed = async {
        let both = [&first, &second];
        while leader(&both).await.remove(raft_id(3)).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, removed).await.unwrap();
    // After a restart, the others no longer have a pending removal notice.
    let mut restarted = Vec::new();
    for (id, node) in [(1, first), (2, second)] {
        let addr = node.stop().await;
        restarted.push(start(&dir, id, Some(&addr), false).await);
    }
    let third = start(&dir, 3, Some(&addr), false).await;
    wait(&third.handle, |s| s.removal == Removal::Done).await;
}

/// A call with these metadata, which need not be those of a member.
fn call<const N: usize>(
    to: &Node,
    cluster: &str,
    marks: [(&'static str, &str); N],
) -> impl Future<Output = Result<(), Status>> + use<N> {
    let mut request = Request::new(RaftSnapshotId::default());
    let marks = marks.into_iter().chain([("swarm-cluster-id", cluster)]);
    for (name, value) in marks {
        request.metadata_mut().insert(name, value.parse().unwrap());
    }
    let dialled = PlainDial.dial(&to.addr);
    async move {
        let mut client = RaftTransportClient::new(dialled.await.unwrap());
        client.snapshot_status(request).await.map(drop)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_of_another_cluster_to_another_member_or_of_a_removed_one_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir, 1, None, true).await;
    let call = |cluster: &'static str, from: &'static str, to: &'static str| {
        let answer = call(&node, cluster, [("swarm-raft-id", from), ("swarm-raft-to", to)]);
        async move { answer.await.map_err(|status| status.code()) }
    };
    assert!(call(CLUSTER, "2", "1").await.is_ok());
    assert_eq!(call("other", "2", "1").await.unwrap_err(), Code::FailedPrecondition);
    assert_eq!(call(CLUSTER, "2", "5").await.unwrap_err(), Code::FailedPrecondition);
    assert_eq!(call(CLUSTER, "0", "1").await.unwrap_err(), Code::InvalidArgument);

    wait(&node.handle, |s| s.ready_term == Some(s.term)).await;
    node.handle.add_learner(member(2, "nowhere")).await.unwrap();
    node.handle.remove(raft_id(2)).await.unwrap();
    let gone = |m: &Membership| m.removed.contains(&raft_id(2));
    wait(&node.handle, |s| gone(&s.membership)).await;
    assert_eq!(call(CLUSTER, "2", "1").await.unwrap_err(), Code::NotFound);
    node.handle.shutdown(Duration::from_secs(10)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_advertised_address_is_used_before_it_is_committed() {
    let dir = tempfile::tempdir().unwrap();
    let first = start(&dir, 1, None, true).await;
    wait(&first.handle, |s| s.ready_term == Some(s.term)).await;
    let second = start(&dir, 2, None, false).await;
    join(&first, 2, &second).await;
    let before = second.stop().await;

    // Neither has a quorum without the other, so the log cannot say where the second one is.
    let second = start(&dir, 2, None, false).await;
    assert_ne!(second.addr, before);
    propose(&[&first, &second], b"moved".to_vec()).await;
    let leader = leader(&[&first, &second]).await;
    let status = leader.status_now();
    assert_eq!(status.membership.members[&raft_id(2)].addr, before);
    let mut moved = first.peers.moved();
    assert_eq!(moved.borrow().get(&raft_id(2)), Some(&second.addr));
    leader.update_addr(member(2, &second.addr)).await.unwrap();
    let cleared = tokio::time::timeout(TIMEOUT, moved.wait_for(|m| m.is_empty())).await;
    cleared.unwrap().unwrap();
    propose(&[&first, &second], b"recorded".to_vec()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_members_own_node_can_advertise_its_address() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir, 1, None, true).await;
    wait(&node.handle, |s| s.ready_term == Some(s.term)).await;
    node.handle.add_learner(member(2, "nowhere")).await.unwrap();
    let call = |certified: &'static str| {
        let marks = [
            ("swarm-raft-id", "2"),
            ("swarm-raft-to", "1"),
            ("swarm-raft-addr", "elsewhere:1"),
            (NODE, certified),
        ];
        call(&node, CLUSTER, marks)
    };
    let moved = node.peers.moved();
    let refused = call("node7").await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(moved.borrow().is_empty());
    call("node2").await.unwrap();
    assert_eq!(moved.borrow()[&raft_id(2)], "elsewhere:1");
    node.handle.shutdown(TIMEOUT).await.unwrap();
}

/// A log that blocks writes whose commit index reaches a limit.
struct HeldLog {
    log: MemoryLog,
    commits: Arc<Commits>,
}

struct Commits {
    written_below: Mutex<u64>,
    released: Condvar,
}

impl Commits {
    fn write_below(&self, index: u64) {
        *self.written_below.lock().unwrap() = index;
        self.released.notify_all();
    }
}

impl LogStore for HeldLog {
    fn append(&mut self, batch: LogBatch<'_>) -> Result<(), AppendError> {
        let commit = batch.hard_state.map_or(0, |state| state.commit);
        let limit = self.commits.written_below.lock().unwrap();
        let held = |limit: &mut u64| *limit <= commit;
        drop(self.commits.released.wait_while(limit, held).unwrap());
        self.log.append(batch)
    }

    fn truncate_prefix(&mut self, mark: SnapshotMark, keep_from: u64) -> Result<(), AppendError> {
        self.log.truncate_prefix(mark, keep_from)
    }

    fn has_space(&self, bytes: u64) -> bool {
        self.log.has_space(bytes)
    }

    fn first_index(&self) -> u64 {
        self.log.first_index()
    }

    fn last_index(&self) -> u64 {
        self.log.last_index()
    }

    fn reseal(&mut self) -> std::io::Result<()> {
        self.log.reseal()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_notice_waits_until_the_removal_is_durable() {
    let dir = tempfile::tempdir().unwrap();
    let commits =
        Arc::new(Commits { written_below: Mutex::new(u64::MAX), released: Condvar::new() });
    let (log, loaded) = MemoryLog::open(&MemoryDisk::default()).unwrap();
    let held = HeldLog { log, commits: commits.clone() };
    let snapshots = SnapshotStore::open(&dir.path().join("1")).unwrap();
    let storage = Storage::from_parts(Box::new(held), loaded, snapshots);
    let first = start_on(storage, 1, None, true).await;
    wait(&first.handle, |s| s.ready_term == Some(s.term)).await;
    let second = start(&dir, 2, None, false).await;
    join(&first, 2, &second).await;

    commits.write_below(first.handle.status_now().last + 1);
    first.handle.remove(raft_id(2)).await.unwrap();
    let marks = [("swarm-raft-id", "2"), ("swarm-raft-to", "1")];
    let refused = call(&first, CLUSTER, marks).await.unwrap_err();
    assert!(!refused.metadata().contains_key("swarm-removed"));
    let status = wait(&second.handle, |s| s.removal != Removal::No).await;
    assert_eq!(status.removal, Removal::Lingering);

    commits.write_below(u64::MAX);
    wait(&second.handle, |s| s.removal == Removal::Done).await;
}
