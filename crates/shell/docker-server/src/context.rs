//! The request context: the state that all connections share, and the caller's permissions.

use std::sync::{Arc, OnceLock};

use cluster_state::State;
use docker_api::membership::Command;
use docker_api::objects::View;
use docker_api::route::{self, Route, Version};
use docker_api::{ApiError, Query, Result};
use executor_docker::query_of;
use http::{Method, StatusCode};
use manager::ReplicatedStore;
use manager::control_api::access::Masks;
use node::{Handle, LocalChannel, LocalManager, Reader};
use policy::Reach;
use rpc::api::control_client::ControlClient;
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};
use transport::PeerInfo;
use types::NodeId;

use crate::authorization::{self, Grant};
use crate::body::{Request, Response};
use crate::engine::Engine;
use crate::interrupted_execs::InterruptedExecs;
use crate::logged_tasks::LoggedTasks;
use crate::node_list::NodeList;
use crate::phase::{LOCKED, Phase};
use crate::read_barrier::Barrier;
use crate::socket::Access;

/// The error on a node that is not a manager. It has dockerd's wording, which scripts match.
const NO_MANAGER: &str = "This node is not a swarm manager.";

/// A command to create, join or leave a cluster, and the channel for its result.
pub type MembershipRequest = (Command, oneshot::Sender<Result<()>>);

pub(crate) struct Shared {
    pub(crate) phase: watch::Sender<Phase>,
    /// Until this time, requests wait for a node that is starting.
    pub(crate) start_deadline: Instant,
    pub(crate) engine: Option<Engine>,
    pub(crate) barrier: Barrier,
    pub(crate) masks: Masks,
    pub(crate) nodes: NodeList,
    pub(crate) interrupted_execs: InterruptedExecs,
    pub(crate) logged_tasks: LoggedTasks,
    /// Held while placing a container that may be the first to use a volume.
    pub(crate) new_volumes: Mutex<()>,
    pub(crate) membership_requests: OnceLock<mpsc::Sender<MembershipRequest>>,
    /// Held while a membership request runs.
    pub(crate) membership_lock: Semaphore,
}

impl Shared {
    /// Waits for the node of a new daemon. dockerd responds only once it has loaded its cluster, so
    /// scripts do not retry the first command after a restart.
    async fn wait_for_start(&self) {
        let mut phases = self.phase.subscribe();
        let started = phases.wait_for(|phase| !matches!(phase, Phase::Pending));
        let _late = timeout_at(self.start_deadline, started).await;
    }
}

/// The context of an authorized request.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) shared: Arc<Shared>,
    pub(crate) phase: Phase,
    pub(crate) grant: Grant,
    pub(crate) is_cluster_view: bool,
    peer: PeerInfo,
    pub(crate) version: Version,
    /// The `/vX.Y` prefix of the request's path, or an empty string.
    pub(crate) version_prefix: String,
    pub(crate) query: Query,
}

impl Context {
    /// Authorizes a request against the policy table, and returns its context and route.
    pub(crate) async fn admit(
        shared: Arc<Shared>,
        (peer, access): (PeerInfo, Access),
        request: &mut Request,
    ) -> Result<(Self, Route)> {
        let (route, version) = Route::parse(request.method(), request.uri().path())?;
        if !matches!(route, Route::Ping | Route::Version) {
            shared.wait_for_start().await;
        }

        let phase = shared.phase.borrow().clone();
        let grant = authorization::admit(&phase, (&peer, access), &route, request).await?;
        let (given, _) = route::split(request.uri().path());
        let context = Self {
            shared,
            phase,
            grant,
            is_cluster_view: access == Access::Cluster && grant.reach == Reach::Engines,
            peer,
            version,
            version_prefix: given.map(|_| format!("/v{version}")).unwrap_or_default(),
            query: Query::parse(query_of(request)),
        };
        Ok((context, route))
    }

    pub(crate) fn node(&self) -> Result<&Handle> {
        let why = match &self.phase {
            Phase::Active(node) => return Ok(node),
            Phase::Inactive => "It is in no cluster; use `docker swarm init` or `join`.",
            Phase::Locked(_) => return Err(ApiError::unavailable(LOCKED)),
            Phase::Failed(why) => why,
            Phase::Pending => "It is starting; try again in a moment.",
        };
        Err(ApiError::unavailable(format!("{NO_MANAGER} {why}")))
    }

    pub(crate) fn manager(&self) -> Result<LocalManager> {
        let node = self.node()?;
        node.manager().ok_or_else(|| {
            let known: Vec<_> = node.managers().into_iter().map(|(_, addr)| addr).collect();
            let colon = if known.is_empty() { "" } else { ": " };
            let known = known.join(", ");
            ApiError::unavailable(format!(
                "{NO_MANAGER} Run this command on a manager{colon}{known}"
            ))
        })
    }

    pub(crate) fn channel(&self) -> Result<LocalChannel> {
        Ok(self.manager()?.channel(self.peer.clone()))
    }

    pub(crate) fn control(&self) -> Result<ControlClient<LocalChannel>> {
        self.channel().map(ControlClient::new)
    }

    /// Returns the cluster state, masked for the peer. It includes every write acknowledged so far.
    pub(crate) async fn view(&self) -> Result<View> {
        let manager = self.manager()?;
        let view = self.shared.barrier.view(manager.clone()).await?;
        let state = self.reader_of(&manager).mask(view.state);
        let state = state.map_err(|_| authorization::unknown_user())?;
        Ok(View { state, ..view })
    }

    /// Returns the cluster state, or `None` on a worker. Without a leader, returns the possibly
    /// stale local state instead of failing, so that the local engine's networks stay usable.
    pub(crate) async fn best_effort_state(&self) -> Option<Arc<State>> {
        let manager = self.manager().ok()?;
        if manager.knows_leader()
            && let Ok(view) = self.view().await
        {
            return Some(view.state);
        }
        self.local_state().ok()
    }

    /// Returns this manager's possibly stale state, masked for the peer.
    pub(crate) fn local_state(&self) -> Result<Arc<State>> {
        let state = self.reader_of(&self.manager()?).state();
        state.map_err(|_| authorization::unknown_user())
    }

    /// Returns the unmasked store, only to callers that have access to every engine anyway.
    pub(crate) fn store(&self) -> Result<Arc<ReplicatedStore>> {
        let store = match self.grant.reach {
            Reach::Engines => self.reader_of(&self.manager()?).unrestricted(),
            Reach::Cluster => None,
        };
        store.ok_or_else(|| ApiError::new(StatusCode::FORBIDDEN, "this is for admins"))
    }

    /// Returns a reader that masks the parts of the cluster state that the peer may not see.
    /// Handlers read the state only through this reader, and so only after authorization.
    pub(crate) fn reader_of(&self, manager: &LocalManager) -> Reader {
        let reader = manager.reader(&self.peer, &self.shared.masks);
        if self.grant.is_for_discovery() { reader.for_discovery() } else { reader }
    }

    /// Returns the local engine, or `None` for read-only sockets and for users who are not admins.
    /// Handlers reach the engine only through this method.
    pub(crate) fn engine(&self) -> Option<&Engine> {
        let engine = self.shared.engine.as_ref();
        engine.filter(|_| self.grant.reach == Reach::Engines)
    }

    /// Returns this node's ID if the request can use its engine.
    pub(crate) fn local_node(&self) -> Option<NodeId> {
        self.engine().and(self.node().ok()).map(Handle::id)
    }

    pub(crate) async fn forward(&self, request: Request) -> Result<Response> {
        let why = "there is no Docker Engine behind this socket: it serves only the cluster";
        match self.engine() {
            Some(engine) => engine.forward(request).await,
            // `docker inspect` tries the next object type only after a 404.
            None if request.method() == Method::GET => {
                Err(ApiError::new(StatusCode::NOT_FOUND, why))
            }
            None => Err(ApiError::unsupported(why)),
        }
    }
}
