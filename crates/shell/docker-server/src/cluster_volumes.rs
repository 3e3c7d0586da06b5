//! Refuses requests for cluster volumes (CSI). The engine is not in swarm mode, so it would answer
//! that this node is not a manager.

use docker_api::{Result, volumes};

use crate::body::{self, Request};

/// Fails if a request creates or updates a cluster volume. Any other request stays as it is.
pub(crate) async fn reject(request: &mut Request) -> Result<()> {
    match volumes::Write::of(request.method(), request.uri().path()) {
        Some(volumes::Write::Create) => match body::read_json(request).await {
            Ok(body) if volumes::is_cluster_volume(&body) => Err(volumes::unsupported()),
            // The engine judges a body that is not JSON.
            Err(error) if error.status != http::StatusCode::BAD_REQUEST => Err(error),
            _ => Ok(()),
        },
        Some(volumes::Write::Update) => Err(volumes::unsupported()),
        None => Ok(()),
    }
}
