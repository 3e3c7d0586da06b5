//! HTTP, and the faults that are injected between a request and its answer.

use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::DEADLINE;
use crate::api::{self, Call, Reply};
use crate::model::Model;

/// What happens to one request. The methods of [`crate::FakeEngine`] describe each.
#[derive(Debug)]
pub(crate) enum Fault {
    Refuse(u16, &'static str),
    LoseRequest,
    LoseResponse,
    /// Signals the arrival, then waits for the release.
    Hold(mpsc::Sender<()>, oneshot::Receiver<()>),
}

/// What the test and the connections share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    model: Mutex<Model>,
    changed: Condvar,
    faults: Mutex<Vec<(&'static str, Fault)>>,
}

impl Shared {
    pub(crate) fn with<T>(&self, access: impl FnOnce(&mut Model) -> T) -> T {
        let result = access(&mut self.model.lock().unwrap_or_else(PoisonError::into_inner));
        self.changed.notify_all();
        result
    }

    /// Returns whether the condition was met in time.
    pub(crate) fn wait_until(&self, condition: impl Fn(&Model) -> bool) -> bool {
        let model = self.model.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.changed.wait_timeout_while(model, DEADLINE, |model| !condition(model));
        waited.is_ok_and(|(_, wait)| !wait.timed_out())
    }

    pub(crate) fn faults(&self) -> MutexGuard<'_, Vec<(&'static str, Fault)>> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn inject(&self, request: &'static str, fault: Fault) {
        self.faults().push((request, fault));
    }

    fn take_fault(&self, line: &str) -> Option<Fault> {
        let mut faults = self.faults();
        let at = faults.iter().position(|(request, _)| matches(request, line))?;
        Some(faults.remove(at).1)
    }
}

fn matches(pattern: &str, line: &str) -> bool {
    let (wanted, given) = (pattern.split('/'), line.split('/'));
    wanted.clone().count() == given.clone().count()
        && wanted.zip(given).all(|(one, other)| one == "*" || one == other)
}

pub(crate) async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    while let Ok((stream, _)) = listener.accept().await {
        let shared = shared.clone();
        let service = service_fn(move |request| serve(shared.clone(), request));
        // Clients may retry a request that fails on a reused connection, which would hide an
        // injected fault. So each connection serves only one request.
        let mut builder = http1::Builder::new();
        builder.keep_alive(false);
        tokio::spawn(builder.serve_connection(TokioIo::new(stream), service));
    }
}

/// Handles one request, with the fault that was injected for it, if any. Returning an error closes
/// the connection without a response.
async fn serve(
    shared: Arc<Shared>,
    request: Request<Incoming>,
) -> io::Result<Response<BoxBody<Bytes, Infallible>>> {
    let call = read(request).await?;
    let execute = || shared.with(|model| api::handle(model, &call));
    let reply = match shared.take_fault(&call.line) {
        None => execute(),
        Some(Fault::Refuse(status, message)) => api::error(status, message),
        Some(Fault::LoseRequest) => return Err(io::Error::other("the request is lost")),
        Some(Fault::LoseResponse) => {
            execute();
            return Err(io::Error::other("the answer is lost"));
        }
        Some(Fault::Hold(arrived, released)) => {
            let reply = execute();
            let _test_may_not_wait = arrived.send(());
            let _dropped = released.await;
            reply
        }
    };
    respond(reply).map_err(io::Error::other)
}

async fn read(request: Request<Incoming>) -> io::Result<Call> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    let path = head.uri.path();
    let versioned = path.strip_prefix("/v1.");
    let path = versioned.map_or(path, |rest| rest.trim_start_matches(char::is_numeric));
    let query = head.uri.query().unwrap_or_default().as_bytes();
    Ok(Call {
        line: format!("{} {path}", head.method),
        query: form_urlencoded::parse(query).into_owned().collect(),
        body: serde_json::from_slice(&body).unwrap_or_default(),
    })
}

fn respond(reply: Reply) -> http::Result<Response<BoxBody<Bytes, Infallible>>> {
    let line = |value: Value| Bytes::from(format!("{value}\n"));
    let (status, body) = match reply {
        Reply::Json(status, Value::Null) => (status, BoxBody::default()),
        Reply::Json(status, value) => (status, Full::new(line(value)).boxed()),
        Reply::Stream(mut values) => {
            let frame = move |value| Ok(Frame::data(line(value)));
            let frames =
                futures_util::stream::poll_fn(move |cx| values.poll_recv(cx).map(|v| v.map(frame)));
            (200, StreamBody::new(frames).boxed())
        }
    };
    Response::builder()
        .status(status)
        .header(CONTENT_TYPE, "application/json")
        .header("Api-Version", "1.41")
        .body(body)
}
