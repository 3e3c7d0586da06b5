//! Serves `swarm.v1.Ingress`. The rules are in `control::ingress`.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, Draft, State};
use control::ingress;
use control::ingress::{address, status};
use ingress_rules::table;
use raft_store::clock;
use raft_store::entropy::SystemEntropy;
use raft_store::offload::blocking_if_large;
use raft_store::{Cursor, ReplicatedStore};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::NodeId;
use types::ingress::IngressSettings;
use wire::swarm::v1 as pb;

use super::certificates::external_account;
use super::dns;
use crate::services::control_api::ControlApi;
use crate::services::control_api::access::principal;
use crate::services::control_api::status::error_status;
use crate::services::scaling::{Scaling, ScalingApi};

/// Changes within this interval are sent as one routing table.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);

type Reply<T> = Result<Response<T>, Status>;

/// Serves `swarm.v1.Ingress`.
#[derive(Clone)]
pub(crate) struct IngressApi {
    control: ControlApi,
    store: Arc<ReplicatedStore>,
    scaling: Arc<Scaling>,
}

impl IngressApi {
    pub(crate) fn new(
        control: &ControlApi,
        store: &Arc<ReplicatedStore>,
        scaling: &Arc<Scaling>,
    ) -> Self {
        Self { control: control.clone(), store: store.clone(), scaling: scaling.clone() }
    }

    /// Returns the service that receives the traffic statistics for the route list.
    pub(crate) fn scaling_api(&self) -> ScalingApi {
        let Self { control, store, scaling } = self.clone();
        ScalingApi { control, store, scaling }
    }
}

/// Encodes a node's routing table and floating addresses. The JSON is empty if it has no table.
fn encode_table(state: &State, node: NodeId) -> Result<pb::ProxyTable, Status> {
    let json = match table::of_node(state, node) {
        Some(table) => {
            serde_json::to_vec(&table).map_err(|error| Status::internal(error.to_string()))?
        }
        None => Vec::new(),
    };
    let addresses = ingress_entry::floating::assignments(state, node);
    Ok(pb::ProxyTable { json: json.into(), addresses: addresses.iter().map(Into::into).collect() })
}

/// Sends a node its routing table after every change.
async fn stream_tables(
    node: NodeId,
    mut state: Arc<State>,
    mut cursor: Cursor,
    out: mpsc::Sender<Result<pb::ProxyTable, Status>>,
) {
    let mut last_sent = None;
    loop {
        let routed = state.enabled_ingress().map(|_| table::routed(&state));
        let rows = if routed.is_some() { state.tasks().len() } else { 0 };
        let message = blocking_if_large(rows, || encode_table(&state, node));
        // Do not retain an old state while waiting.
        drop(state);

        if last_sent.as_ref() != message.as_ref().ok() {
            last_sent = message.as_ref().ok().cloned();
            if out.send(message).await.is_err() {
                return;
            }
        }

        tokio::time::sleep(BATCH_INTERVAL).await;
        let is_relevant = |change: &Change| match &routed {
            Some(routed) => table::is_affected_by(change, routed),
            None => matches!(change, Change::Ingress(_)),
        };
        let next = tokio::select! {
            next = cursor.next_where(is_relevant) => next,
            () = out.closed() => None,
        };
        let Some(next) = next else { return };
        state = next;
    }
}

impl rpc::v1::ingress_server::Ingress for IngressApi {
    type ListRoutesStream = BoxStream<pb::RouteStatus>;
    type WatchStream = ReceiverStream<Result<pb::ProxyTable, Status>>;

    async fn enable(
        &self,
        request: Request<pb::EnableIngressRequest>,
    ) -> Reply<pb::EnableIngressResponse> {
        let request = request.into_inner();
        let mut settings = IngressSettings::from(request.settings.unwrap_or_default());
        if !settings.acme_eab_secret.is_empty() {
            let state = self.control.read_unmasked().await?;
            external_account(&state, &settings).map_err(Status::invalid_argument)?;
        }
        if !settings.acme_roots.is_empty() && !ingress_acme::check_roots(&settings.acme_roots) {
            let why = "the file for the ACME CA holds no PEM certificate";
            return Err(Status::invalid_argument(why));
        }

        let enable = move |draft: &mut Draft| {
            let kept = ingress_rules::traefik_specs::has_traefik_labels(draft.state());
            settings.has_traefik_labels = request.traefik_labels.unwrap_or(kept);
            ingress::enable(draft, settings, &mut SystemEntropy)
        };
        self.control.edit(enable).await?;
        Ok(Response::new(pb::EnableIngressResponse {}))
    }

    async fn disable(
        &self,
        _: Request<pb::DisableIngressRequest>,
    ) -> Reply<pb::DisableIngressResponse> {
        self.control.edit(ingress::disable).await?;
        Ok(Response::new(pb::DisableIngressResponse {}))
    }

    async fn publish_console(
        &self,
        request: Request<pb::PublishConsoleRequest>,
    ) -> Reply<pb::PublishConsoleResponse> {
        let console = request.into_inner().console.map(Into::into);
        let publish = |draft: &mut _| {
            let url = ingress_rules::console::publish(draft, console)?;
            Ok(pb::PublishConsoleResponse { url })
        };
        self.control.edit(publish).await
    }

    async fn set_dns_zone(
        &self,
        request: Request<pb::SetDnsZoneRequest>,
    ) -> Reply<pb::SetDnsZoneResponse> {
        let request = request.into_inner();
        let tested = dns::test_zone(self.control.read_unmasked().await?, &request).await?;
        let set = |draft: &mut _| ingress::dns::set(draft, &request, &tested, clock::now());
        self.control.edit(set).await
    }

    async fn remove_dns_zone(
        &self,
        request: Request<pb::RemoveDnsZoneRequest>,
    ) -> Reply<pb::RemoveDnsZoneResponse> {
        let zone = request.into_inner().zone;
        let remove = |draft: &mut _| ingress::dns::remove(draft, &zone);
        self.control.edit(remove).await?;
        Ok(Response::new(pb::RemoveDnsZoneResponse {}))
    }

    async fn adopt_dns_name(
        &self,
        request: Request<pb::AdoptDnsNameRequest>,
    ) -> Reply<pb::AdoptDnsNameResponse> {
        let host = request.into_inner().host;
        let found = dns::records_to_adopt(self.control.read_unmasked().await?, &host).await?;
        let adopt = |draft: &mut _| ingress::dns::adopt(draft, &host, clock::now());
        self.control.edit(adopt).await?;
        Ok(Response::new(found))
    }

    async fn add_address(
        &self,
        request: Request<pb::AddAddressRequest>,
    ) -> Reply<pb::AddAddressResponse> {
        let new = address::NewAddress::try_from(request.into_inner()).map_err(error_status)?;
        let state = self.control.read().await?;
        address::check(&state, &new).map_err(error_status)?;
        let checked = Box::pin(super::addresses::providers::check(&state, &new)).await;
        checked.map_err(|error| Status::failed_precondition(error.message))?;

        let add = |draft: &mut _| address::add(draft, new, clock::now());
        self.control.edit(add).await?;
        Ok(Response::new(pb::AddAddressResponse {}))
    }

    async fn remove_address(
        &self,
        request: Request<pb::RemoveAddressRequest>,
    ) -> Reply<pb::RemoveAddressResponse> {
        let text = request.into_inner().address;
        let remove = |draft: &mut _| address::remove(draft, &text);
        self.control.edit(remove).await?;
        Ok(Response::new(pb::RemoveAddressResponse {}))
    }

    async fn set_maintenance(
        &self,
        request: Request<pb::SetMaintenanceRequest>,
    ) -> Reply<pb::SetMaintenanceResponse> {
        let request = request.into_inner();
        let state = self.control.read_unmasked().await?;
        principal(&state)?.require_stack(&state, &request.stack).map_err(error_status)?;

        let disconnected = self.control.table_watchers.disconnected(&state);
        let set = |draft: &mut _| ingress::maintenance::set(draft, &request, &disconnected);
        self.control.edit(set).await
    }

    async fn get(&self, _: Request<pb::GetIngressRequest>) -> Reply<pb::IngressStatus> {
        let state = self.control.read().await?;
        Ok(Response::new(status::ingress(&state)))
    }

    async fn list_routes(
        &self,
        _: Request<pb::ListRoutesRequest>,
    ) -> Reply<Self::ListRoutesStream> {
        let state = self.control.read_unmasked().await?;
        let traffic = |service, route: &str| self.scaling.of_route(service, route);
        let mut routes = blocking_if_large(state.tasks().len(), || {
            status::routes(&state, clock::now(), traffic)
        });
        access::mask_routes(&state, &principal(&state)?, &mut routes);
        Ok(Response::new(Box::pin(tokio_stream::iter(routes.into_iter().map(Ok)))))
    }

    async fn watch(
        &self,
        request: Request<pb::WatchProxyTableRequest>,
    ) -> Reply<Self::WatchStream> {
        let node = Caller::of(&request)?.node_id()?;
        // Wait for a read barrier, so that a proxy never receives an older routing table than it
        // already has.
        self.control.read().await?;

        let (out, stream) = mpsc::channel(1);
        self.control.table_watchers.register(node, &out);
        let (state, cursor) = self.store.subscribe();
        tokio::spawn(stream_tables(node, state, cursor, out));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn report(&self, request: Request<pb::ProxyReport>) -> Reply<pb::ReportProxyResponse> {
        let node = Caller::of(&request)?.node_id()?;
        let report = request.into_inner();
        let record = |draft: &mut _| ingress::report(draft, node, report);
        self.control.edit(record).await?;
        Ok(Response::new(pb::ReportProxyResponse {}))
    }
}
