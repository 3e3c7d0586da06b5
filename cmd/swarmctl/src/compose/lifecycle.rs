//! What `compose stop`, `start` and `restart` share.

use docker_cli::spec::{mode, options};
use manager_client::service;
use types::ServiceOptions;
use wire::api::{self, Service, ServiceSpec};

use crate::client::{Client, retry_on_conflict};
use crate::error::Result;
use crate::resolve::{self, Named};

pub(super) fn options_of(service: &Service) -> ServiceOptions {
    let options = service.spec.as_ref().map(|spec| options::read(spec).0);
    options.unwrap_or_default()
}

pub(super) fn is_job(service: &Service) -> bool {
    mode::is_job(service.spec.as_ref().and_then(|spec| spec.mode.as_ref()))
}

/// Groups services into layers. A service comes before those that it depends on.
pub(super) fn layers(services: &[Service]) -> Vec<Vec<&Service>> {
    let layer = |names: Vec<String>| {
        let is_named = |service: &&Service| names.iter().any(|name| name == service.name());
        services.iter().filter(is_named).collect()
    };
    deploy::stop_order(services).into_iter().map(layer).collect()
}

/// Changes the current spec of a service. `verb` describes the change in errors.
pub(super) async fn update(
    client: &Client,
    (verb, service): (&str, &Service),
    change: impl Fn(&mut ServiceSpec),
) -> Result<service::Updated> {
    let attempt = format!("{verb} service {}", service.name());
    let send = async || {
        let current = resolve::service(client, &service.id).await?;
        let mut spec = current.spec.unwrap_or_default();
        change(&mut spec);
        let request = api::UpdateServiceRequest {
            service_id: current.id,
            service_version: current.meta.and_then(|meta| meta.version),
            spec: Some(spec),
            ..<_>::default()
        };
        service::update_with_consequences(client, &attempt, request, false).await
    };
    retry_on_conflict(send).await
}
