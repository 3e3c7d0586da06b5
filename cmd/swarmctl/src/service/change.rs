//! Sends service updates, and waits for them to converge.

use clap::Args;
pub(crate) use manager_client::check::check;
use wire::api::{self, update_service_request::Rollback};
use wire::swarm::v1::PlanServiceRequest;
use wire::swarm::v1::proposed_change::Change;

use crate::client::{Client, afresh};
use crate::error::{CliError, Result};
use crate::out::inspect::all_of;
use crate::resolve::{self, Named};
use crate::spec::mode;
use crate::wait::{self, Target, WaitArgs};
use crate::{hints, out, resolve::service};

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
        Self::new(
            service,
            service.spec.clone().unwrap_or_default(),
            Rollback::Previous,
        )
    }

    fn new(service: &api::Service, spec: api::ServiceSpec, rollback: Rollback) -> Self {
        let request = api::UpdateServiceRequest {
            service_id: service.id.clone(),
            service_version: service.meta.as_ref().and_then(|m| m.version),
            spec: Some(spec),
            rollback: rollback.into(),
        };
        Self {
            name: service.name().to_owned(),
            request,
        }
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

/// Sends a change.
///
/// # Errors
/// If the cluster refuses it.
pub(crate) async fn send(client: &Client, update: Update) -> Result<Target> {
    let verb = match update.request.rollback() {
        Rollback::None => "update",
        Rollback::Previous => "roll back",
    };
    let attempt = format!("{verb} service {}", update.name);
    let updated = manager_client::service::update(client, &attempt, update.request).await;
    Ok(Target::of(&updated.map_err(hints::with_flags)?))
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
    Some(
        check(client, vec![Change::Service(spec)])
            .await
            .ok()?
            .warnings,
    )
}

/// Flags of `service rollback`.
#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    #[command(flatten)]
    wait: WaitArgs,
    /// Name or ID
    service: String,
}

/// Rolls a service back, prints its name and waits for it to converge.
pub(crate) async fn rollback(client: &Client, args: &RollbackArgs) -> Result<()> {
    let service = resolve::service(client, &args.service).await?;
    let target = send(client, Update::rollback(&service)).await?;
    out::print(&target.name)?;
    wait::converge(client, vec![target], &args.wait).await
}

/// Flags of `service scale`.
#[derive(Debug, Args)]
pub(crate) struct ScaleArgs {
    #[command(flatten)]
    wait: WaitArgs,
    /// Service and number of replicas
    #[arg(required = true, value_name = "SERVICE=N", value_parser = pair)]
    scales: Vec<(String, u64)>,
}

fn pair(text: &str) -> std::result::Result<(String, u64), String> {
    let split = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, count) = split.ok_or("expected SERVICE=N such as web=3")?;
    let count = count
        .parse()
        .map_err(|_| format!("\"{count}\" is not a number of tasks"))?;
    Ok((name.to_owned(), count))
}

/// Scales the services that can be scaled, then waits for all of them together.
///
/// # Errors
/// If one could not be scaled or does not converge.
pub(crate) async fn scale(client: &Client, args: &ScaleArgs) -> Result<()> {
    let mut targets = Vec::new();
    let mut errors = Vec::new();
    for (name, replicas) in &args.scales {
        match afresh(async || scale_one(client, name, *replicas).await).await {
            Ok(target) => {
                out::print(&format!("{name} scaled to {replicas}"))?;
                targets.push(target);
            }
            Err(error) => errors.push(error),
        }
    }
    if let Err(error) = follow(client, targets, &args.wait).await {
        errors.push(error);
    }
    all_of(errors)
}

async fn scale_one(client: &Client, name: &str, replicas: u64) -> Result<Target> {
    let service = service(client, name).await?;
    let mut spec = service.spec.clone().unwrap_or_default();
    super::scaling::check_manual(name, &spec)?;
    let scaled = spec.mode.as_mut().map(|mode| mode::scale(mode, replicas));
    scaled.unwrap_or(Ok(())).map_err(|_| {
        let mode = mode::name(spec.mode.as_ref());
        CliError::Failed(format!(
            "cannot scale service {name}: it is {mode}, with one task on every node that fits"
        ))
    })?;
    send(client, Update::spec(&service, spec)).await
}
