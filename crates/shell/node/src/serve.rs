//! The node's gRPC servers: the control socket, and the TLS port while a manager runs.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use executor::BoxFuture;
use http::{Request, Response};
use manager::Manager;
use rpc::v1::doctor_server::DoctorServer;
use rpc::v1::images_server::ImagesServer;
use rpc::v1::lock_server::LockServer;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Server;
use tower::{Layer, Service, ServiceExt};
use transport::{
    AuthorizationLayer, Closer, Credentials, Incoming, Listener, LocalListener, Routes, Services,
};

use crate::audit::AuditLayer;
use crate::error::NodeError;
use crate::images::resolve::Images;
use crate::observability::doctor::Doctor;
use crate::unlocker::{LOCKED, LockApi, Unlocker};

/// How long open calls may take to end when a server stops.
const GRACE: Duration = Duration::from_millis(500);

/// A server that runs until it is stopped.
pub(crate) struct ServerHandle {
    stop: CancellationToken,
    closer: Closer,
    task: JoinHandle<()>,
}

impl ServerHandle {
    fn start<L>(server: Server, incoming: Incoming, layer: L, routes: Routes) -> Self
    where
        L: Layer<Routes>,
        L::Service: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
            + Clone
            + Send
            + Sync
            + 'static,
        <L::Service as Service<Request<Body>>>::Future: Send + 'static,
    {
        let stop = CancellationToken::new();
        let closer = incoming.closer();

        let services = Services::new(layer.layer(routes));
        let served = transport::serve(server, incoming, services, stop.clone());
        let task = tokio::spawn(async move {
            if let Err(error) = served.await {
                tracing::error!(%error, "a server ended");
            }
        });
        Self { stop, closer, task }
    }

    /// Stops accepting, gives open calls a grace period, and closes all connections. The address is
    /// free when this returns.
    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        if tokio::time::timeout(GRACE, &mut self.task).await.is_err() {
            self.closer.close();
            // A task that misses this deadline ends with the process.
            let _late = tokio::time::timeout(GRACE, self.task).await;
        }
        self.closer.freed().await;
    }
}

/// Serves a manager on its port.
///
/// # Errors
/// If the bound port cannot be used.
pub(crate) fn manager(
    manager: &Manager,
    credentials: Arc<Credentials>,
    port: std::net::TcpListener,
) -> Result<ServerHandle, NodeError> {
    let listener = Listener::over(port, credentials.clone())?.of_cluster(manager.view());
    let authorization =
        (AuditLayer::default(), AuthorizationLayer::new(credentials, manager.view()));
    let server = transport::server_builder();
    Ok(ServerHandle::start(server, listener.incoming(), authorization, manager.routes()))
}

/// Serves the manager and the node's local services on the control socket.
///
/// # Errors
/// If the socket cannot be created.
pub(crate) async fn control(
    manager: &Manager,
    credentials: Arc<Credentials>,
    path: &Path,
    images: Images,
    key_store: disk_storage::KeyStore,
    doctor: Doctor,
) -> Result<ServerHandle, NodeError> {
    let listener = LocalListener::bind(path).await?;
    let authorization =
        (AuditLayer::default(), AuthorizationLayer::new(credentials, manager.view()));
    let routes = manager
        .routes()
        .with(ImagesServer::new(images))
        .with(LockServer::new(LockApi::Running(key_store)))
        .with(DoctorServer::new(doctor));

    Ok(ServerHandle::start(
        transport::local_server_builder(),
        listener.incoming(),
        authorization,
        routes,
    ))
}

/// Returns the services of a worker's control socket.
pub(crate) fn doctor_routes(doctor: Doctor) -> Routes {
    Routes::default().with(DoctorServer::new(doctor))
}

/// Serves a worker's control socket. `routes` handles `swarmctl doctor`, and all other calls fail
/// with the managers' addresses.
///
/// # Errors
/// If the socket cannot be created.
pub(crate) async fn worker_control(
    path: &Path,
    managers: watch::Receiver<Vec<String>>,
    routes: Routes,
) -> Result<ServerHandle, NodeError> {
    let listener = LocalListener::bind(path).await?;
    let text = move || {
        let text = "this node is not a manager; run this command on a manager";
        match &managers.borrow()[..] {
            [] => text.to_owned(),
            known => format!("{text}: {}", known.join(", ")),
        }
    };
    let layer = RefuseLayer {
        kind: rpc::Refusal::NoManager,
        text: Arc::new(text),
        except: "/swarm.v1.Doctor/",
    };

    Ok(ServerHandle::start(transport::local_server_builder(), listener.incoming(), layer, routes))
}

/// Serves a locked manager's control socket, which rejects every call except `Unlock`.
///
/// # Errors
/// If the socket cannot be created.
pub(crate) async fn locked(path: &Path, unlocker: Unlocker) -> Result<ServerHandle, NodeError> {
    let listener = LocalListener::bind(path).await?;
    let refuse = RefuseLayer {
        kind: rpc::Refusal::Locked,
        text: Arc::new(|| LOCKED.to_owned()),
        except: "/swarm.v1.Lock/Unlock",
    };
    Ok(ServerHandle::start(
        transport::local_server_builder(),
        listener.incoming(),
        (AuditLayer::default(), refuse),
        Routes::default().with(LockServer::new(LockApi::Locked(unlocker))),
    ))
}

/// Rejects all calls except those of one method or service.
#[derive(Clone)]
struct RefuseLayer {
    kind: rpc::Refusal,
    text: Arc<dyn Fn() -> String + Send + Sync>,
    /// The path prefix of the calls that are served.
    except: &'static str,
}

#[derive(Clone)]
struct Refuse {
    refusal: RefuseLayer,
    routes: Routes,
}

impl Layer<Routes> for RefuseLayer {
    type Service = Refuse;

    fn layer(&self, routes: Routes) -> Refuse {
        let refusal = self.clone();
        Refuse { refusal, routes }
    }
}

impl Service<Request<Body>> for Refuse {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if request.uri().path().starts_with(self.refusal.except) {
            return Box::pin(self.routes.clone().oneshot(request));
        }

        let RefuseLayer { kind, text, .. } = &self.refusal;
        let status = kind.mark(Status::failed_precondition(text()));
        Box::pin(std::future::ready(Ok(status.into_http())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn stopped_server_releases_its_socket_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("control.sock");
        for round in 0..200 {
            let serving =
                worker_control(&path, watch::channel(Vec::new()).1, Routes::default()).await;
            let serving = serving.unwrap_or_else(|e| panic!("round {round}: {e}"));
            serving.stop().await;
        }
    }
}
