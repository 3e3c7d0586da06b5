//! A service with its options and the runs of its schedule.

use calendar::SkippedRuns;
use docker_json::show::service as docker;
use serde_json::{Value, json};
use wire::api::{Service, ServiceSpec, Task};

use super::{options, settings, texts};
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

fn left_out(left_out: SkippedRuns) -> Value {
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
        .unless_empty("Options", settings::to_json(options.inspect()))
        .done()
}
