//! Creating, updating and removing services.

use rpc::admission::Accepted;
use wire::api::{self, Service, ServiceSpec};

use crate::client::{Client, call};
use crate::error::Result;
use crate::out::inspect::combine_errors;
use crate::wait::{WaitArgs, removal};
use crate::{out, resolve};

/// Creates a service. `accepts` says which harm the user accepts.
///
/// # Errors
/// If the cluster refuses.
pub async fn create(
    client: &Client,
    spec: ServiceSpec,
    accepts: impl Into<Accepted>,
) -> Result<Service> {
    let name = spec.annotations.as_ref().map_or("", |a| &a.name);
    let attempt = format!("create service {name}");
    let request = api::CreateServiceRequest { spec: Some(spec) };
    let request = rpc::admission::with_acceptance(tonic::Request::new(request), accepts.into());
    let created = call(&attempt, client.control().create_service(request)).await?;
    Ok(created.service.unwrap_or_default())
}

/// Updates or rolls back a service, whose harms the user has already seen. `attempt` describes
/// the call in errors.
///
/// # Errors
/// If the cluster refuses.
pub async fn update(
    client: &Client,
    attempt: &str,
    request: api::UpdateServiceRequest,
) -> Result<Service> {
    Ok(update_with_consequences(client, attempt, request, true).await?.service)
}

/// The result of an update.
pub struct Updated {
    /// The service as it is stored.
    pub service: Service,
    /// What the update does to its data and logins.
    pub consequences: Vec<String>,
}

/// Like [`update`], for a caller that has not shown the consequences beforehand. `accepts` says
/// which harm the user accepts.
///
/// # Errors
/// If the cluster refuses.
pub async fn update_with_consequences(
    client: &Client,
    attempt: &str,
    request: api::UpdateServiceRequest,
    accepts: impl Into<Accepted>,
) -> Result<Updated> {
    let accepts = accepts.into();
    let send = async {
        let request = rpc::admission::from_full_client(request);
        let request = rpc::admission::with_acceptance(request, accepts);
        let response = client.control().update_service(request).await?;
        let consequences = rpc::admission::consequences(response.metadata());
        Ok(response
            .map(|answer| Updated { service: answer.service.unwrap_or_default(), consequences }))
    };
    call(attempt, Box::pin(send)).await
}

/// Removes the services that can be removed, prints their names, then waits for their tasks.
///
/// # Errors
/// Fails if a service cannot be removed, or its tasks do not stop in time.
pub async fn remove_all(client: &Client, names: &[String], wait: &WaitArgs) -> Result<()> {
    let mut ids = Vec::new();
    let mut errors = Vec::new();
    for name in names {
        match remove(client, name).await {
            Ok(id) => {
                out::print(name)?;
                ids.push(id);
            }
            Err(error) => errors.push(error),
        }
    }
    if !ids.is_empty() {
        let tasks = removal::Tasks::OfServices(ids);
        errors.extend(removal::wait_until_stopped(client, &tasks, "stopping", wait).await.err());
    }
    combine_errors(errors)
}

async fn remove(client: &Client, name: &str) -> Result<String> {
    let service = resolve::service(client, name).await?;
    let request = api::RemoveServiceRequest { service_id: service.id.clone() };
    let attempt = format!("remove service {name}");
    call(&attempt, client.control().remove_service(request)).await?;
    Ok(service.id)
}
