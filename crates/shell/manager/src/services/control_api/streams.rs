//! Streaming calls, for more objects than fit into one message.

use std::sync::Arc;
use std::time::Duration;

use control::service::check::Checker;
use control::task::pages::Pages;
use control::{config, service};
use tonic::codegen::BoxStream;
use tonic::{Response, Status, Streaming};
use types::Config;
use wire::{api, swarm::v1 as pb};

use super::ControlApi;
use super::status::OrStatus;

/// How long a check waits for its next change. A stalled client must not block other dry runs.
const CHANGE_WAIT_MAX: Duration = Duration::from_secs(60);

impl ControlApi {
    /// Validates changes as they arrive, on a copy of the state and without the store's lock.
    pub(crate) async fn check_changes(
        &self,
        request: tonic::Request<Streaming<pb::ProposedChange>>,
    ) -> Result<Response<pb::CheckChangesResponse>, Status> {
        let mut changes = request.into_inner();

        let state = self.read().await?;
        let principal = super::access::principal(&self.store.state())?;
        let mut checker = Checker::new(&state, raft_store::clock::now())
            .on_behalf_of(principal)
            .with_disconnected_nodes(self.table_watchers.disconnected(&state));

        let stalled = |_| Status::deadline_exceeded("the client stopped sending changes");
        while let Some(change) =
            tokio::time::timeout(CHANGE_WAIT_MAX, changes.message()).await.map_err(stalled)??
        {
            checker.check(change).or_status()?;
            // Thousands may have arrived at once, and heartbeats share this runtime.
            tokio::task::yield_now().await;
        }
        Ok(Response::new(checker.finish()))
    }

    /// Streams tasks in pages.
    pub(crate) async fn stream_tasks(
        &self,
        request: pb::StreamTasksRequest,
    ) -> Result<Response<BoxStream<pb::StreamTasksResponse>>, Status> {
        let pages = self.view(|state| Pages::new(state, request)).await?;
        Ok(streamed(pages.into_inner()))
    }

    /// Streams services, one per message.
    pub(crate) async fn stream_services(
        &self,
        request: api::ListServicesRequest,
    ) -> Result<Response<BoxStream<api::Service>>, Status> {
        let filters = request.filters.unwrap_or_default();
        let services = self.view(|state| Ok(service::select(state, &filters))).await?.into_inner();
        Ok(streamed(services.into_iter().map(|service| service::to_api(&service))))
    }

    /// Streams configs without their data.
    pub(crate) async fn stream_configs(
        &self,
        request: api::ListConfigsRequest,
    ) -> Result<Response<BoxStream<api::Config>>, Status> {
        let state = self.read().await?;
        let filters = request.filters.unwrap_or_default();
        let configs: Vec<_> = config::list(&state, &filters).into_iter().cloned().collect();
        Ok(streamed(configs.into_iter().map(without_data)))
    }
}

/// Creates each message only when the client reads it.
fn streamed<T: 'static>(
    messages: impl Iterator<Item = T> + Send + 'static,
) -> Response<BoxStream<T>> {
    Response::new(Box::pin(tokio_stream::iter(messages.map(Ok))))
}

fn without_data(config: Arc<Config>) -> api::Config {
    let mut config = api::Config::from(config.as_ref());
    if let Some(spec) = &mut config.spec {
        spec.data.clear();
    }
    config
}
