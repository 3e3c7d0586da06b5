//! Routes calls to services by the first segment of their path.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

type Answer = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;
type Handler = Arc<dyn Fn(Request<Body>) -> Answer + Send + Sync>;

/// Services by name. Any other call is answered `Unimplemented`.
#[derive(Clone, Default)]
pub struct Routes(Arc<Vec<(&'static str, Handler)>>);

impl Routes {
    /// Adds a server that tonic has generated. Such servers are always ready, so `poll_ready` is
    /// not called.
    #[must_use]
    pub fn with<S>(mut self, server: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future = Answer>,
        S: NamedService + Clone + Send + Sync + 'static,
    {
        let handler = Arc::new(move |request| server.clone().call(request));
        Arc::make_mut(&mut self.0).push((S::NAME, handler));
        self
    }
}

impl Service<Request<Body>> for Routes {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Answer {
        let asked = request.uri().path().split('/').nth(1);
        match self.0.iter().find(|(name, _)| Some(*name) == asked) {
            Some((_, handler)) => handler(request),
            None => Box::pin(async { Ok(Status::unimplemented("").into_http()) }),
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;
    use tower::ServiceExt;

    use super::*;

    /// Responds with the status code `CODE`.
    #[derive(Clone)]
    struct Fixed<const CODE: i32>;

    impl<const CODE: i32> NamedService for Fixed<CODE> {
        const NAME: &'static str = ["a.Node", "a.NodeCA"][CODE as usize];
    }

    impl<const CODE: i32> Service<Request<Body>> for Fixed<CODE> {
        type Response = Response<Body>;
        type Error = Infallible;
        type Future = Answer;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: Request<Body>) -> Answer {
            Box::pin(async { Ok(Status::new(CODE.into(), "").into_http()) })
        }
    }

    #[tokio::test]
    async fn a_call_goes_to_the_service_of_exactly_its_name_or_is_unimplemented() {
        let routes = Routes::default().with(Fixed::<0>).with(Fixed::<1>);
        for (path, code) in [
            ("/a.Node/Get", Code::Ok),
            ("/a.NodeCA/Get", Code::Cancelled),
            ("/a.NodeC/Get", Code::Unimplemented),
            ("/b/a.Node", Code::Unimplemented),
            ("/", Code::Unimplemented),
        ] {
            let request = Request::post(path).body(Body::empty()).unwrap();
            let answer = routes.clone().oneshot(request).await.unwrap();
            let status = Status::from_header_map(answer.headers()).unwrap();
            assert_eq!(status.code(), code, "{path}");
        }
    }
}
