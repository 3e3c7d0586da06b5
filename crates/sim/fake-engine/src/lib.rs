//! A Docker Engine in memory, for deterministic tests of races with the engine.
//!
//! [`FakeEngine`] serves a part of the Engine API on a port of 127.0.0.1. Its containers are
//! records and run nothing. A test decides the order of events: it edits the [`Model`] directly,
//! publishes events when it chooses, and injects a fault into the next request of a kind.
//!
//! A test with this engine shows what swarmd does for a given order of events. Only the tests with
//! real engines show that Docker produces that order.

mod api;
mod model;
mod server;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::oneshot;

pub use crate::model::{Container, Model};
use crate::server::{Fault, Shared};

/// How long a test waits for something that must happen. The limit is generous enough for a busy
/// machine. It stays below one minute, because the product repeats its checks every minute, and
/// such a check would hide a missed event.
pub const DEADLINE: Duration = Duration::from_secs(30);

/// An engine that serves until it is dropped. It has a runtime of its own, so it must not be
/// dropped in asynchronous code.
///
/// Methods name a request by method and path, without version and query: `GET /containers/json`.
/// A `*` stands for one segment of the path. Each fault applies to one request.
#[derive(Debug)]
pub struct FakeEngine {
    shared: Arc<Shared>,
    address: SocketAddr,
    _runtime: Runtime,
}

/// Delays a response until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it releases the answer"]
pub struct Hold {
    request: &'static str,
    reached: mpsc::Receiver<()>,
    _release: oneshot::Sender<()>,
}

impl FakeEngine {
    /// Starts an engine without containers.
    ///
    /// # Errors
    /// If there is no free port or thread.
    pub fn start() -> io::Result<Self> {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_io().build()?;
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
        let (shared, address) = (Arc::<Shared>::default(), listener.local_addr()?);
        runtime.spawn(server::accept(listener, shared.clone()));
        Ok(Self { shared, address, _runtime: runtime })
    }

    /// Returns the engine's address in the form of `DOCKER_HOST`.
    pub fn host(&self) -> String {
        format!("tcp://{}", self.address)
    }

    /// Reads or changes the engine's state. No event is published unless `access` publishes one.
    pub fn with<T>(&self, access: impl FnOnce(&mut Model) -> T) -> T {
        self.shared.with(access)
    }

    /// Waits until the engine's state meets a condition.
    ///
    /// # Panics
    /// If the condition is not met within the [`DEADLINE`].
    #[track_caller]
    pub fn wait_until(&self, what: &str, condition: impl Fn(&Model) -> bool) {
        let is_met = self.shared.wait_until(condition);
        assert!(is_met, "timed out waiting for {what}: {:#?}", self.shared);
    }

    /// Responds to the next matching request with an error, without executing it.
    pub fn refuse(&self, request: &'static str, status: u16, message: &'static str) {
        self.shared.inject(request, Fault::Refuse(status, message));
    }

    /// Closes the connection of the next matching request, without executing it.
    pub fn lose_request(&self, request: &'static str) {
        self.shared.inject(request, Fault::LoseRequest);
    }

    /// Executes the next matching request, and closes its connection without a response.
    pub fn lose_response(&self, request: &'static str) {
        self.shared.inject(request, Fault::LoseResponse);
    }

    /// Executes the next matching request, and delays its response. The test can then make the
    /// response stale.
    pub fn hold_response(&self, request: &'static str) -> Hold {
        let ((arrived, reached), (release, released)) = (mpsc::channel(), oneshot::channel());
        self.shared.inject(request, Fault::Hold(arrived, released));
        Hold { request, reached, _release: release }
    }

    /// Whether every injected fault has matched a request. If not, the test missed its scenario.
    pub fn used_all_faults(&self) -> bool {
        self.shared.faults().is_empty()
    }
}

impl Hold {
    /// Waits until the request has arrived and its response has been computed.
    ///
    /// # Panics
    /// If it does not arrive within the [`DEADLINE`].
    #[track_caller]
    pub fn wait_reached(&self) {
        let reached = self.reached.recv_timeout(DEADLINE);
        assert!(reached.is_ok(), "timed out waiting for {}", self.request);
    }
}
