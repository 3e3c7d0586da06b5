//! Authorizes each request and dispatches it to its handler.

use std::sync::Arc;

use docker_api::Result;
use docker_api::route::{ClusterViewRoute, Route};
use executor_docker::query_of;
use hyper::body::Incoming;
use transport::PeerInfo;

use crate::body::{self, Request, Response};
use crate::cluster_view::engines::Engines;
use crate::cluster_view::{containers, images, standalone, volumes};
use crate::context::{Context, Shared};
use crate::engine;
use crate::socket::Access;
use crate::{autolock, changes, events, logs, membership, networks, objects, system};

pub(crate) async fn handle(
    shared: Arc<Shared>,
    access: Access,
    peer: PeerInfo,
    request: http::Request<Incoming>,
) -> Response {
    let mut request = request.map(body::incoming);
    let handled = async move {
        engine::reject_loop(&request)?;
        let (mut cx, route) = Context::admit(shared, (peer, access), &mut request).await?;
        crate::cluster_volumes::reject(&mut request).await?;

        if cx.is_cluster_view
            && cx.manager().is_ok()
            && let Some(route) =
                ClusterViewRoute::parse(request.method(), request.uri().path(), &cx.query)
        {
            return Box::pin(dispatch_cluster_view(&cx, route, request)).await;
        }

        crate::replicated_volumes::reject(&cx, &mut request).await?;
        dispatch(&mut cx, route, request).await
    };
    handled.await.unwrap_or_else(body::error_response)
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
            let found = cx.view().await?.inspect(kind, &name, &cx.query);
            if found.is_err()
                && kind == docker_api::route::Kind::Task
                && let Some(task) = cx.shared.logged_tasks.inspect(&name)
            {
                return Ok(body::ok(&task));
            }
            Ok(body::ok(&objects::redactor(cx)(found?)))
        }
        Route::Logs(kind, name) => logs::stream(cx, kind, &name).await,
        Route::Change(change) => changes::apply(cx, &change, request).await,
        Route::UnlockKey => autolock::key(cx).await,
        Route::Unlock => autolock::unlock(cx, request).await,
        Route::Init => membership::init(cx, request).await,
        Route::Join => membership::join(cx, request).await,
        Route::Leave => membership::leave(cx).await,
        Route::ListNetworks => networks::list(cx, request).await,
        Route::InspectNetwork(name) => networks::inspect(cx, &name, request).await,
        Route::CreateNetwork => networks::create(cx, request).await,
        Route::RemoveNetwork(name) => networks::remove(cx, &name, request).await,
        Route::PruneNetworks => networks::prune(cx, request).await,
        Route::ConnectNetwork(_) => cx.forward(request).await,
        Route::CreateContainer => networks::create_container(cx, request).await,
        Route::ListContainers if cx.is_cluster_view => containers::list(cx).await,
        Route::Container(name, operation) if cx.is_cluster_view => {
            Box::pin(containers::handle(cx, &name, &operation, request)).await
        }
        Route::Exec(id, operation) if cx.is_cluster_view => {
            Box::pin(containers::exec(cx, &id, &operation, request)).await
        }
        Route::ListContainers | Route::Container(..) | Route::Exec(..) => cx.forward(request).await,
        Route::Engine => crate::volume_deletion::forward(cx, request).await,
    }
}

async fn dispatch_cluster_view(
    cx: &Context,
    route: ClusterViewRoute,
    request: Request,
) -> Result<Response> {
    let query = query_of(&request).to_owned();
    let engines = || Engines::of(cx);
    match route {
        ClusterViewRoute::CreateContainer => standalone::create(cx, request).await,
        ClusterViewRoute::CreateNetwork => standalone::create_network(cx, request).await,
        ClusterViewRoute::Attachment(network, verb) => {
            standalone::attach(&engines().await?, &network, &verb, request).await
        }
        ClusterViewRoute::PullImage => Ok(images::pull(engines().await?, &request)),
        ClusterViewRoute::ListImages => images::list(&engines().await?, &query).await,
        ClusterViewRoute::InspectImage(path) => images::inspect(&engines().await?, &path).await,
        ClusterViewRoute::RemoveImage(name) => {
            images::remove(&engines().await?, &name, &query).await
        }
        ClusterViewRoute::CreateVolume => volumes::create(&engines().await?, request).await,
        ClusterViewRoute::ListVolumes => volumes::list(&engines().await?, &query).await,
        ClusterViewRoute::InspectVolume(name) => volumes::inspect(&engines().await?, &name).await,
        ClusterViewRoute::RemoveVolume(name) => volumes::remove(&engines().await?, &name).await,
    }
}
