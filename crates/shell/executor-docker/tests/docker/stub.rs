//! A stub engine with scripted responses, for cases that a real engine cannot be made to produce.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Context;

use dataplane::LazyPlane;
use executor_docker::{DockerConfig, DockerExecutor, EngineAddress};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::support::{TestNode, head, serve_each};

/// Status and body for a call like `GET /containers/json`; `None` leaves it without an answer.
type Handler = dyn Fn(&str) -> Option<(u16, String)> + Send + Sync;

/// A pseudo status that closes the connection without a response.
pub(crate) const HANGS_UP: u16 = 0;

/// The suffix of a recorded call that the client canceled.
const CANCELED: &str = " given up";

/// Serves on a socket of its own until it is dropped.
pub(crate) struct StubEngine {
    dir: tempfile::TempDir,
    state: Arc<State>,
    // Dropped with the engine, and with it every connection.
    _server: JoinSet<()>,
}

/// The state that all connections share.
struct State {
    answer: Box<Handler>,
    calls: watch::Sender<Vec<String>>,
    /// The registry credentials that were received.
    logins: Mutex<Vec<String>>,
    /// The minor version of the only API that the stub supports.
    api_minor: AtomicUsize,
}

impl StubEngine {
    pub(crate) fn open(
        answer: impl Fn(&str) -> Option<(u16, String)> + Send + Sync + 'static,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join("engine.sock")).unwrap();
        let state = Arc::new(State {
            answer: Box::new(answer),
            calls: watch::Sender::default(),
            logins: Mutex::default(),
            api_minor: AtomicUsize::new(41),
        });
        let accept =
            move |cx: &mut Context<'_>| listener.poll_accept(cx).map_ok(|(stream, _)| stream);
        let shared = Arc::clone(&state);
        let server = serve_each(accept, move |stream| serve(stream, Arc::clone(&shared)));
        Self { dir, state, _server: server }
    }

    /// Returns an executor configuration for this stub.
    pub(crate) fn config(&self, node: &TestNode) -> DockerConfig {
        DockerConfig {
            address: EngineAddress::Unix(self.dir.path().join("engine.sock")),
            ..node.config()
        }
    }

    /// Returns an executor that is connected to this stub.
    pub(crate) async fn executor(&self, node: &TestNode) -> DockerExecutor {
        DockerExecutor::connect(self.config(node), &LazyPlane::default()).await.unwrap()
    }

    /// Changes the API version.
    pub(crate) fn upgrade(&self, api_minor: usize) {
        self.state.api_minor.store(api_minor, Ordering::Relaxed);
    }

    /// Returns how often a call was received.
    pub(crate) fn count(&self, call: &str) -> usize {
        self.state.calls.borrow().iter().filter(|c| *c == call).count()
    }

    /// Returns the registry credentials that were received.
    pub(crate) fn logins(&self) -> Vec<String> {
        self.state.logins.lock().unwrap().clone()
    }

    /// Returns all calls in order.
    pub(crate) fn calls(&self) -> Vec<String> {
        self.state.calls.borrow().clone()
    }

    /// Waits until a call has been received `count` times.
    pub(crate) async fn until(&self, call: &str, count: usize) {
        let mut calls = self.state.calls.subscribe();
        let often = |calls: &Vec<String>| calls.iter().filter(|c| *c == call).count() >= count;
        calls.wait_for(often).await.unwrap();
    }

    /// Waits until the client cancels a call.
    pub(crate) async fn until_canceled(&self, call: &str) {
        self.until(&format!("{call}{CANCELED}"), 1).await;
    }
}

/// Serves one request on a connection.
async fn serve(stream: UnixStream, state: Arc<State>) {
    let mut stream = BufReader::new(stream);
    let Some(head) = head(&mut stream).await else {
        return;
    };
    let login = |line: &str| Some(line.strip_prefix("x-registry-auth: ")?.to_owned());
    let logins = head.lines().filter_map(login);
    state.logins.lock().unwrap().extend(logins);
    // `GET /v1.41/containers/json?all=true HTTP/1.1`
    let mut words = head.split([' ', '?']);
    let (method, path) = (words.next().unwrap(), words.next().unwrap());
    let supported = format!("1.{}", state.api_minor.load(Ordering::Relaxed));
    let (version, path) = match path.strip_prefix("/v").and_then(|rest| rest.split_once('/')) {
        Some((version, rest)) if version.contains('.') => (version, format!("/{rest}")),
        _ => (supported.as_str(), path.to_owned()),
    };
    let call = format!("{method} {path}");
    let answer = match call.as_str() {
        "GET /version" => Some((200, format!(r#"{{"ApiVersion":"{supported}"}}"#))),
        _ if version != supported => Some(refusal(version)),
        _ => (state.answer)(&call),
    };
    state.calls.send_modify(|calls| calls.push(call.clone()));
    let Some((status, body)) = answer else {
        // Both an error and the end of the stream mean that the client has disconnected.
        let _ = stream.read_to_end(&mut Vec::new()).await;
        let canceled = format!("{call}{CANCELED}");
        return state.calls.send_modify(|calls| calls.push(canceled));
    };
    if status == HANGS_UP {
        return;
    }
    let length = body.len();
    let text = format!(
        "HTTP/1.1 {status} Said\r\nContent-Type: application/json\r\nConnection: close\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    );
    // The client may have disconnected.
    let _ = stream.write_all(text.as_bytes()).await;
}

/// Returns an engine's response to an unsupported API version.
pub(crate) fn refusal(version: &str) -> (u16, String) {
    let why = format!(r#"{{"message":"client version {version} is too old"}}"#);
    (400, why)
}
