//! Collects this node's diagnostics for `swarmctl doctor`, which evaluates them. No leader is
//! needed.

mod engine;
mod machine;
mod managers;
mod survey;

use std::sync::Arc;
use std::time::Duration;

use executor::BoxFuture;
use manager::ReplicatedStore;
use manager::clock;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use transport::Credentials;
use types::node::NodeDescription;
use wire::swarm::v1 as pb;

use crate::config::NodeConfig;
use crate::next_kernel::NextKernel;

/// The maximum number of addresses of each kind that one request probes.
const TARGETS_MAX: usize = 64;

/// How long each measurement may take. They run at the same time.
const MEASUREMENT_TIME_MAX: Duration = Duration::from_secs(6);

/// Measures the disk that holds images and volumes, or the node's state if it has no engine.
pub(super) async fn data_disk(config: &NodeConfig) -> Option<pb::DiskUsage> {
    let disk = if config.executor.engine().is_some() {
        engine::facts(config.executor.as_ref()).await?.disk?
    } else {
        machine::file_system(&config.state_dir).await?
    };
    Some(pb::DiskUsage {
        node_id: String::new(),
        total_bytes: disk.total_bytes,
        free_bytes: disk.free_bytes,
    })
}

/// Serves `swarm.v1.Doctor`, and the same examination through the agent's session.
#[derive(Clone)]
pub(crate) struct Doctor {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) store: watch::Receiver<Option<Arc<ReplicatedStore>>>,
    pub(crate) managers: watch::Receiver<Vec<String>>,
    /// The advertise address, if the operator configured it and the node has no data path address.
    pub(crate) advertised: Option<std::net::IpAddr>,
}

impl Doctor {
    async fn measure(&self, mut request: pb::ExamineRequest) -> pb::Examination {
        if !request.volumes.is_empty() {
            let executor = self.config.executor.as_ref();
            let sizes =
                volume_runner::volume_sizes(executor, &request.volumes, MEASUREMENT_TIME_MAX);
            return pb::Examination { volumes: sizes.await, ..pb::Examination::default() };
        }

        request.manager_addrs.truncate(TARGETS_MAX);
        request.peer_ips.truncate(TARGETS_MAX);

        let executor = self.config.executor.as_ref();
        let dir = &self.config.state_dir;
        let cluster = self.credentials.identity().cluster_id;
        let replication = crate::volumes::replication::facts(&self.config, cluster);
        let paths =
            async { tokio::join!(self.probe_data_path(&request), self.probe_encrypted_paths()) };
        let (described, engine, state_disk, sync, paths, managers, silent, drbd) = tokio::join!(
            self.describe(),
            Box::pin(engine::facts(executor)),
            machine::file_system(dir),
            machine::sync_time(dir),
            Box::pin(paths),
            managers::probe(&request.manager_addrs, self.credentials.detours()),
            silent_proxies(&request.proxy_addrs),
            timeout(MEASUREMENT_TIME_MAX, Box::pin(replication)),
        );
        let ((kernel, peers), encrypted_peers) = paths;

        let executor_error = described.as_ref().err().cloned().unwrap_or_default();
        let description = described.unwrap_or_default();
        let identity = self.credentials.identity();
        let current = self.credentials.current();
        let root_expires = current.node().roots.not_after();
        let network_problem = description.engine.conditions().network_problem().map(str::to_owned);

        pb::Examination {
            hostname: self.config.hostname.clone().unwrap_or(description.hostname),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            time_ns: clock::now().0,
            certificate_begins_ns: identity.not_before.0,
            certificate_expires_ns: identity.not_after.0,
            root_expires_ns: root_expires.map_or(0, |time| time.0),
            state_disk,
            sync_micros: sync.as_ref().map_or(0, |time| time.as_micros() as u64),
            sync_error: sync.err().unwrap_or_default(),
            executor_error,
            engine,
            kernel,
            network_problem: network_problem.unwrap_or_default(),
            firewall: machine::firewall().to_owned(),
            kernel_without_drbd: NextKernel::default()
                .without_drbd(std::path::Path::new("/"))
                .await
                .unwrap_or_default(),
            managers,
            peers,
            encrypted_peers,
            advertised_ip: self.advertised.map(|ip| ip.to_string()).unwrap_or_default(),
            silent_proxy_addrs: silent,
            replication: drbd.ok(),
            missing_git_programs: git_runner::missing_programs(),
            volumes: Vec::new(),
        }
    }

    async fn describe(&self) -> Result<NodeDescription, String> {
        let described = timeout(MEASUREMENT_TIME_MAX, self.config.executor.describe()).await;
        described.map_err(too_slow)?.map_err(|why| why.to_string())
    }

    async fn probe_data_path(
        &self,
        request: &pb::ExamineRequest,
    ) -> (Option<pb::KernelFacts>, Vec<pb::PeerProbe>) {
        if self.config.plane.get().is_none() {
            return (None, Vec::new());
        }

        let port = match u16::try_from(request.data_path_port) {
            Ok(0) | Err(_) => overlay::VXLAN_PORT_DEFAULT,
            Ok(port) => port,
        };
        let settings = dataplane::KernelSettings::read(port);
        let kernel = pb::KernelFacts {
            forwards_ipv4: settings.forwards_ipv4,
            mesh_rp_filter: settings.mesh_rp_filter,
            conntrack_count: settings.conntrack_count,
            conntrack_max: settings.conntrack_max,
            uses_data_path_port: settings.uses_port,
        };

        let peers = request.peer_ips.iter().filter_map(|ip| ip.parse().ok());
        let probes = dataplane::probe_paths(&peers.collect::<Vec<_>>(), port).await;
        (Some(kernel), probes.iter().map(peer_probe).collect())
    }

    /// Probes the WireGuard peers, if the node has any.
    async fn probe_encrypted_paths(&self) -> Vec<pb::PeerProbe> {
        let local_node = self.credentials.identity().node_id;
        let encryption = self.config.plane.attached().and_then(|networks| networks.encryption);
        let peers: Vec<_> = encryption
            .iter()
            .flat_map(|encryption| &encryption.peers)
            .filter(|(id, peer)| **id != local_node && peer.is_up)
            .filter_map(|(_, peer)| Some((peer.endpoint?, peer.address)))
            .take(TARGETS_MAX)
            .collect();

        let probes = dataplane::probe_encrypted_paths(&peers).await;
        probes.iter().map(peer_probe).collect()
    }
}

fn peer_probe(probe: &dataplane::PathProbe) -> pb::PeerProbe {
    pb::PeerProbe {
        ip: probe.peer.to_string(),
        is_tunneled: probe.is_tunneled,
        small_passes: probe.small_passes,
        large_passes: probe.large_passes,
        large_bytes: probe.large_bytes.into(),
    }
}

/// Returns the ingress proxies that accept no connection.
async fn silent_proxies(addrs: &[String]) -> Vec<String> {
    let probe = |addr: std::net::SocketAddr| async move {
        let connected = timeout(MEASUREMENT_TIME_MAX, tokio::net::TcpStream::connect(addr)).await;
        (!matches!(connected, Ok(Ok(_)))).then(|| addr.to_string())
    };

    let addrs = addrs.iter().filter_map(|addr| addr.parse().ok());
    let probes: tokio::task::JoinSet<_> = addrs.take(TARGETS_MAX).map(probe).collect();
    probes.join_all().await.into_iter().flatten().collect()
}

fn too_slow(_: tokio::time::error::Elapsed) -> String {
    let seconds = MEASUREMENT_TIME_MAX.as_secs();
    format!("no answer within {seconds} seconds")
}

impl agent::Examiner for Doctor {
    fn examine(&self, request: pb::ExamineRequest) -> BoxFuture<'_, pb::Examination> {
        Box::pin(self.measure(request))
    }
}

impl rpc::v1::doctor_server::Doctor for Doctor {
    async fn survey(
        &self,
        request: Request<pb::SurveyRequest>,
    ) -> Result<Response<pb::SurveyResponse>, Status> {
        let state = self.store.borrow().as_ref().map(|store| store.state());
        let with_tasks = request.get_ref().with_tasks;
        let known = state.map(|state| survey::of_manager(&state, with_tasks));
        Ok(Response::new(pb::SurveyResponse {
            node_id: self.credentials.identity().node_id.to_string(),
            manager_addrs: self.managers.borrow().clone(),
            ..known.unwrap_or_default()
        }))
    }

    async fn examine(
        &self,
        request: Request<pb::ExamineRequest>,
    ) -> Result<Response<pb::Examination>, Status> {
        let examination = Box::pin(self.measure(request.into_inner())).await;
        Ok(Response::new(examination))
    }
}
