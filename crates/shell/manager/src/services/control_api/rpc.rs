//! The methods of SwarmKit's `Control` service, as thin wrappers around `control`.
//!
//! Writes take their timestamps from the draft. The pipeline compares them with the leadership's
//! clock, which may differ from the wall clock.

use access::Principal;
use admission::{Author, Review};
use cluster_state::Draft;
use control::filter::CommonFilters;
use control::service::consent::Acceptance;
use control::{
    ControlError, cluster, config, crud, extension, network, node, secret, service, task,
};
use raft_store::entropy::SystemEntropy;
use rpc::admission::Accepted;
use rpc::api::control_server::Control;
use tonic::{Request, Response, Status};
use types::{Annotations, Secret};
use wire::api;

use super::status::{OrStatus, error_status};
use super::{ControlApi, check_size};

type Reply<T> = Result<Response<T>, Status>;

macro_rules! common_filters {
    ($filters:ident) => {
        CommonFilters {
            names: &$filters.names,
            name_prefixes: &$filters.name_prefixes,
            id_prefixes: &$filters.id_prefixes,
            labels: Some(&$filters.labels),
        }
    };
}

fn volumes_unsupported<T>() -> Reply<T> {
    let text = "cluster volumes (CSI) are not offered by this version";
    Err(error_status(ControlError::Unsupported(text.into())))
}

fn redacted_secret(secret: &Secret) -> api::Secret {
    wire::convert::secret_without_data(secret)
}

/// Returns how a request with this spec accepts harm. Only `swarmctl` sends `accepted`.
fn acceptance_of(accepted: Option<Accepted>, spec: &types::ServiceSpec) -> Acceptance {
    match accepted {
        Some(Accepted::Nothing) => Acceptance::Flag(false),
        Some(Accepted::All) => Acceptance::Flag(true),
        Some(Accepted::Refusal(checksum)) => Acceptance::Refusal(checksum),
        None => Acceptance::of_label(spec),
    }
}

impl Control for ControlApi {
    async fn get_node(&self, request: Request<api::GetNodeRequest>) -> Reply<api::GetNodeResponse> {
        let request = request.into_inner();
        let members = self.quorum.members();
        self.view_at_most(1, |state| {
            let found = crud::find(state.nodes(), &request.node_id)?;
            Ok(api::GetNodeResponse { node: Some(node::to_api(found, &members)) })
        })
        .await
    }

    async fn list_nodes(
        &self,
        request: Request<api::ListNodesRequest>,
    ) -> Reply<api::ListNodesResponse> {
        let filters = request.into_inner().filters.unwrap_or_default();
        let members = self.quorum.members();
        self.view(|state| {
            let nodes = node::list(state, &filters);
            check_size(api::ListNodesResponse {
                nodes: nodes.into_iter().map(|row| node::to_api(row, &members)).collect(),
            })
        })
        .await
    }

    async fn update_node(
        &self,
        request: Request<api::UpdateNodeRequest>,
    ) -> Reply<api::UpdateNodeResponse> {
        let request = request.into_inner();
        let members = self.quorum.members();
        let version = crud::version(request.node_version).or_status()?;
        let spec: types::NodeSpec = crud::spec(request.spec).or_status()?;

        if let (Some(images), Ok(id)) = (&self.images, request.node_id.parse())
            && spec.desired_role == types::NodeRole::Worker
        {
            images.check_demotion(&self.store.state(), id).await?;
        }

        self.edit(|draft| {
            let updated = node::update(draft, &request.node_id, version, spec, &members)?;
            Ok(api::UpdateNodeResponse { node: Some(node::to_api(&updated, &members)) })
        })
        .await
    }

    async fn remove_node(
        &self,
        request: Request<api::RemoveNodeRequest>,
    ) -> Reply<api::RemoveNodeResponse> {
        let request = request.into_inner();
        let members = self.quorum.members();

        // A node with many tasks takes several transactions.
        loop {
            let remove = |draft: &mut Draft| {
                let now = draft.state().time();
                let keeps_keys =
                    node::keeps_cluster_keys(crud::find(draft.state().nodes(), &request.node_id)?);
                let is_removed =
                    node::remove(draft, &request.node_id, request.force, &members, now)?;

                if is_removed && keeps_keys {
                    let wall = raft_store::clock::now();
                    authority::replace_cluster_keys(draft, wall, &mut SystemEntropy)?;
                }
                Ok::<_, ControlError>(is_removed)
            };
            let is_removed = self.edit(remove).await?.into_inner();
            if is_removed {
                return Ok(Response::new(api::RemoveNodeResponse {}));
            }
        }
    }

    async fn get_task(&self, request: Request<api::GetTaskRequest>) -> Reply<api::GetTaskResponse> {
        let request = request.into_inner();
        self.view_at_most(1, |state| {
            let found =
                task::for_clients(state, control_base::lookup::find_task(state, &request.task_id)?);
            Ok(api::GetTaskResponse { task: Some((&**found).into()) })
        })
        .await
    }

    async fn list_tasks(
        &self,
        request: Request<api::ListTasksRequest>,
    ) -> Reply<api::ListTasksResponse> {
        let filter = task::TaskFilter::new(request.into_inner().filters.unwrap_or_default());
        self.view(|state| filter.list(state)).await
    }

    async fn remove_task(
        &self,
        request: Request<api::RemoveTaskRequest>,
    ) -> Reply<api::RemoveTaskResponse> {
        let request = request.into_inner();
        self.edit(|draft| {
            task::remove(draft, &request.task_id)?;
            Ok(api::RemoveTaskResponse {})
        })
        .await
    }

    async fn get_service(
        &self,
        request: Request<api::GetServiceRequest>,
    ) -> Reply<api::GetServiceResponse> {
        let request = request.into_inner();
        self.view_at_most(1, |state| {
            let found = service::get(state, &request)?;
            Ok(api::GetServiceResponse { service: Some(found) })
        })
        .await
    }

    async fn list_services(
        &self,
        request: Request<api::ListServicesRequest>,
    ) -> Reply<api::ListServicesResponse> {
        let filters = request.into_inner().filters.unwrap_or_default();
        let rows_max = if filters.names.is_empty() { usize::MAX } else { filters.names.len() };
        self.view_at_most(rows_max, |state| {
            check_size(api::ListServicesResponse { services: service::list(state, &filters) })
        })
        .await
    }

    async fn create_service(
        &self,
        request: Request<api::CreateServiceRequest>,
    ) -> Reply<api::CreateServiceResponse> {
        let accepts = rpc::admission::acceptance(&request);
        let spec = service::spec(request.into_inner().spec).or_status()?;
        let acceptance = acceptance_of(accepts, &spec);

        self.edit(|draft| {
            let now = draft.state().time();
            let review = Review::begin(draft);
            let created = service::create(draft, spec, now, &mut SystemEntropy)?;
            ingress_rules::auth_service::check::check_new_service(
                review.before(),
                draft.state(),
                &created,
            )?;
            acceptance.check(&review, draft, &created)?;
            Ok(api::CreateServiceResponse { service: Some(service::to_api(&created)) })
        })
        .await
    }

    async fn update_service(
        &self,
        request: Request<api::UpdateServiceRequest>,
    ) -> Reply<api::UpdateServiceResponse> {
        let is_limited = rpc::admission::is_from_limited_client(&request);
        let author = if is_limited { Author::LimitedClient } else { Author::FullClient };
        let accepts = rpc::admission::acceptance(&request);
        let request = request.into_inner();
        let version = crud::version(request.service_version).or_status()?;
        let rollback = request.rollback() == api::update_service_request::Rollback::Previous;
        let id = request.service_id;
        let spec = service::spec(request.spec).or_status()?;
        let acceptance = acceptance_of(accepts, &spec);
        let login = transport::current_login()?;

        let edited = self.edit(|draft| {
            let update = service::ServiceUpdate { id, version, spec, rollback, author };

            let review = update.begin_review(draft);
            let now = draft.state().time();
            let principal = Principal::of(draft.state(), login, raft_store::clock::now());
            let updated = match principal {
                Ok(Principal::Unrestricted) => service::update(draft, update, now)?,
                // The masked state, on which a rejected edit is replayed, has no users.
                _ => service::update_as_deployer(draft, update, now)?,
            };
            Ok((service::to_api(&updated), acceptance.check(&review, draft, &updated)?))
        });
        let (mut metadata, (service, consequences), extensions) = edited.await?.into_parts();

        rpc::admission::attach_consequences(&mut metadata, &admission::sentences(&consequences));
        let answer = api::UpdateServiceResponse { service: Some(service) };
        Ok(Response::from_parts(metadata, answer, extensions))
    }

    async fn remove_service(
        &self,
        request: Request<api::RemoveServiceRequest>,
    ) -> Reply<api::RemoveServiceResponse> {
        let request = request.into_inner();
        self.edit(|draft| {
            releases::git::remove_service(draft, &request.service_id)?;
            Ok(api::RemoveServiceResponse {})
        })
        .await
    }

    async fn list_service_statuses(
        &self,
        request: Request<api::ListServiceStatusesRequest>,
    ) -> Reply<api::ListServiceStatusesResponse> {
        let services = request.into_inner().services;
        self.view(|state| {
            Ok(api::ListServiceStatusesResponse { statuses: service::statuses(state, &services) })
        })
        .await
    }

    async fn get_network(
        &self,
        request: Request<api::GetNetworkRequest>,
    ) -> Reply<api::GetNetworkResponse> {
        let request = request.into_inner();
        self.view_at_most(1, |state| {
            let found = network::find(state, &request.network_id, &request.name)?;
            Ok(api::GetNetworkResponse { network: Some(found.as_ref().into()) })
        })
        .await
    }

    async fn list_networks(
        &self,
        request: Request<api::ListNetworksRequest>,
    ) -> Reply<api::ListNetworksResponse> {
        let filters = request.into_inner().filters.unwrap_or_default();
        self.view(|state| {
            let found = common_filters!(filters).select(state.networks()).into_iter();
            check_size(api::ListNetworksResponse {
                networks: found.map(|row| row.as_ref().into()).collect(),
            })
        })
        .await
    }

    async fn create_network(
        &self,
        request: Request<api::CreateNetworkRequest>,
    ) -> Reply<api::CreateNetworkResponse> {
        let spec = crud::spec(request.into_inner().spec).or_status()?;
        self.edit(|draft| {
            let created = network::create(draft, spec, &mut SystemEntropy)?;
            Ok(api::CreateNetworkResponse { network: Some(created.as_ref().into()) })
        })
        .await
    }

    async fn remove_network(
        &self,
        request: Request<api::RemoveNetworkRequest>,
    ) -> Reply<api::RemoveNetworkResponse> {
        let request = request.into_inner();
        self.edit(|draft| {
            network::remove(draft, &request.network_id, &request.name)?;
            Ok(api::RemoveNetworkResponse {})
        })
        .await
    }

    async fn get_cluster(
        &self,
        request: Request<api::GetClusterRequest>,
    ) -> Reply<api::GetClusterResponse> {
        let request = request.into_inner();
        self.view_at_most(1, |state| {
            let found = cluster::find(state, &request.cluster_id)?;
            Ok(api::GetClusterResponse { cluster: Some(cluster::to_api(found)) })
        })
        .await
    }

    async fn list_clusters(
        &self,
        request: Request<api::ListClustersRequest>,
    ) -> Reply<api::ListClustersResponse> {
        let filters = request.into_inner().filters.unwrap_or_default();
        self.view(|state| {
            Ok(api::ListClustersResponse { clusters: cluster::list(state, &filters) })
        })
        .await
    }

    async fn update_cluster(
        &self,
        request: Request<api::UpdateClusterRequest>,
    ) -> Reply<api::UpdateClusterResponse> {
        let chosen_key = crate::services::unlock_key::from_metadata(request.metadata())?;
        let request = request.into_inner();
        let version = crud::version(request.cluster_version).or_status()?;
        let rotation = request.rotation.unwrap_or_default();
        let mut spec = request.spec.map(|spec| crud::spec(Some(spec))).transpose().or_status()?;
        let roots = match &mut spec {
            Some(spec) => self.prepare_root_change(version, spec).await?,
            None => None,
        };

        self.edit(|draft| {
            let previous_key =
                draft.state().cluster().and_then(|cluster| seal::unlock_key(cluster));
            let mut updated = cluster::update(
                draft,
                &request.cluster_id,
                version,
                spec,
                rotation,
                &mut SystemEntropy,
            )?;

            if let Some(key) = &chosen_key {
                updated =
                    control::cluster::lock::use_chosen(draft, updated, previous_key.as_ref(), key)?;
            }
            if let Some(roots) = roots {
                updated = control::ca::rotation::install(draft, &updated, roots)?;
            }
            Ok(api::UpdateClusterResponse { cluster: Some(cluster::to_api(&updated)) })
        })
        .await
    }

    async fn get_secret(
        &self,
        request: Request<api::GetSecretRequest>,
    ) -> Reply<api::GetSecretResponse> {
        let request = request.into_inner();
        self.view_at_most(1, |state| {
            let found = crud::find(state.secrets(), &request.secret_id)?;
            Ok(api::GetSecretResponse { secret: Some(redacted_secret(found)) })
        })
        .await
    }

    async fn update_secret(
        &self,
        request: Request<api::UpdateSecretRequest>,
    ) -> Reply<api::UpdateSecretResponse> {
        let request = request.into_inner();
        let version = crud::version(request.secret_version).or_status()?;
        let spec = crud::spec(request.spec).or_status()?;
        self.edit(|draft| {
            let updated = secret::update(draft, &request.secret_id, version, spec)?;
            Ok(api::UpdateSecretResponse { secret: Some(redacted_secret(&updated)) })
        })
        .await
    }

    async fn list_secrets(
        &self,
        request: Request<api::ListSecretsRequest>,
    ) -> Reply<api::ListSecretsResponse> {
        let filters = request.into_inner().filters.unwrap_or_default();
        self.view(|state| {
            let rows = common_filters!(filters).select_by_name_or_id(state.secrets());
            check_size(api::ListSecretsResponse {
                secrets: rows.into_iter().map(|row| redacted_secret(row)).collect(),
            })
        })
        .await
    }

    async fn create_secret(
        &self,
        request: Request<api::CreateSecretRequest>,
    ) -> Reply<api::CreateSecretResponse> {
        let spec = crud::spec(request.into_inner().spec).or_status()?;
        self.edit(|draft| {
            let created = secret::create(draft, spec, &mut SystemEntropy)?;
            Ok(api::CreateSecretResponse { secret: Some(redacted_secret(&created)) })
        })
        .await
    }

    async fn remove_secret(
        &self,
        request: Request<api::RemoveSecretRequest>,
    ) -> Reply<api::RemoveSecretResponse> {
        let request = request.into_inner();
        self.edit(|draft| {
            secret::remove(draft, &request.secret_id)?;
            Ok(api::RemoveSecretResponse {})
        })
        .await
    }

    async fn get_config(
        &self,
        request: Request<api::GetConfigRequest>,
    ) -> Reply<api::GetConfigResponse> {
        let request = request.into_inner();
        self.view_at_most(1, |state| {
            let found = crud::find(state.configs(), &request.config_id)?;
            Ok(api::GetConfigResponse { config: Some(found.as_ref().into()) })
        })
        .await
    }

    async fn update_config(
        &self,
        request: Request<api::UpdateConfigRequest>,
    ) -> Reply<api::UpdateConfigResponse> {
        let request = request.into_inner();
        let version = crud::version(request.config_version).or_status()?;
        let spec = crud::spec(request.spec).or_status()?;
        self.edit(|draft| {
            let updated = config::update(draft, &request.config_id, version, spec)?;
            Ok(api::UpdateConfigResponse { config: Some(updated.as_ref().into()) })
        })
        .await
    }

    async fn list_configs(
        &self,
        request: Request<api::ListConfigsRequest>,
    ) -> Reply<api::ListConfigsResponse> {
        let filters = request.into_inner().filters.unwrap_or_default();
        self.view(|state| {
            let found = config::list(state, &filters).into_iter();
            check_size(api::ListConfigsResponse {
                configs: found.map(|row| row.as_ref().into()).collect(),
            })
        })
        .await
    }

    async fn create_config(
        &self,
        request: Request<api::CreateConfigRequest>,
    ) -> Reply<api::CreateConfigResponse> {
        let spec = crud::spec(request.into_inner().spec).or_status()?;
        self.edit(|draft| {
            let created = config::create(draft, spec, &mut SystemEntropy)?;
            Ok(api::CreateConfigResponse { config: Some(created.as_ref().into()) })
        })
        .await
    }

    async fn remove_config(
        &self,
        request: Request<api::RemoveConfigRequest>,
    ) -> Reply<api::RemoveConfigResponse> {
        let request = request.into_inner();
        self.edit(|draft| {
            config::remove(draft, &request.config_id)?;
            Ok(api::RemoveConfigResponse {})
        })
        .await
    }

    async fn get_extension(
        &self,
        request: Request<api::GetExtensionRequest>,
    ) -> Reply<api::GetExtensionResponse> {
        let request = request.into_inner();
        self.view_at_most(1, |state| {
            let found = crud::find(state.extensions(), &request.extension_id)?;
            Ok(api::GetExtensionResponse { extension: Some(found.as_ref().into()) })
        })
        .await
    }

    async fn create_extension(
        &self,
        request: Request<api::CreateExtensionRequest>,
    ) -> Reply<api::CreateExtensionResponse> {
        let request = request.into_inner();
        let annotations = Annotations::from(request.annotations.unwrap_or_default());
        self.edit(|draft| {
            let created =
                extension::create(draft, annotations, request.description, &mut SystemEntropy)?;
            Ok(api::CreateExtensionResponse { extension: Some(created.as_ref().into()) })
        })
        .await
    }

    async fn remove_extension(
        &self,
        request: Request<api::RemoveExtensionRequest>,
    ) -> Reply<api::RemoveExtensionResponse> {
        let request = request.into_inner();
        self.edit(|draft| {
            extension::remove(draft, &request.extension_id)?;
            Ok(api::RemoveExtensionResponse {})
        })
        .await
    }

    async fn get_resource(
        &self,
        request: Request<api::GetResourceRequest>,
    ) -> Reply<api::GetResourceResponse> {
        let request = request.into_inner();
        self.view_at_most(1, |state| {
            let found = crud::find(state.resources(), &request.resource_id)?;
            Ok(api::GetResourceResponse { resource: Some(found.as_ref().into()) })
        })
        .await
    }

    async fn update_resource(
        &self,
        request: Request<api::UpdateResourceRequest>,
    ) -> Reply<api::UpdateResourceResponse> {
        let request = request.into_inner();
        self.edit(|draft| {
            let updated = extension::update_resource(draft, request)?;
            Ok(api::UpdateResourceResponse { resource: Some(updated.as_ref().into()) })
        })
        .await
    }

    async fn list_resources(
        &self,
        request: Request<api::ListResourcesRequest>,
    ) -> Reply<api::ListResourcesResponse> {
        let filters = request.into_inner().filters.unwrap_or_default();
        self.view(|state| {
            let of_kind = |resource: &&std::sync::Arc<types::Resource>| {
                filters.kind.is_empty() || resource.kind == filters.kind
            };
            let rows = common_filters!(filters).select(state.resources());
            let found = rows.into_iter().filter(of_kind);
            check_size(api::ListResourcesResponse {
                resources: found.map(|resource| resource.as_ref().into()).collect(),
            })
        })
        .await
    }

    async fn create_resource(
        &self,
        request: Request<api::CreateResourceRequest>,
    ) -> Reply<api::CreateResourceResponse> {
        let request = request.into_inner();
        self.edit(|draft| {
            let created = extension::create_resource(draft, request, &mut SystemEntropy)?;
            Ok(api::CreateResourceResponse { resource: Some(created.as_ref().into()) })
        })
        .await
    }

    async fn remove_resource(
        &self,
        request: Request<api::RemoveResourceRequest>,
    ) -> Reply<api::RemoveResourceResponse> {
        let request = request.into_inner();
        self.edit(|draft| {
            extension::remove_resource(draft, &request.resource_id)?;
            Ok(api::RemoveResourceResponse {})
        })
        .await
    }

    async fn create_volume(
        &self,
        _: Request<api::CreateVolumeRequest>,
    ) -> Reply<api::CreateVolumeResponse> {
        volumes_unsupported()
    }

    async fn get_volume(&self, _: Request<api::GetVolumeRequest>) -> Reply<api::GetVolumeResponse> {
        volumes_unsupported()
    }

    async fn update_volume(
        &self,
        _: Request<api::UpdateVolumeRequest>,
    ) -> Reply<api::UpdateVolumeResponse> {
        volumes_unsupported()
    }

    async fn list_volumes(
        &self,
        _: Request<api::ListVolumesRequest>,
    ) -> Reply<api::ListVolumesResponse> {
        volumes_unsupported()
    }

    async fn remove_volume(
        &self,
        _: Request<api::RemoveVolumeRequest>,
    ) -> Reply<api::RemoveVolumeResponse> {
        volumes_unsupported()
    }
}
