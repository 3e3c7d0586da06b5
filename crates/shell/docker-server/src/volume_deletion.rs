//! Tells the leader when a client deletes a volume by name. `control::volume::deletion` decides
//! whether that ends the volume's claim. Also keeps the spares of removed volumes out of the list
//! of the local engine.

use std::time::Duration;

use docker_api::Result;
use docker_api::volumes::{self, Deletion};
use http::StatusCode;
use rpc::v1::volumes_client::VolumesClient;
use tonic::Status;
use types::NodeId;
use wire::swarm::v1::ReportVolumeDeletionRequest;

use crate::body::{self, Request, Response};
use crate::context::Context;

/// How long the response waits for the leader. The engine must stay usable without one.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Forwards a request to the local engine, and reports it if it has deleted one volume.
pub(crate) async fn forward(cx: &Context, request: Request) -> Result<Response> {
    let deletion = Deletion::of(request.method(), request.uri().path(), cx.version, &cx.query);
    let is_list = volumes::is_list(request.method(), request.uri().path());
    let response = cx.forward(request).await?;
    if is_list && response.status() == StatusCode::OK {
        let mut list = body::response_json(response).await?;
        volumes::hide(&mut list, types::removal::is_spare);
        return Ok(body::ok(&list));
    }

    // A missing volume counts too, so that a client can repeat a deletion that the leader missed.
    let is_gone = response.status().is_success() || response.status() == StatusCode::NOT_FOUND;
    if is_gone
        && let Some(Deletion::One(name)) = deletion
        && let Some(node) = cx.local_node()
    {
        report(cx, &name, node).await;
    }
    Ok(response)
}

/// Reports that `node` no longer has a volume. After a failure, the claim stays.
pub(crate) async fn report(cx: &Context, name: &str, node: NodeId) {
    let Ok(local_node) = cx.node() else {
        return;
    };
    let request = ReportVolumeDeletionRequest { name: name.to_owned(), node_id: node.to_string() };
    let no_answer = || Status::unavailable("no manager answers");

    let call = Box::pin(async {
        let channel = local_node.connect_to_manager().await.ok_or_else(no_answer)?;
        VolumesClient::new(channel).report_deletion(request).await
    });
    let answer = tokio::time::timeout(REPORT_TIMEOUT, call).await;
    if let Err(status) = answer.unwrap_or_else(|_| Err(no_answer())) {
        tracing::warn!(volume = name, error = status.message(), "cannot report a deleted volume");
    }
}
