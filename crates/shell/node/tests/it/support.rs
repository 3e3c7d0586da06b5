//! Whole nodes in this process: real managers on loopback with TLS, simulated containers.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use executor_sim::{SimConfig, SimEngine, SimExecutor};
use node::{ExecutorSettings, Node, NodeConfig, NodeError, Ready, Start};
use pki::PrivateKeyPem;
use pki::files::{CHAIN_FILE, KEY_FILE, NodeCredentials, ROOT_FILE};
use rpc::api::control_client::ControlClient;
use rpc::v1::cluster_client::ClusterClient;
use tonic::transport::Channel;
use tonic::{Code, Status};
use transport::{Credentials, Dialer};
use types::NodeRole;
use types::node::Availability;
use wire::{api, swarm::v1 as pb};

/// Nothing that a test waits for takes this long on a healthy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Polls until the closure returns a value.
pub(crate) async fn eventually<T>(what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let found = async {
        loop {
            if let Some(found) = probe().await {
                return found;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let found = tokio::time::timeout(DEADLINE, found).await;
    found.unwrap_or_else(|_| panic!("it never happened that {what}"))
}

/// Awaits a future, and panics after `DEADLINE`.
pub(crate) async fn with_timeout<T>(what: &str, coming: impl Future<Output = T>) -> T {
    let came = tokio::time::timeout(DEADLINE, coming).await;
    came.unwrap_or_else(|_| panic!("{what} never came"))
}

/// Asserts that a call failed with `code` and a message that contains `text`.
#[track_caller]
pub(crate) fn assert_refused<T: std::fmt::Debug>(
    result: Result<T, Status>,
    code: Code,
    text: &str,
) -> Status {
    let status = result.expect_err("the call must be refused");
    assert_eq!(status.code(), code, "{status}");
    assert!(status.message().contains(text), "{status}");
    status
}

/// Returns an address that stays free even while it is unbound. Each process has its own host in
/// 127.128.0.0/10, and uses each port once.
fn own_address() -> SocketAddr {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(11_000);
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
    SocketAddr::from(([127, 128 | high, middle, low], port))
}

/// A machine: its disk, its containers, and the node while it runs.
pub(crate) struct Machine {
    pub name: String,
    pub dir: tempfile::TempDir,
    pub listen: SocketAddr,
    pub engine: Arc<SimEngine>,
    pub node: Option<Node>,
}

impl Machine {
    pub(crate) fn new(name: &str) -> Self {
        let config = SimConfig { hostname: name.to_owned(), ..SimConfig::default() };
        Self {
            name: name.to_owned(),
            dir: tempfile::tempdir().expect("a directory"),
            listen: own_address(),
            engine: Arc::new(SimEngine::new(config)),
            node: None,
        }
    }

    pub(crate) fn state_dir(&self) -> PathBuf {
        self.dir.path().join("state")
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("control.sock")
    }

    pub(crate) fn config(&self, start: Start) -> NodeConfig {
        NodeConfig {
            state_dir: self.state_dir(),
            listen_addr: Some(self.listen),
            advertise_addr: None,
            control_socket: self.socket(),
            executor: Arc::new(SimExecutor::attach(self.engine.clone())),
            plane: Arc::default(),
            runner: ExecutorSettings::default(),
            hostname: Some(self.name.clone()),
            labels: Default::default(),
            availability: Availability::Active,
            start,
            metrics_addr: None,
            managers: Vec::new(),
            address_pool: None,
            data_path: node::DataPathOptions::default(),
            reboot: node::RebootOptions::default(),
            unlock_key: None,
        }
    }

    /// Leaves with the executor that ran this machine's tasks.
    pub(crate) async fn leave(&self, force: bool) -> Result<node::Left, NodeError> {
        let executor = Arc::new(SimExecutor::attach(self.engine.clone()));
        node::leave(&self.state_dir(), force, Ok(executor)).await
    }

    pub(crate) async fn try_start(&mut self, start: Start) -> Result<Ready, NodeError> {
        self.try_start_as(self.config(start)).await
    }

    pub(crate) async fn try_start_as(&mut self, config: NodeConfig) -> Result<Ready, NodeError> {
        let mut node = Node::start(config).await?;
        let ready = node.ready(|_| {}).await?;
        self.node = Some(node);
        Ok(ready)
    }

    pub(crate) async fn start(&mut self, start: Start) -> Ready {
        let ready = with_timeout("a ready node", self.try_start(start)).await;
        ready.unwrap_or_else(|e| panic!("{} does not start: {e}", self.name))
    }

    pub(crate) async fn resume(&mut self) -> Ready {
        self.start(run(false)).await
    }

    pub(crate) async fn stop(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop().await.expect("it had not ended before");
        }
    }

    /// The error of a start that must fail.
    pub(crate) async fn fails(&mut self, start: Start) -> String {
        let error = with_timeout("a refusal", self.try_start(start)).await;
        error.expect_err("the start must fail").to_string()
    }

    pub(crate) async fn channel(&self) -> Channel {
        let channel = transport::connect_local(&self.socket()).await;
        channel.expect("the control socket answers")
    }

    pub(crate) async fn control(&self) -> ControlClient<Channel> {
        ControlClient::new(self.channel().await)
    }

    pub(crate) async fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel().await)
    }

    /// Loads a copy of the node's credentials from its disk.
    pub(crate) fn credentials(&self) -> Arc<Credentials> {
        let read = |name| {
            let path = self.state_dir().join("certificates").join(name);
            std::fs::read(path).expect("the node has credentials")
        };
        let text = |name| String::from_utf8(read(name)).expect("text");
        let key = PrivateKeyPem::new(text(KEY_FILE));
        let now = manager::clock::now();
        let node = NodeCredentials::check(&read(ROOT_FILE), &text(CHAIN_FILE), key, now);
        Credentials::new(node.expect("valid credentials")).expect("usable credentials")
    }
}

pub(crate) fn run(force_new_cluster: bool) -> Start {
    Start::Run { force_new_cluster, allow_second_cluster: false }
}

pub(crate) fn join(token: &str, through: &Machine) -> Start {
    Start::Join { token: token.to_owned(), addr: through.listen.to_string() }
}

/// A cluster's first node and its join tokens.
pub(crate) struct Cluster {
    pub first: Machine,
    pub ready: Ready,
    pub worker_token: String,
    pub manager_token: String,
}

impl Cluster {
    pub(crate) async fn init() -> Self {
        let mut first = Machine::new("m1");
        let ready = first.start(Start::Init).await;
        let worker_token = ready.worker_token.clone().expect("a join token");

        let mut control = first.control().await;
        let listed = control.list_clusters(api::ListClustersRequest::default()).await;
        let root = listed
            .expect("the cluster is listed")
            .into_inner()
            .clusters
            .remove(0)
            .root_ca
            .expect("the root");
        let manager_token = root.join_tokens.expect("join tokens").manager;
        Self { first, ready, worker_token, manager_token }
    }

    pub(crate) async fn control(&self) -> ControlClient<Channel> {
        self.first.control().await
    }

    pub(crate) async fn join(&self, name: &str, role: NodeRole) -> (Machine, Ready) {
        let token = match role {
            NodeRole::Worker => &self.worker_token,
            NodeRole::Manager => &self.manager_token,
        };
        let mut machine = Machine::new(name);
        let ready = machine.start(join(token, &self.first)).await;
        (machine, ready)
    }

    /// Waits until the cluster has this many voters that answer.
    pub(crate) async fn voters(&self, seen_by: &Machine, count: usize) -> Vec<pb::Member> {
        eventually("all managers vote", async || {
            // The socket is recreated when the node's role changes.
            let channel = transport::connect_local(&seen_by.socket()).await.ok()?;
            let status =
                ClusterClient::new(channel).status(pb::StatusRequest {}).await.ok()?.into_inner();
            let voters: Vec<_> = status
                .members
                .into_iter()
                .filter(|m| m.role() != pb::member::Role::Learner)
                .collect();
            (voters.len() == count && status.has_quorum).then_some(voters)
        })
        .await
    }

    /// Connects to the first manager with the given credentials.
    pub(crate) async fn dial(&self, credentials: Arc<Credentials>) -> Channel {
        let addr = self.first.listen.to_string();
        let channel = Dialer::member(credentials).connect(&addr).await;
        channel.expect("the first manager answers")
    }
}

/// A service of `replicas` tasks with a name.
pub(crate) fn spec(name: &str, replicas: u64) -> api::ServiceSpec {
    let container = api::ContainerSpec { image: "busybox:latest".to_owned(), ..Default::default() };
    api::ServiceSpec {
        annotations: Some(annotations(name)),
        task: Some(api::TaskSpec {
            runtime: Some(api::task_spec::Runtime::Container(container)),
            ..Default::default()
        }),
        mode: Some(api::service_spec::Mode::Replicated(api::ReplicatedService { replicas })),
        ..Default::default()
    }
}

pub(crate) fn annotations(name: &str) -> api::Annotations {
    api::Annotations { name: name.to_owned(), ..Default::default() }
}

pub(crate) fn container(spec: &mut api::ServiceSpec) -> &mut api::ContainerSpec {
    match spec.task.as_mut().and_then(|t| t.runtime.as_mut()) {
        Some(api::task_spec::Runtime::Container(container)) => container,
        _ => panic!("a service of containers"),
    }
}

pub(crate) async fn create(
    control: &mut ControlClient<Channel>,
    spec: api::ServiceSpec,
) -> Result<api::Service, Status> {
    let request = api::CreateServiceRequest { spec: Some(spec) };
    let reply = control.create_service(request).await?;
    Ok(reply.into_inner().service.expect("the service"))
}

pub(crate) async fn update(
    control: &mut ControlClient<Channel>,
    service: &api::Service,
    spec: api::ServiceSpec,
) -> Result<api::Service, Status> {
    let request = api::UpdateServiceRequest {
        service_id: service.id.clone(),
        service_version: service.meta.as_ref().and_then(|m| m.version),
        spec: Some(spec),
        ..Default::default()
    };
    let reply = control.update_service(request).await?;
    Ok(reply.into_inner().service.expect("the service"))
}

pub(crate) async fn service(control: &mut ControlClient<Channel>, id: &str) -> api::Service {
    let request = api::GetServiceRequest { service_id: id.to_owned(), ..Default::default() };
    let reply = control.get_service(request).await.expect("the service");
    reply.into_inner().service.expect("the service")
}

pub(crate) async fn node(control: &mut ControlClient<Channel>, id: &str) -> api::Node {
    let request = api::GetNodeRequest { node_id: id.to_owned() };
    let reply = control.get_node(request).await.expect("the node");
    reply.into_inner().node.expect("the node")
}

/// Updates a node's spec, and retries after version conflicts.
pub(crate) async fn change_node(
    control: &mut ControlClient<Channel>,
    id: &str,
    change: impl Fn(&mut api::NodeSpec),
) -> Result<api::Node, Status> {
    loop {
        let found = node(control, id).await;
        let mut spec = found.spec.unwrap_or_default();
        change(&mut spec);
        let request = api::UpdateNodeRequest {
            node_id: id.to_owned(),
            node_version: found.meta.and_then(|m| m.version),
            spec: Some(spec),
        };
        match control.update_node(request).await {
            Err(e) if e.message().contains("out of sequence") => {}
            reply => return Ok(reply?.into_inner().node.expect("the node")),
        }
    }
}

pub(crate) async fn set_role(
    control: &mut ControlClient<Channel>,
    id: &str,
    role: NodeRole,
) -> Result<api::Node, Status> {
    let role = api::NodeRole::from(role);
    change_node(control, id, |spec| spec.set_desired_role(role)).await
}

pub(crate) async fn remove_node(
    control: &mut ControlClient<Channel>,
    id: &str,
) -> Result<(), Status> {
    let request = api::RemoveNodeRequest { node_id: id.to_owned(), force: true };
    control.remove_node(request).await.map(drop)
}

/// Waits until `count` tasks of a service are running, and returns them.
pub(crate) async fn running(
    control: &mut ControlClient<Channel>,
    service: &str,
    count: usize,
) -> Vec<api::Task> {
    let filters = api::list_tasks_request::Filters {
        service_ids: vec![service.to_owned()],
        desired_states: vec![api::TaskState::Running as i32],
        ..Default::default()
    };
    let request = api::ListTasksRequest { filters: Some(filters) };
    eventually("the tasks run", async || {
        let reply = control.list_tasks(request.clone()).await.ok()?;
        let mut tasks = reply.into_inner().tasks;
        tasks.retain(|t| {
            let state = t.status.as_ref().map(|s| s.state());
            state == Some(api::TaskState::Running)
        });
        (tasks.len() == count).then_some(tasks)
    })
    .await
}
