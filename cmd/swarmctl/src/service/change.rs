//! Sends service updates, and waits for them to converge.

pub(crate) use manager_client::check::check;
use wire::api::{self, update_service_request::Rollback};
use wire::swarm::v1::PlanServiceRequest;
use wire::swarm::v1::proposed_change::Change;

use crate::client::Client;
use crate::compose::snapshots;
use crate::error::Result;
use crate::resolve::{Named, service};
use crate::wait::{self, Target, WaitArgs};
use crate::{consent, hints, out};

/// A change of a service, ready to be sent.
pub(crate) struct Update {
    name: String,
    request: api::UpdateServiceRequest,
}

impl Update {
    /// Creates an update to a new spec.
    pub(crate) fn spec(service: &api::Service, spec: api::ServiceSpec) -> Self {
        Self::new(service, spec, Rollback::None)
    }

    /// Creates a rollback. The API requires a valid spec even though it does not use it.
    pub(crate) fn rollback(service: &api::Service) -> Self {
        Self::new(service, service.spec.clone().unwrap_or_default(), Rollback::Previous)
    }

    fn new(service: &api::Service, spec: api::ServiceSpec, rollback: Rollback) -> Self {
        let request = api::UpdateServiceRequest {
            service_id: service.id.clone(),
            service_version: service.meta.as_ref().and_then(|m| m.version),
            spec: Some(spec),
            rollback: rollback.into(),
        };
        Self { name: service.name().to_owned(), request }
    }
}

impl Update {
    /// Converts the update into a dry run request.
    pub(crate) fn plan(self) -> PlanServiceRequest {
        let rollback = self.request.rollback() == Rollback::Previous;
        PlanServiceRequest {
            service_id: self.request.service_id,
            spec: self.request.spec,
            rollback,
        }
    }
}

/// Sends a service update, and returns the updated service. `accepts` is the flag `--accept`.
///
/// # Errors
/// Fails if the cluster rejects the update.
pub(crate) async fn send(client: &Client, update: Update, accepts: bool) -> Result<api::Service> {
    let verb = match update.request.rollback() {
        Rollback::None => "update",
        Rollback::Previous => "roll back",
    };
    let attempt = format!("{verb} service {}", update.name);

    // The request names a version, so a second one makes the change that the user was asked about.
    let send = async |accepts: consent::Accepted| {
        let request = update.request.clone();
        manager_client::service::update_with_consequences(client, &attempt, request, accepts).await
    };
    let updated = consent::send_or_ask(accepts, send).await.map_err(hints::with_flags)?;

    for consequence in &updated.consequences {
        out::note(&format!("warning: {consequence}"));
    }
    Ok(updated.service)
}

/// Tells what has become of the snapshot that an update has caused, after the wait for it.
pub(crate) async fn note_snapshots(client: &Client, updated: &api::Service, args: &WaitArgs) {
    if !args.detach {
        snapshots::note_for_change(client, updated, args.quiet).await;
    }
}

/// Prints the warnings for services that were just changed, and waits for them to converge.
pub(crate) async fn follow(client: &Client, targets: Vec<Target>, args: &WaitArgs) -> Result<()> {
    for target in targets.iter().filter(|_| !args.detach && !args.quiet) {
        // The change has succeeded, so ignore a failure to fetch the warnings.
        for warning in warnings(client, &target.id).await.unwrap_or_default() {
            out::note(&format!("warning: {warning}"));
        }
    }
    wait::converge(client, targets, args).await
}

async fn warnings(client: &Client, id: &str) -> Option<Vec<String>> {
    let spec = service(client, id).await.ok()?.spec?;
    Some(check(client, vec![Change::Service(spec)]).await.ok()?.warnings)
}
