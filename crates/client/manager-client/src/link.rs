//! The transport of a client: a connection or in-process calls.

use std::convert::Infallible;
use std::task::{Context, Poll};

use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tonic::codegen::http::{Request, Response};
use tonic::transport::{Channel, Error};
use tower::Service;
use tower::util::BoxCloneSyncService;

use crate::debug;

/// The services of a manager in the same process.
pub type Services = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The transport to a manager.
#[derive(Clone)]
pub enum Link {
    /// Over a socket, SSH or TLS.
    Connection(Channel),
    /// Without leaving the process.
    Direct(Services),
}

impl Service<Request<Body>> for Link {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<Response<Body>, Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        match self {
            Self::Connection(channel) => channel.poll_ready(cx),
            Self::Direct(services) => services.poll_ready(cx).map_err(|never| match never {}),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self {
            Self::Connection(channel) if debug::is_enabled() => {
                let method = request.uri().path().to_owned();
                Box::pin(debug::report_call(method, Box::pin(channel.call(request))))
            }
            Self::Connection(channel) => Box::pin(channel.call(request)),
            Self::Direct(services) => {
                let response = services.call(request);
                Box::pin(async move { response.await.map_err(|never| match never {}) })
            }
        }
    }
}
