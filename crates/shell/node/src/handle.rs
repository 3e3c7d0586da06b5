//! Access to a running node for other servers in the same process.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use agent::SessionFacts;
use dataplane::LazyPlane;
use executor::{EngineProxy, Executor};
use http::{Request, Response};
use manager::Manager;
use manager::ReplicatedStore;
use manager::alerts::Alerts;
use manager::control_api::access::Masks;
use manager::voter_progress::VoterProgress;
use rpc::v1::images_server::ImagesServer;
use tokio::sync::watch;
use tonic::body::Body;
use tower::Layer;
use tower::util::{BoxCloneSyncService, MapRequest};
use transport::{AuthorizationLayer, Credentials, Leader, PeerInfo};
use types::access::{Login, User};
use types::node::NodeDescription;
use types::{Network, NodeId};
use wire::swarm::v1::UserSummary;

use crate::audit::AuditLayer;
use crate::images::resolve::Images;
use crate::reader::Reader;

/// An in-process channel to the local manager, for generated gRPC clients.
pub type LocalChannel = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The manager of this node.
#[derive(Clone)]
pub struct LocalManager {
    /// The replicated store. It is private so that all reads go through [`Self::reader`], which
    /// applies the caller's permissions.
    store: Arc<ReplicatedStore>,
    /// The problems of the cluster.
    pub alerts: Alerts,
    services: LocalChannel,
    leader: watch::Receiver<Leader>,
}

impl LocalManager {
    pub(crate) fn new(manager: &Manager, credentials: Arc<Credentials>, images: Images) -> Self {
        let authorization =
            (AuditLayer::default(), AuthorizationLayer::new(credentials, manager.view()));
        Self {
            store: manager.store().clone(),
            alerts: manager.alerts(),
            services: LocalChannel::new(
                authorization.layer(manager.routes().with(ImagesServer::new(images))),
            ),
            leader: manager.leader(),
        }
    }

    /// Returns a channel whose calls are authorized and audited as coming from `peer`.
    pub fn channel(&self, peer: PeerInfo) -> LocalChannel {
        let as_peer = move |mut request: Request<Body>| {
            request.extensions_mut().insert(peer.clone());
            request
        };
        LocalChannel::new(MapRequest::new(self.services.clone(), as_peer))
    }

    /// Returns a reader with the permissions of `peer`. `masks` caches the masked states.
    pub fn reader(&self, peer: &PeerInfo, masks: &Masks) -> Reader {
        let login = match peer {
            PeerInfo::User { login, .. } => Some(*login),
            _ => None,
        };
        Reader { store: self.store.clone(), login, is_for_discovery: false, masks: masks.clone() }
    }

    /// Waits until this manager's cluster state has reached `version`.
    pub async fn reached(&self, version: u64) {
        let (_, mut cursor) = self.store.subscribe();
        while cursor.seen() < version && cursor.next().await.is_some() {}
    }

    /// Returns the user for a credential, if it is valid.
    pub fn authenticate(&self, login: Login) -> Option<Arc<User>> {
        let state = self.store.state();
        state.user_of(login, manager::clock::now()).cloned()
    }

    /// Like [`Self::authenticate`], but returns the protobuf summary.
    pub fn user(&self, login: Login) -> Option<UserSummary> {
        let user = self.authenticate(login)?;
        Some(access::users::summary(&user))
    }

    /// Waits until a credential is no longer valid. Expiry is checked every `period`.
    pub async fn revoked(&self, login: Login, period: Duration) {
        let (_, mut cursor) = self.store.subscribe();
        while self.authenticate(login).is_some() {
            let changed =
                cursor.next_where(|change| matches!(change, cluster_state::Change::User(_)));
            if let Ok(None) = tokio::time::timeout(period, changed).await {
                return;
            }
        }
    }

    /// The host under which the web console is published.
    pub fn console_host(&self) -> Option<String> {
        let state = self.store.state();
        ingress_rules::console::published(&state).map(|console| console.host.clone())
    }

    /// Waits until the web console is published.
    pub async fn console_published(&self) {
        let (_, mut cursor) = self.store.subscribe();
        while self.console_host().is_none() {
            let changed =
                cursor.next_where(|change| matches!(change, cluster_state::Change::Ingress(_)));
            if changed.await.is_none() {
                return std::future::pending().await;
            }
        }
    }

    /// The address on which the cluster's setting tells every manager to serve users.
    pub fn user_address(&self) -> Option<SocketAddr> {
        control::cluster::user_address(&self.store.state())
    }

    /// Waits until [`Self::user_address`] differs from `known`.
    pub async fn user_address_changed(&self, known: Option<SocketAddr>) {
        let (_, mut cursor) = self.store.subscribe();
        while self.user_address() == known {
            let changed =
                cursor.next_where(|change| matches!(change, cluster_state::Change::Cluster(_)));
            if changed.await.is_none() {
                return std::future::pending().await;
            }
        }
    }

    /// Returns whether a leader is known.
    pub fn knows_leader(&self) -> bool {
        *self.leader.borrow() != Leader::Unknown
    }
}

/// The running local manager, and the signals for its readiness.
#[derive(Clone)]
pub(crate) struct RunningManager {
    /// The current leader, as far as it is known.
    pub leader: watch::Receiver<Leader>,
    /// The progress toward becoming a voter.
    pub voter_progress: VoterProgress,
    /// The address of a peer that has a different root CA.
    pub other_root: watch::Receiver<Option<String>>,
    /// In-process access to the manager.
    pub local: LocalManager,
}

/// A handle to a running node, which stays valid across role changes.
#[derive(Clone)]
pub struct Handle {
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) advertise_addr: String,
    pub(crate) facts: watch::Receiver<Option<SessionFacts>>,
    pub(crate) running_manager: watch::Receiver<Option<RunningManager>>,
    /// `executor` and `plane` are weak references, so that a leftover handle does not hold
    /// resources that the next node in this process needs.
    pub(crate) executor: Weak<dyn Executor>,
    pub(crate) plane: Weak<LazyPlane>,
    pub(crate) proxy_dir: PathBuf,
}

impl Handle {
    /// The node's id.
    pub fn id(&self) -> NodeId {
        self.credentials.identity().node_id
    }

    /// Returns the advertise address, as `HOST:PORT`.
    pub fn advertise_addr(&self) -> &str {
        &self.advertise_addr
    }

    /// Returns the node's description, once it has had a session.
    pub fn description(&self) -> Option<Arc<NodeDescription>> {
        self.facts.borrow().as_ref()?.node.description.clone()
    }

    /// Returns the IDs and addresses of the managers, as of the last session.
    pub fn managers(&self) -> Vec<(Option<NodeId>, String)> {
        let facts = self.facts.borrow();
        let peers = facts.iter().flat_map(|facts| &facts.managers);
        peers.map(|(peer, _)| (peer.node, peer.addr.clone())).collect()
    }

    /// Connects to the manager that answers first. Calls are authorized as this node's own.
    pub async fn connect_to_manager(&self) -> Option<tonic::transport::Channel> {
        let mut attempts = tokio::task::JoinSet::new();
        for (_, addr) in self.managers() {
            let dialer = transport::Dialer::member(self.credentials.clone());
            attempts.spawn(async move { dialer.connect(&addr).await });
        }

        loop {
            if let Ok(Ok(channel)) = attempts.join_next().await? {
                return Some(channel);
            }
        }
    }

    /// Returns the local manager, if one is running.
    pub fn manager(&self) -> Option<LocalManager> {
        Some(self.running_manager.borrow().as_ref()?.local.clone())
    }

    /// Waits for a local manager, and returns it with a future that completes when it stops.
    /// Returns `None` if the node has stopped.
    pub async fn next_manager(&self) -> Option<(LocalManager, impl Future<Output = ()> + use<>)> {
        let mut running_manager = self.running_manager.clone();

        // `has_changed` fails once the node has stopped.
        running_manager.has_changed().ok()?;
        let found = running_manager.wait_for(Option::is_some).await.ok()?;
        let manager = found.as_ref()?.local.clone();
        drop(found);

        let stopped = async move { drop(running_manager.changed().await) };
        Some((manager, stopped))
    }

    /// Listens for web console requests from the ingress proxy.
    ///
    /// # Errors
    /// If the socket cannot be created.
    pub fn listen_for_console(&self) -> std::io::Result<tokio::net::UnixListener> {
        ingress_proxy::console::listen(&self.proxy_dir)
    }

    /// Returns the proxy to the node's Docker Engine, if it is connected to one.
    pub fn engine_proxy(&self) -> Option<Arc<dyn EngineProxy>> {
        self.executor.upgrade()?.engine()?.proxy()
    }

    /// Returns the cluster networks that the node's containers are attached to.
    pub fn networks(&self) -> Vec<Arc<Network>> {
        let attached = self.plane.upgrade().and_then(|plane| plane.attached());
        let directories = attached.iter().flat_map(|attached| attached.networks.values());
        directories.map(|directory| directory.network.clone()).collect()
    }

    /// Returns a future that completes when the current local manager stops.
    pub fn manager_stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut running_manager = self.running_manager.clone();
        let is_running = running_manager.borrow_and_update().is_some();
        async move {
            if is_running {
                let _ended = running_manager.changed().await;
            }
        }
    }
}
