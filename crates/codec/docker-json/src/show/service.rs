//! A service as JSON.

use serde_json::{Value, json};
use wire::api::service_spec::Mode;
use wire::api::{
    Endpoint, EndpointSpec, JobStatus, PortConfig, Service, ServiceSpec, UpdateConfig, UpdateStatus,
};

use super::{Fields, annotations, begin, container, dashed, each, nanos, time};

/// Renders a service.
pub fn service(service: &Service) -> Fields {
    let spec = |given| spec(given).done();
    let job = service.job_status.as_ref().map(|j| job_status(j).done());
    begin(&service.id, service.meta.as_ref())
        .maybe("Spec", service.spec.as_ref().map(spec))
        .maybe("PreviousSpec", service.previous_spec.as_ref().map(spec))
        .maybe("Endpoint", service.endpoint.as_ref().map(endpoint))
        .maybe("UpdateStatus", service.update_status.as_ref().map(update_status))
        .maybe("JobStatus", job)
}

/// Renders a job's current iteration.
pub fn job_status(job: &JobStatus) -> Fields {
    let iteration = job.job_iteration.map_or(0, |v| v.index);
    let last = time(job.last_execution.as_ref());
    Fields::default()
        .with("JobIteration", json!({"Index": iteration}))
        .maybe("LastExecution", last.map(Value::from))
}

/// Renders a service spec.
pub fn spec(spec: &ServiceSpec) -> Fields {
    annotations(spec.annotations.as_ref())
        .maybe("TaskTemplate", spec.task.as_ref().map(container::task_spec))
        .maybe("Mode", spec.mode.as_ref().map(mode))
        .maybe("UpdateConfig", spec.update.as_ref().map(policy))
        .maybe("RollbackConfig", spec.rollback.as_ref().map(policy))
        .unless_empty("Networks", each(&spec.networks, container::network))
        .maybe("EndpointSpec", spec.endpoint.as_ref().map(endpoint_spec))
}

fn mode(mode: &Mode) -> Value {
    match mode {
        Mode::Replicated(m) => json!({"Replicated": {"Replicas": m.replicas}}),
        Mode::Global(_) => json!({"Global": {}}),
        Mode::ReplicatedJob(m) => json!({"ReplicatedJob": {
            "MaxConcurrent": m.max_concurrent, "TotalCompletions": m.total_completions,
        }}),
        Mode::GlobalJob(_) => json!({"GlobalJob": {}}),
    }
}

fn policy(policy: &UpdateConfig) -> Value {
    Fields::default()
        .with("Parallelism", policy.parallelism)
        .maybe("Delay", nanos(policy.delay.as_ref()))
        .with("FailureAction", dashed(policy.failure_action().as_str_name()))
        .maybe("Monitor", nanos(policy.monitor.as_ref()))
        .with("MaxFailureRatio", ratio(policy.max_failure_ratio))
        .with("Order", dashed(policy.order().as_str_name()))
        .done()
}

/// Converts a ratio to `f64` through its decimal text. A cast would turn 0.3 into
/// 0.30000001192092896.
fn ratio(value: f32) -> f64 {
    value.to_string().parse().unwrap_or_default()
}

/// A published port.
pub fn port(port: &PortConfig) -> Value {
    Fields::default()
        .unless_empty("Name", port.name.as_str())
        .with("Protocol", dashed(port.protocol().as_str_name()))
        .with("TargetPort", port.target_port)
        .unless_empty("PublishedPort", port.published_port)
        .with("PublishMode", dashed(port.publish_mode().as_str_name()))
        .done()
}

fn endpoint_spec(spec: &EndpointSpec) -> Value {
    Fields::default()
        .with("Mode", dashed(spec.mode().as_str_name()))
        .unless_empty("Ports", each(&spec.ports, port))
        .done()
}

fn endpoint(endpoint: &Endpoint) -> Value {
    let ip =
        |ip: &wire::api::endpoint::VirtualIp| json!({"NetworkID": ip.network_id, "Addr": ip.addr});
    Fields::default()
        .maybe("Spec", endpoint.spec.as_ref().map(endpoint_spec))
        .unless_empty("Ports", each(&endpoint.ports, port))
        .unless_empty("VirtualIPs", each(&endpoint.virtual_ips, ip))
        .done()
}

fn update_status(status: &UpdateStatus) -> Value {
    Fields::default()
        // Unlike other states, update states keep their underscores in Docker's API.
        .with("State", status.state().as_str_name().to_lowercase())
        .maybe("StartedAt", time(status.started_at.as_ref()).map(Value::from))
        .maybe("CompletedAt", time(status.completed_at.as_ref()).map(Value::from))
        .with("Message", status.message.as_str())
        .done()
}

#[cfg(test)]
mod tests {
    use wire::api::update_status::UpdateState;

    use super::*;

    #[test]
    fn update_states_match_docker() {
        for (state, word) in [
            (UpdateState::Updating, "updating"),
            (UpdateState::RollbackStarted, "rollback_started"),
            (UpdateState::RollbackCompleted, "rollback_completed"),
        ] {
            let status = UpdateStatus { state: state.into(), ..UpdateStatus::default() };
            assert_eq!(update_status(&status)["State"], word);
        }
    }

    #[test]
    fn a_ratio_is_shown_as_it_was_given() {
        let config = UpdateConfig { max_failure_ratio: 0.3, ..UpdateConfig::default() };
        assert_eq!(policy(&config)["MaxFailureRatio"].to_string(), "0.3");
    }
}
