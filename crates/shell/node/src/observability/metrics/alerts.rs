//! The metrics that alert rules are written for.

use std::fmt::Write;

use cluster_state::State;
use control::service::TaskCounts;
use manager::alerts::Alerts;
use types::Timestamp;

use crate::prometheus::{gauge, head};

/// The maximum number of services or problems that get their own time series.
const SERIES_MAX: usize = 5_000;

/// Labels in braces, with their values escaped.
fn labels(pairs: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| {
        let value = value.replace('\\', r"\\").replace('"', "\\\"");
        format!("{name}=\"{}\"", value.replace('\n', r"\n"))
    };
    format!("{{{}}}", pairs.iter().map(pair).collect::<Vec<_>>().join(","))
}

fn number(value: u64) -> usize {
    usize::try_from(value).unwrap_or(usize::MAX)
}

/// Appends a manager's alerting metrics.
pub(super) fn render(out: &mut String, state: &State, alerts: &Alerts) {
    let managers = alerts.managers();
    let help = "1 if this manager knows a leader that a majority follows.";
    gauge(out, "swarm_manager_quorum", help, [(String::new(), usize::from(managers.has_quorum))]);
    let help = "Managers that may still fail before the quorum is lost.";
    gauge(out, "swarm_manager_quorum_margin", help, [(String::new(), managers.margin())]);
    let voters = managers.members.iter().filter(|member| member.voter);
    gauge(out, "swarm_manager_voters", "Managers that vote.", [(String::new(), voters.count())]);
    let problems = alerts.problems().into_iter().take(SERIES_MAX).map(|p| {
        let severity = if p.critical { "critical" } else { "warning" };
        let pairs = [
            ("kind", &*p.kind),
            ("level", severity),
            ("object_kind", &p.object_kind),
            ("object", &p.object_name),
        ];
        (labels(&pairs), 1)
    });
    gauge(out, "swarm_problem", "1 for each problem of the cluster.", problems);
    services(out, state);
    let routes =
        control::ingress::status::routes(state, manager::clock::now(), |_, _| <_>::default());
    let certified = routes.iter().filter(|route| route.not_after_ns > 0);
    let expiries = certified
        .map(|r| (labels(&[("route", &r.route)]), number(Timestamp(r.not_after_ns).secs())));
    let help = "When the certificate of a route expires.";
    gauge(out, "swarm_route_certificate_expiry_timestamp_seconds", help, expiries);
    counters(out, alerts);
}

fn services(out: &mut String, state: &State) {
    let all = state.services().iter().filter(|s| !s.spec.mode.is_job());
    let counted = |s: &std::sync::Arc<types::Service>| {
        (labels(&[("service", &s.spec.annotations.name)]), TaskCounts::of(state, s))
    };
    let all: Vec<_> = all.take(SERIES_MAX).map(counted).collect();
    let desired = all.iter().map(|(l, counts)| (l.clone(), number(counts.desired)));
    gauge(out, "swarm_service_tasks_desired", "Tasks that a service should run.", desired);
    let running = all.iter().map(|(l, counts)| (l.clone(), number(counts.running)));
    gauge(out, "swarm_service_tasks_running", "Tasks that a service runs.", running);
}

fn counters(out: &mut String, alerts: &Alerts) {
    let counted = alerts.counted();
    let name = "swarm_service_task_failures_total";
    head(out, name, "counter", "Tasks that have failed.");
    // Writing to a string cannot fail.
    for (service, count) in counted.failures.iter().take(SERIES_MAX) {
        _ = writeln!(out, "{name}{} {count}", labels(&[("service", service)]));
    }
    let name = "swarm_task_start_duration_seconds";
    let help = "From the creation of a task until it runs.";
    head(out, name, "histogram", help);
    for (bound, count) in counted.start_buckets() {
        _ = writeln!(out, "{name}_bucket{{le=\"{bound}\"}} {count}");
    }
    let (count, sum) = (counted.starts, counted.start_time.as_secs_f64());
    _ = writeln!(
        out,
        "{name}_bucket{{le=\"+Inf\"}} {count}\n{name}_sum {sum}\n{name}_count {count}"
    );
}
