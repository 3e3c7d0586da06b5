//! Accepting connections.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use executor_docker::EngineAddress;
use futures_util::StreamExt;
use manager::control_api::access::Masks;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use transport::{BindError, Closer, Incoming};

use crate::context::{MembershipRequest, Shared};
use crate::engine::Engine;
use crate::interrupted_execs::InterruptedExecs;
use crate::logged_tasks::LoggedTasks;
use crate::node_list::NodeList;
use crate::phase::Phase;
use crate::read_barrier::Barrier;
use crate::serve::serve_http;
use crate::socket::{Access, Socket, SocketError};
use crate::tls::Configs;
use crate::{user_port, user_port_setting};

/// The connection limit of a read-only socket. Its untrusted clients must not exhaust a manager's
/// file descriptors or memory.
const READERS_MAX: usize = 128;

/// How long after the daemon's start requests wait for its node. The local engine must stay usable
/// if the node cannot start.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// The Engine API of one daemon. Dropping it closes its sockets and connections.
pub struct Server {
    shared: Arc<Shared>,
    listeners: JoinSet<()>,
    closers: Vec<Closer>,
    /// The ports for users that [`Self::listen`] has opened.
    user_addresses: watch::Sender<Vec<SocketAddr>>,
}

impl Server {
    /// Creates a server without sockets. `engine` is the node's Docker Engine, if it has one.
    pub fn new(engine: Option<EngineAddress>) -> Self {
        let phase = watch::Sender::new(Phase::Pending);
        let shared = Shared {
            engine: engine.map(|address| Engine::new(address, phase.subscribe())),
            phase,
            start_deadline: Instant::now() + START_TIMEOUT,
            barrier: Barrier::start(),
            masks: Masks::default(),
            nodes: NodeList::default(),
            interrupted_execs: InterruptedExecs::default(),
            logged_tasks: LoggedTasks::default(),
            new_volumes: Mutex::default(),
            membership_requests: OnceLock::new(),
            membership_lock: Semaphore::new(1),
        };
        let (shared, mut listeners) = (Arc::new(shared), JoinSet::new());
        let (user_addresses, flagged) = watch::channel(Vec::new());
        listeners.spawn(Box::pin(user_port_setting::follow(shared.clone(), flagged)));
        Self { shared, listeners, user_addresses, closers: Vec::new() }
    }

    /// Serves one more socket.
    ///
    /// # Errors
    /// Fails if the socket cannot be created.
    pub async fn listen(&mut self, socket: &Socket) -> Result<(), SocketError> {
        if let Some(addr) = socket.tcp {
            let listener = TcpListener::bind(addr)
                .await
                .map_err(|error| BindError::new(addr.to_string(), error))?;
            let port = user_port::Port {
                shared: self.shared.clone(),
                access: socket.access(),
                configs: Configs::new(socket.names.clone()),
            };
            self.listeners.spawn(user_port::accept(listener, port));
            self.user_addresses.send_modify(|addresses| addresses.push(addr));
            tracing::info!(%addr, "serving users");
            return Ok(());
        }

        let incoming = socket.bind().await?;
        self.closers.push(incoming.closer());
        let path = socket.path.as_deref().unwrap_or("stdin".as_ref()).display();
        let Socket { read_only, cluster, .. } = *socket;
        self.listeners.spawn(accept(incoming, self.shared.clone(), socket.access()));
        tracing::info!(%path, read_only, cluster, "serving the Engine API");
        Ok(())
    }

    /// Returns the receiver of init, join and leave requests. They are rejected until this is
    /// called.
    pub fn membership_requests(&self) -> mpsc::Receiver<MembershipRequest> {
        let (membership_requests, queue) = mpsc::channel(1);
        self.shared.membership_requests.get_or_init(|| membership_requests);
        queue
    }

    /// Updates the state of the daemon's node.
    pub fn set_phase(&self, phase: Phase) {
        self.shared.phase.send_replace(phase);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.closers.iter().for_each(Closer::close);
    }
}

async fn accept(mut incoming: Incoming, shared: Arc<Shared>, access: Access) {
    let mut open = JoinSet::new();
    while let Some(Ok(connection)) = incoming.next().await {
        while open.try_join_next().is_some() {}
        if access != Access::ReadOnly || open.len() < READERS_MAX {
            let peer = connection.peer().clone();
            open.spawn(serve_http(connection, peer, shared.clone(), access));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authorization::DAEMON;
    use crate::body;
    use crate::context::Context;

    async fn phase_of_request(server: &Server, path: &str) -> Phase {
        let mut request = http::Request::get(path).body(body::full("")).unwrap();
        let admitted =
            Context::admit(server.shared.clone(), (DAEMON, Access::Cluster), &mut request);
        admitted.await.unwrap().0.phase
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_the_start_of_the_daemon() {
        let server = Server::new(None);
        let start = async {
            tokio::time::sleep(START_TIMEOUT / 2).await;
            server.set_phase(Phase::Inactive);
        };

        let (phase, ()) = tokio::join!(phase_of_request(&server, "/info"), start);
        assert!(matches!(phase, Phase::Inactive));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_does_not_start_delays_requests_once_and_pings_never() {
        let server = Server::new(None);
        let started_at = Instant::now();

        phase_of_request(&server, "/_ping").await;
        assert!(started_at.elapsed() < START_TIMEOUT);

        for _ in 0..2 {
            assert!(matches!(phase_of_request(&server, "/info").await, Phase::Pending));
        }
        assert!(started_at.elapsed() < START_TIMEOUT * 2);
    }
}
