//! Creating, updating and removing services.

use wire::api::{self, Service, ServiceSpec};

use crate::client::{Client, call};
use crate::error::Result;
use crate::out::inspect::combine_errors;
use crate::wait::{WaitArgs, removal};
use crate::{level, out, resolve};

/// Creates a service.
///
/// # Errors
/// If the cluster refuses.
pub async fn create(client: &Client, spec: ServiceSpec) -> Result<Service> {
    let name = spec.annotations.as_ref().map_or("", |a| &a.name);
    let attempt = format!("create service {name}");
    level::check(client, &attempt, Some(&spec)).await?;
    let request = api::CreateServiceRequest { spec: Some(spec) };
    let created = call(&attempt, client.control().create_service(request)).await?;
    Ok(created.service.unwrap_or_default())
}

/// Updates or rolls back a service. `attempt` describes the call in errors.
///
/// # Errors
/// If the cluster refuses.
pub async fn update(
    client: &Client,
    attempt: &str,
    request: api::UpdateServiceRequest,
) -> Result<Service> {
    level::check(client, attempt, request.spec.as_ref()).await?;
    let updated = call(attempt, client.control().update_service(request)).await?;
    Ok(updated.service.unwrap_or_default())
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
