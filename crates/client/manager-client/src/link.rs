//! The transport of a client: a connection or in-process calls.

use std::convert::Infallible;
use std::task::{Context, Poll};

use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::codegen::{BoxFuture, StdError};
use tonic::transport::Channel;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

use crate::{debug, previous};

/// The services of a manager in the same process.
pub type Services = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The transport to a manager. It adds the version of this program to every call.
#[derive(Clone)]
pub(crate) enum Link {
    /// Over a socket, SSH or TLS. Only TLS has a user's token.
    Connection { channel: Channel, bearer: Option<HeaderValue> },
    /// Without leaving the process.
    Direct(Services),
}

impl Link {
    /// Sends a call, and waits until its response begins.
    pub(crate) async fn send(self, mut request: Request<Body>) -> Result<Response<Body>, StdError> {
        let headers = request.headers_mut();
        headers.insert(rpc::CLIENT_VERSION_KEY, HeaderValue::from_static(previous::OWN_VERSION));

        match self {
            Self::Connection { channel, bearer } => {
                headers.extend(bearer.map(|bearer| (AUTHORIZATION, bearer)));
                let method = debug::is_enabled().then(|| request.uri().path().to_owned());
                let call = Box::pin(channel.oneshot(request));
                match method {
                    Some(method) => Ok(debug::report_call(method, call).await?),
                    None => Ok(call.await?),
                }
            }
            Self::Direct(services) => Ok(services.oneshot(request).await?),
        }
    }
}

impl Service<Request<Body>> for Link {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Response<Body>, StdError>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().send(request))
    }
}
