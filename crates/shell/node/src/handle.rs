//! A running node as other servers of the same process use it.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use agent::SessionFacts;
use dataplane::LazyPlane;
use executor::{EngineProxy, Executor};
use http::{Request, Response};
use manager::Manager;
use manager::alerts::Alerts;
use manager::control_api::access::Masks;
use manager::ledger::Ledger;
use tokio::sync::watch;
use tonic::body::Body;
use tower::Layer;
use tower::util::{BoxCloneSyncService, MapRequest};
use transport::{Credentials, GateLayer, Leader, PeerInfo};
use types::access::{Login, User};
use types::node::NodeDescription;
use types::{Network, NodeId};
use wire::swarm::v1::UserSummary;
use wire::swarm::v1::images_server::ImagesServer;

use crate::images::Images;
use crate::observability::audit::AuditLayer;
use crate::reader::Reader;
use crate::supervisor::Bearing;

/// What generated clients call a manager over without a socket.
pub type LocalChannel = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The manager of this node.
#[derive(Clone)]
pub struct LocalManager {
    /// Private, so that every read names a peer: see [`Self::reader`].
    ledger: Arc<Ledger>,
    /// The problems of the cluster.
    pub alerts: Alerts,
    services: LocalChannel,
    leader: watch::Receiver<Leader>,
}

impl LocalManager {
    pub(crate) fn new(manager: &Manager, credentials: Arc<Credentials>, images: Images) -> Self {
        let gate = (
            AuditLayer::default(),
            GateLayer::new(credentials, manager.view()),
        );
        Self {
            ledger: manager.ledger().clone(),
            alerts: manager.alerts(),
            services: LocalChannel::new(
                gate.layer(manager.routes().with(ImagesServer::new(images))),
            ),
            leader: manager.leader(),
        }
    }

    /// Its services as `peer` has them: behind the gate, and in the audit log.
    pub fn channel(&self, peer: PeerInfo) -> LocalChannel {
        let as_peer = move |mut request: Request<Body>| {
            request.extensions_mut().insert(peer.clone());
            request
        };
        LocalChannel::new(MapRequest::new(self.services.clone(), as_peer))
    }

    /// Its cluster state as `peer` may read it. `masks` caches the masked states.
    pub fn reader(&self, peer: &PeerInfo, masks: &Masks) -> Reader {
        let login = match peer {
            PeerInfo::User { login, .. } => Some(*login),
            _ => None,
        };
        Reader {
            ledger: self.ledger.clone(),
            login,
            masks: masks.clone(),
        }
    }

    /// Waits until its cluster state has reached a version.
    pub async fn reached(&self, version: u64) {
        let (_, mut cursor) = self.ledger.subscribe();
        while cursor.seen() < version && cursor.next().await.is_some() {}
    }

    /// The user whose valid credential this is.
    pub fn authenticate(&self, login: Login) -> Option<Arc<User>> {
        let state = self.ledger.state();
        state.user_of(login, manager::clock::now()).cloned()
    }

    /// As [`Self::authenticate`], as a message.
    pub fn user(&self, login: Login) -> Option<UserSummary> {
        let user = self.authenticate(login)?;
        Some(control::access::users::summary(&user))
    }

    /// Ends when a credential is no longer valid. Its expiry is checked once in each `period`.
    pub async fn revoked(&self, login: Login, period: Duration) {
        let (_, mut cursor) = self.ledger.subscribe();
        while self.authenticate(login).is_some() {
            let changed = cursor.next_where(|change| matches!(change, store::Change::User(_)));
            if let Ok(None) = tokio::time::timeout(period, changed).await {
                return;
            }
        }
    }

    /// The host under which the web console is published.
    pub fn console_host(&self) -> Option<String> {
        let state = self.ledger.state();
        control::ingress::console::published(&state).map(|console| console.host.clone())
    }

    /// Waits until it is published.
    pub async fn console_published(&self) {
        let (_, mut cursor) = self.ledger.subscribe();
        while self.console_host().is_none() {
            let changed = cursor.next_where(|change| matches!(change, store::Change::Ingress(_)));
            if changed.await.is_none() {
                return std::future::pending().await;
            }
        }
    }

    /// Whether it knows who leads.
    pub fn knows_leader(&self) -> bool {
        *self.leader.borrow() != Leader::Unknown
    }
}

/// Follows a node through its changes of role.
#[derive(Clone)]
pub struct Handle {
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) advertise_addr: String,
    pub(crate) facts: watch::Receiver<Option<SessionFacts>>,
    pub(crate) bearing: watch::Receiver<Option<Bearing>>,
    /// Weak, since the next node of this process needs what these two hold.
    pub(crate) executor: Weak<dyn Executor>,
    pub(crate) plane: Weak<LazyPlane>,
    pub(crate) proxy_dir: PathBuf,
}

impl Handle {
    /// The node's id.
    pub fn id(&self) -> NodeId {
        self.credentials.identity().node_id
    }

    /// Where others reach it, `HOST:PORT`.
    pub fn advertise_addr(&self) -> &str {
        &self.advertise_addr
    }

    /// Its machine, once it has had a session.
    pub fn description(&self) -> Option<Arc<NodeDescription>> {
        self.facts.borrow().as_ref()?.node.description.clone()
    }

    /// Id and address of the managers that its last session named.
    pub fn managers(&self) -> Vec<(Option<NodeId>, String)> {
        let facts = self.facts.borrow();
        let peers = facts.iter().flat_map(|facts| &facts.managers);
        peers
            .map(|(peer, _)| (peer.node, peer.addr.clone()))
            .collect()
    }

    /// Its manager, while it has one.
    pub fn manager(&self) -> Option<LocalManager> {
        Some(self.bearing.borrow().as_ref()?.local.clone())
    }

    /// Waits until it has a manager, and also returns what is done when that has stopped. `None` if
    /// the node has ended.
    pub async fn next_manager(&self) -> Option<(LocalManager, impl Future<Output = ()> + use<>)> {
        let mut bearing = self.bearing.clone();
        bearing.has_changed().ok()?;
        let found = bearing.wait_for(Option::is_some).await.ok()?;
        let manager = found.as_ref()?.local.clone();
        drop(found);
        Some((manager, async move { drop(bearing.changed().await) }))
    }

    /// Listens for the requests that its proxy has for the web console.
    ///
    /// # Errors
    /// If the socket cannot be made.
    pub fn listen_for_console(&self) -> std::io::Result<tokio::net::UnixListener> {
        proxy::console::listen(&self.proxy_dir)
    }

    /// The way for clients' requests to its Docker Engine, if it has reached one.
    pub fn engine_proxy(&self) -> Option<Arc<dyn EngineProxy>> {
        self.executor.upgrade()?.engine()?.proxy()
    }

    /// The networks of the cluster that its containers are on.
    pub fn networks(&self) -> Vec<Arc<Network>> {
        let attached = self.plane.upgrade().and_then(|plane| plane.attached());
        let directories = attached.iter().flat_map(|a| a.networks.values());
        directories.map(|found| found.network.clone()).collect()
    }

    /// Done when the manager that it has now has stopped.
    pub fn manager_stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut bearing = self.bearing.clone();
        let runs = bearing.borrow_and_update().is_some();
        async move {
            if runs {
                let _ended = bearing.changed().await;
            }
        }
    }
}
