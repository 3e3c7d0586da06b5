//! Canary updates and autoscaling: validation, promotion and status.

use autoscale::{Controller, Decision, NodeTraffic, ResponseCounts, RouteTraffic};
use cluster_state::{Draft, State};
use types::autoscale::Autoscale;
use types::{Service, ServiceMode, ServiceSpec};
use wire::swarm::v1 as pb;

use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// Rejects options that could never take effect.
pub(crate) fn check(spec: &ServiceSpec) -> Result<()> {
    let options = &spec.options;
    let is_replicated = matches!(spec.mode, ServiceMode::Replicated { .. });
    let is_routed = options.drain().is_some();

    let problem = if options.canary > 0 && !is_replicated {
        "only a replicated service can have a canary"
    } else if options.error_margin > 0 && !is_routed {
        "a rollback on errors needs a route, because the ingress counts the errors"
    } else if options.autoscale.is_some() && !is_replicated {
        "only a replicated service can be autoscaled"
    } else if options.autoscale.is_some_and(|policy| policy.needs_routes()) && !is_routed {
        "autoscaling by requests or to zero needs a route, because the ingress counts the requests"
    } else if options.autoscale.is_some_and(|policy| is_capped(&policy, spec)) {
        "the CPU limit keeps a task from exceeding the autoscaling target by more than 10%; lower \
         the target"
    } else {
        return Ok(());
    };
    Err(ControlError::Argument(problem.to_owned()))
}

/// Returns whether the CPU limit is at most 110% of the autoscaling target.
fn is_capped(policy: &Autoscale, spec: &ServiceSpec) -> bool {
    let (Some(limits), Some(target_millis)) = (&spec.task.resources.limits, policy.milli_cpus)
    else {
        return false;
    };

    let limit_nanos = u64::try_from(limits.nano_cpus).unwrap_or(0);
    // A thousandth of a core is 1,000,000 nano-CPUs, and 110% of that is 1,100,000.
    limit_nanos > 0 && limit_nanos <= target_millis * 1_100_000
}

/// Keeps an autoscaled service's current replica count in a new spec, clamped to the policy's
/// bounds. Clients send a count with every spec, so deploying a file again would otherwise undo the
/// autoscaler's work.
pub fn keep_replicas(old: Option<&ServiceSpec>, spec: &mut ServiceSpec) {
    let Some(policy) = spec.options.autoscale else {
        return;
    };
    if let ServiceMode::Replicated { replicas } = &mut spec.mode {
        *replicas = policy.bound(match old.map(|old| old.mode) {
            Some(ServiceMode::Replicated { replicas }) => replicas,
            _ => *replicas,
        });
    }
}

/// Warns of the limits of scaling to zero.
pub(crate) fn warning(spec: &ServiceSpec) -> Option<String> {
    let text = "at zero replicas, only a request to a route wakes the service, and only while the \
                managers have a quorum; calls to its name or its published ports fail";
    let may_sleep = spec.options.autoscale.is_some_and(|policy| policy.min == 0);
    may_sleep.then(|| text.to_owned())
}

/// Lets the canary update of a service continue. Returns the new version of the service.
pub fn promote(draft: &mut Draft, id: &str) -> Result<u64> {
    promote_version(draft, id, None)
}

/// Like [`promote`], but fails if the service has changed since `version`.
pub fn promote_version(draft: &mut Draft, id: &str, version: Option<u64>) -> Result<u64> {
    let mut service = Service::clone(crud::find(draft.state().services(), id)?);
    service.meta.version = version.unwrap_or(service.meta.version);

    if !orchestrator::promote(&mut service) {
        let name = &service.spec.annotations.name;
        let last = service.update_status.as_ref().map(|status| format!(" ({})", status.message));
        return Err(ControlError::Precondition(format!(
            "service {name} has no canary update that could be promoted{}",
            last.unwrap_or_default()
        )));
    }

    Ok(crud::update(draft, service, State::services)?.meta.version)
}

/// Converts a node's traffic report, skipping rows with invalid IDs.
pub fn report(report: pb::TrafficReport) -> NodeTraffic {
    let outcomes = |responses, errors| ResponseCounts { responses, errors };
    let routes = report.routes.into_iter().filter_map(|row| {
        Some(RouteTraffic {
            service: row.service_id.parse().ok()?,
            route: row.route,
            open_milli: row.open_milli,
            is_active: row.active,
            cause: row.cause,
            outcomes: outcomes(row.responses, row.errors),
        })
    });

    let tasks = report
        .tasks
        .iter()
        .filter_map(|row| Some((row.task_id.parse().ok()?, outcomes(row.responses, row.errors))));
    NodeTraffic { routes: routes.collect(), tasks: tasks.collect() }
}

/// The autoscaled services.
pub fn list(state: &State, controller: &Controller) -> Vec<pb::AutoscalerStatus> {
    let decision = |decision: &Decision| pb::ScalingDecision {
        at_ns: decision.at.0,
        from: decision.from,
        to: decision.to,
        reason: decision.reason.clone(),
    };

    let rows = state.services().iter().filter_map(|service| {
        let policy = service.spec.options.autoscale?;
        let (status, decisions) = controller.explain(service.id).unzip();
        Some(pb::AutoscalerStatus {
            service_id: service.id.to_string(),
            service: service.spec.annotations.name.clone(),
            replicas: crate::service::TaskCounts::of(state, service).desired,
            policy: policy.to_string(),
            status: status.unwrap_or_default().to_owned(),
            decisions: decisions.into_iter().flatten().map(decision).collect(),
        })
    });
    rows.collect()
}
