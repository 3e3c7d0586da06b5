//! A service with its options and the runs of its schedule.

use calendar::LeftOut;
use docker_json::show::service as docker;
use serde_json::{Value, json};
use types::options::{Rebalance, Schedule, ServiceOptions};
use wire::api::{Service, ServiceSpec, Task};

use super::{Fields, options, texts};
use crate::out::human;

/// Converts a service to JSON. Its tasks are used only to find skipped runs.
pub fn service(service: &Service, tasks: &[Task]) -> Value {
    let next = options::next_run(service, human::now()).map(|at| at.to_string());
    let job = service.job_status.as_ref().map(|job| {
        docker::job_status(job)
            .maybe("NextExecution", next.map(Value::from))
            .maybe("LeftOut", options::left_out(service, tasks).map(left_out))
            .done()
    });
    docker::service(service)
        .maybe("Spec", service.spec.as_ref().map(spec))
        .maybe("PreviousSpec", service.previous_spec.as_ref().map(spec))
        .maybe("JobStatus", job)
        .done()
}

fn left_out(left_out: LeftOut) -> Value {
    json!({
        "Runs": left_out.count,
        "LastDue": left_out.newest.to_string(),
        "Reason": left_out.reason,
    })
}

/// Converts a service spec to JSON.
pub fn spec(spec: &ServiceSpec) -> Value {
    let (options, labels) = options::read(spec);
    docker::spec(spec)
        .with("Labels", texts(&labels))
        .unless_empty("Options", service_options(&options))
        .done()
}

/// What goes beyond Docker's spec.
fn service_options(options: &ServiceOptions) -> Value {
    let texts = |items: Vec<String>| Value::from(items);
    let depends_on = options.depends_on.iter().map(ToString::to_string).collect();
    let moves_by_itself = options.rebalance != Rebalance::default();
    let nanos = |d: std::time::Duration| u64::try_from(d.as_nanos()).unwrap_or(u64::MAX).into();
    Fields::default()
        .maybe("Strategy", options.strategy.map(|s| s.to_string().into()))
        .unless_empty("Priority", options.priority)
        .unless_empty("Affinities", texts(options.affinities.clone()))
        .unless_empty("DependsOn", texts(depends_on))
        .unless_empty(
            "Routes",
            texts(options.routes.values().map(ToString::to_string).collect()),
        )
        .maybe("Schedule", options.schedule.as_ref().map(schedule))
        .maybe(
            "Rebalance",
            moves_by_itself.then(|| options.rebalance.to_string().into()),
        )
        .maybe("ProgressDeadline", options.progress_deadline.map(nanos))
        .maybe("JobDeadline", options.job_deadline.map(nanos))
        .unless_empty("Canary", options.canary)
        .unless_empty("RollbackOnErrors", options.error_margin)
        .maybe("Autoscale", options.autoscale.map(|a| a.to_string().into()))
        .done()
}

fn schedule(schedule: &Schedule) -> Value {
    let zone = match schedule.time_zone.as_str() {
        "" => "UTC",
        zone => zone,
    };
    json!({
        "Cron": schedule.cron,
        "TimeZone": zone,
        "Concurrency": schedule.concurrency.to_string(),
        "Missed": schedule.missed.to_string(),
        "History": schedule.history,
    })
}
