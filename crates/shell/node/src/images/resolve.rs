//! Resolves an image's digest and platforms in its registry, through the local engine. It never
//! pulls the image.

use std::sync::{Arc, Weak};

use executor::Executor;
use tonic::{Request, Response, Status};
use types::container::PullOptions;
use wire::api;
use wire::swarm::v1 as pb;

/// Serves `swarm.v1.Images`.
pub(crate) struct Images {
    /// A weak reference, so that this service does not hold resources of the executor that the next
    /// node in this process needs.
    executor: Weak<dyn Executor>,
}

impl Images {
    pub(crate) fn new(executor: &Arc<dyn Executor>) -> Self {
        Self { executor: Arc::downgrade(executor) }
    }
}

impl rpc::v1::images_server::Images for Images {
    async fn resolve(
        &self,
        request: Request<pb::ResolveImageRequest>,
    ) -> Result<Response<pb::ResolveImageResponse>, Status> {
        let pb::ResolveImageRequest { image, registry_auth } = request.into_inner();
        let login = PullOptions { registry_auth };
        let executor =
            self.executor.upgrade().ok_or_else(|| Status::unavailable("this node is stopping"))?;

        let resolved = executor
            .resolve(&image, &login)
            .await
            .map_err(|error| Status::failed_precondition(error.to_string()))?
            .unwrap_or_default();
        Ok(Response::new(pb::ResolveImageResponse {
            image: resolved.image,
            platforms: resolved.platforms.iter().map(api::Platform::from).collect(),
        }))
    }
}
