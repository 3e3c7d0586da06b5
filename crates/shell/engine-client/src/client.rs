//! Sends requests to an engine.

use std::io;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderValue, Method, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Incoming};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::{TcpStream, UnixStream};
use tokio_util::either::Either;

use crate::address::EngineAddress;
use crate::long_query::with_query;

/// The maximum size of a buffered response. The list of a swarm's configs includes their data.
const RESPONSE_BYTES_MAX: usize = 512 << 20;

type Connection = Either<UnixStream, TcpStream>;

/// The reason why a call has no complete response.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The connection could not be opened, so the engine has not received the request.
    #[error(transparent)]
    Connect(io::Error),
    /// The request or the response failed. The engine may have executed the request.
    #[error(transparent)]
    Http(#[from] io::Error),
}

impl EngineAddress {
    /// Sends a request, and returns the response with a streaming body. Supports upgrades and
    /// [`LongQuery`](crate::LongQuery).
    ///
    /// # Errors
    /// If the engine does not respond.
    pub async fn send<B>(&self, request: Request<B>) -> io::Result<Response<Incoming>>
    where
        B: Body<Data = Bytes, Error = io::Error> + Send + 'static,
    {
        send_on(self.connect().await?, request).await
    }

    /// Sends a JSON request, and returns the whole response, whatever its status. A `null` body is
    /// omitted.
    ///
    /// # Errors
    /// If the response is missing, truncated or too large.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Response<Bytes>, CallError> {
        let body = match body {
            Value::Null => Bytes::new(),
            json => json.to_string().into(),
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(body).map_err(io::Error::other))
            .map_err(io::Error::other)?;
        let connection = self.connect().await.map_err(CallError::Connect)?;
        let (head, body) = send_on(connection, request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(io::Error::other)?.to_bytes();
        Ok(Response::from_parts(head, body))
    }

    async fn connect(&self) -> io::Result<Connection> {
        Ok(match self {
            Self::Unix(path) => Either::Left(UnixStream::connect(path).await?),
            Self::Tcp(addr) => Either::Right(TcpStream::connect(addr).await?),
        })
    }
}

async fn send_on<B>(stream: Connection, mut request: Request<B>) -> io::Result<Response<Incoming>>
where
    B: Body<Data = Bytes, Error = io::Error> + Send + 'static,
{
    let host = request.headers_mut().entry(HOST);
    host.or_insert(HeaderValue::from_static("docker"));
    let stream = match request.extensions_mut().remove() {
        Some(query) => Either::Left(with_query(stream, query)),
        None => Either::Right(stream),
    };
    let opened = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = opened.map_err(io::Error::other)?;
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request).await.map_err(io::Error::other)
}

/// Returns the message in the body of an error response, if it has one.
pub fn error_message(body: &[u8]) -> Option<String> {
    let error: Value = serde_json::from_slice(body).ok()?;
    error["message"].as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use fake_engine::FakeEngine;
    use serde_json::json;
    use tokio::runtime::Runtime;

    use super::*;

    fn create(address: &str) -> Result<Response<Bytes>, CallError> {
        let address: EngineAddress = address.parse().unwrap();
        let body = json!({"Labels": {"a": "b"}});
        let call = address.call(Method::POST, "/containers/create?name=web", &body);
        Runtime::new().unwrap().block_on(call)
    }

    #[test]
    fn sends_the_body_and_returns_error_responses() {
        let engine = FakeEngine::start().unwrap();
        assert_eq!(create(&engine.host()).unwrap().status(), 201);
        engine.with(|model| assert_eq!(model.containers[0].labels["a"], "b"));
        let conflict = create(&engine.host()).unwrap();
        assert_eq!(conflict.status(), 409);
        assert!(error_message(conflict.body()).unwrap().starts_with("Conflict"));
        assert_eq!(error_message(b"not JSON"), None);
    }

    #[test]
    fn distinguishes_a_failed_connection_from_a_lost_request() {
        let dir = tempfile::tempdir().unwrap();
        let missing = create(dir.path().join("none.sock").to_str().unwrap());
        assert!(matches!(missing, Err(CallError::Connect(_))));
        let engine = FakeEngine::start().unwrap();
        engine.lose_request("POST /containers/create");
        assert!(matches!(create(&engine.host()), Err(CallError::Http(_))));
        assert_eq!(engine.with(|model| model.created), 0, "it is not retried");
    }
}
