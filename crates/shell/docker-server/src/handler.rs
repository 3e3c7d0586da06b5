//! One request: its route, its rights, and who answers it.

use std::sync::Arc;

use docker_api::objects::View;
use docker_api::route::{self, Route, Version, ViewRoute};
use docker_api::{ApiError, Query, Result};
use executor_docker::query_of;
use http::{Method, StatusCode};
use hyper::body::Incoming;
use manager::ledger::Ledger;
use node::{Handle, LocalChannel, LocalManager, Reader};
use policy::Reach;
use store::State;
use transport::PeerInfo;
use types::NodeId;
use wire::api::control_client::ControlClient;

use crate::body::{self, Request, Response};
use crate::engine::{self, Engine};
use crate::engines::Engines;
use crate::rights::Grant;
use crate::server::{Phase, Shared};
use crate::socket::Access;
use crate::{
    changes, containers, events, images, lock, logs, membership, networks, objects, rights,
    standalone, system, volumes,
};

/// Scripts look for these words of dockerd.
const NO_MANAGER: &str = "This node is not a swarm manager.";

/// What a request may use.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) shared: Arc<Shared>,
    pub(crate) phase: Phase,
    pub(crate) grant: Grant,
    pub(crate) is_cluster_view: bool,
    peer: PeerInfo,
    pub(crate) version: Version,
    /// The version as the client's path begins with it; empty if it does not.
    pub(crate) version_prefix: String,
    pub(crate) query: Query,
}

pub(crate) async fn answer(
    shared: Arc<Shared>,
    access: Access,
    peer: PeerInfo,
    request: http::Request<Incoming>,
) -> Response {
    let mut request = request.map(body::incoming);
    let answered = async move {
        engine::refuse_loop(&request)?;
        let (route, version) = Route::parse(request.method(), request.uri().path())?;
        let query = Query::parse(query_of(&request));
        let phase = shared.phase.borrow().clone();
        let grant = rights::admit(&phase, (&peer, access), &route, &mut request).await?;
        let (given, _) = route::split(request.uri().path());
        let mut cx = Context {
            shared,
            phase,
            grant,
            is_cluster_view: access == Access::Cluster && grant.reach == Reach::Engines,
            peer,
            version,
            version_prefix: given.map(|_| format!("/v{version}")).unwrap_or_default(),
            query,
        };
        let is_of_all = cx.is_cluster_view && cx.manager().is_ok();
        let of_all =
            is_of_all.then(|| ViewRoute::parse(request.method(), request.uri().path(), &cx.query));
        match of_all.flatten() {
            Some(route) => Box::pin(dispatch_to_all(&cx, route, request)).await,
            None => dispatch(&mut cx, route, request).await,
        }
    };
    answered.await.unwrap_or_else(body::refusal)
}

async fn dispatch(cx: &mut Context, route: Route, request: Request) -> Result<Response> {
    match route {
        Route::Ping => Ok(system::ping(cx).await),
        Route::Version => Ok(system::version(cx).await),
        Route::Info => Ok(system::info(cx).await),
        Route::Swarm => system::swarm(cx).await,
        Route::Events => events::stream(cx, request).await,
        Route::List(kind) => objects::list(cx, kind).await,
        Route::Inspect(kind, name) => {
            let found = cx.view().await?.inspect(kind, &name, &cx.query)?;
            Ok(body::ok(&objects::as_permitted(cx)(found)))
        }
        Route::Logs(kind, name) => logs::stream(cx, kind, &name).await,
        Route::Change(change) => changes::make(cx, &change, request).await,
        Route::UnlockKey => lock::key(cx).await,
        Route::Unlock => lock::unlock(cx, request).await,
        Route::Init => membership::init(cx, request).await,
        Route::Join => membership::join(cx, request).await,
        Route::Leave => membership::leave(cx).await,
        Route::ListNetworks => networks::list(cx, request).await,
        Route::InspectNetwork(name) => networks::inspect(cx, &name, request).await,
        Route::CreateNetwork => networks::create(cx, request).await,
        Route::RemoveNetwork(name) => networks::remove(cx, &name, request).await,
        Route::PruneNetworks => networks::prune(cx, request).await,
        Route::ConnectNetwork(_) => cx.pass(request).await,
        Route::CreateContainer => networks::create_container(cx, request).await,
        Route::ListContainers if cx.is_cluster_view => containers::list(cx).await,
        Route::Container(name, operation) if cx.is_cluster_view => {
            Box::pin(containers::one(cx, &name, &operation, request)).await
        }
        Route::Exec(id, operation) if cx.is_cluster_view => {
            Box::pin(containers::exec(cx, &id, &operation, request)).await
        }
        Route::ListContainers | Route::Container(..) | Route::Exec(..) | Route::Engine => {
            cx.pass(request).await
        }
    }
}

async fn dispatch_to_all(cx: &Context, route: ViewRoute, request: Request) -> Result<Response> {
    let query = query_of(&request).to_owned();
    let engines = || Engines::of(cx);
    match route {
        ViewRoute::CreateContainer => standalone::create(cx, request).await,
        ViewRoute::CreateNetwork => standalone::create_network(cx, request).await,
        ViewRoute::Attachment(network, verb) => {
            standalone::attach(&engines().await?, &network, &verb, request).await
        }
        ViewRoute::PullImage => Ok(images::pull(engines().await?, &request)),
        ViewRoute::ListImages => images::list(&engines().await?, &query).await,
        ViewRoute::InspectImage(path) => images::inspect(&engines().await?, &path).await,
        ViewRoute::RemoveImage(name) => images::remove(&engines().await?, &name, &query).await,
        ViewRoute::CreateVolume => volumes::create(&engines().await?, request).await,
        ViewRoute::ListVolumes => volumes::list(&engines().await?, &query).await,
        ViewRoute::InspectVolume(name) => volumes::inspect(&engines().await?, &name).await,
        ViewRoute::RemoveVolume(name) => volumes::remove(&engines().await?, &name).await,
    }
}

impl Context {
    pub(crate) fn node(&self) -> Result<&Handle> {
        let why = match &self.phase {
            Phase::Active(node) => return Ok(node),
            Phase::Inactive => "It is in no cluster; use `docker swarm init` or `join`.",
            Phase::Locked(_) => return Err(ApiError::unavailable(lock::LOCKED)),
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

    /// The cluster as the peer may see it, with every change acknowledged before this call.
    pub(crate) async fn view(&self) -> Result<View> {
        let manager = self.manager()?;
        let view = self.shared.barrier.view(manager.clone()).await?;
        let state = self.reader_of(&manager).mask(view.state);
        let state = state.map_err(|_| rights::unknown())?;
        Ok(View { state, ..view })
    }

    /// This manager's state as the peer may see it, however old it is.
    pub(crate) fn local_state(&self) -> Result<Arc<State>> {
        let state = self.reader_of(&self.manager()?).state();
        state.map_err(|_| rights::unknown())
    }

    /// The state and its changes without a mask, for those who may reach every engine anyway.
    pub(crate) fn ledger(&self) -> Result<Arc<Ledger>> {
        let ledger = match self.grant.reach {
            Reach::Engines => self.reader_of(&self.manager()?).unrestricted(),
            Reach::Cluster => None,
        };
        ledger.ok_or_else(|| ApiError::new(StatusCode::FORBIDDEN, "this is for admins"))
    }

    /// The only way of a request to the cluster state. A context exists only for a request that the
    /// policy table has admitted.
    pub(crate) fn reader_of(&self, manager: &LocalManager) -> Reader {
        manager.reader(&self.peer, &self.shared.masks)
    }

    /// The only way to the engine: a read-only socket has none, nor have users below admins.
    pub(crate) fn engine(&self) -> Option<&Engine> {
        let engine = self.shared.engine.as_ref();
        engine.filter(|_| self.grant.reach == Reach::Engines)
    }

    /// This node, if its engine speaks for its containers.
    pub(crate) fn here(&self) -> Option<NodeId> {
        self.engine().and(self.node().ok()).map(Handle::id)
    }

    pub(crate) async fn pass(&self, request: Request) -> Result<Response> {
        let why = "there is no Docker Engine behind this socket: it serves only the cluster";
        match self.engine() {
            Some(engine) => engine.pass(request).await,
            // `docker inspect` tries kind after kind for as long as the answer is 404.
            None if request.method() == Method::GET => {
                Err(ApiError::new(StatusCode::NOT_FOUND, why))
            }
            None => Err(ApiError::unsupported(why)),
        }
    }
}
