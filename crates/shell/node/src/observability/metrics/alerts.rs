//! The metrics that alert rules are written for.

use std::collections::BTreeMap;
use std::fmt::Write;

use access::Principal;
use cluster_state::State;
use control::service::TaskCounts;
use ingress_routes::rule::hide_keys;
use manager::alerts::Alerts;
use types::Timestamp;
use wire::swarm::v1::Problem;

use crate::prometheus::{escape_label, gauge, head, single_gauge};

/// The maximum number of services or problems that get their own time series.
const SERIES_MAX: usize = 5_000;

/// Labels in braces, with their values escaped.
fn format_labels(pairs: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| format!("{name}=\"{}\"", escape_label(value));
    format!("{{{}}}", pairs.iter().map(pair).collect::<Vec<_>>().join(","))
}

fn to_gauge_value(value: u64) -> usize {
    usize::try_from(value).unwrap_or(usize::MAX)
}

/// Appends a manager's alerting metrics.
pub(super) fn render(out: &mut String, state: &State, alerts: &Alerts) {
    render_quorum(out, alerts);
    render_problems(out, state, alerts);
    render_services(out, state);
    render_certificates(out, state);
    render_counters(out, alerts);
}

fn render_quorum(out: &mut String, alerts: &Alerts) {
    let managers = alerts.managers();
    let help = "1 if this manager knows a leader that a majority follows.";
    single_gauge(out, "swarm_manager_quorum", help, usize::from(managers.has_quorum));

    let help = "Managers that may still fail before the quorum is lost.";
    single_gauge(out, "swarm_manager_quorum_margin", help, managers.margin());

    let voters = managers.members.iter().filter(|member| member.voter);
    single_gauge(out, "swarm_manager_voters", "Managers that vote.", voters.count());
}

fn render_problems(out: &mut String, state: &State, alerts: &Alerts) {
    let problems = alerts.problems();
    let series = problems.iter().take(SERIES_MAX).map(|problem| (problem_labels(problem), 1));
    gauge(out, "swarm_problem", "1 for each problem of the cluster.", distinct(series));

    let now = manager::clock::now();
    let muted = problems.iter().take(SERIES_MAX).filter_map(|problem| {
        let remaining = monitoring::mutes::remaining(state, problem, now)?;
        Some((problem_labels(problem), to_gauge_value(remaining.as_secs())))
    });
    let help = "Seconds for which a problem stays muted.";
    gauge(out, "swarm_problem_muted_seconds", help, distinct(muted));
}

/// Scrapes need no login, so they learn no name that a viewer may not see. The series itself stays,
/// because an alert rule depends on it.
fn problem_labels(problem: &Problem) -> String {
    let is_public = Principal::VIEWER.may_see_problem(problem);
    format_labels(&[
        ("kind", problem.kind.as_str()),
        ("level", if problem.critical { "critical" } else { "warning" }),
        ("object_kind", problem.object_kind.as_str()),
        ("object", if is_public { problem.object_name.as_str() } else { "" }),
    ])
}

/// Drops repeated series. Objects that differ only in a hidden key or name have the same labels.
fn distinct(series: impl Iterator<Item = (String, usize)>) -> BTreeMap<String, usize> {
    series.collect()
}

fn render_certificates(out: &mut String, state: &State) {
    let routes =
        control::ingress::status::routes(state, manager::clock::now(), |_, _| Default::default());
    let certified = routes.iter().filter(|route| route.not_after_ns > 0);
    let expiries = certified.map(|route| {
        (
            format_labels(&[("route", &hide_keys(&route.route))]),
            to_gauge_value(Timestamp(route.not_after_ns).secs()),
        )
    });

    let help = "When the certificate of a route expires.";
    gauge(out, "swarm_route_certificate_expiry_timestamp_seconds", help, distinct(expiries));
}

fn render_services(out: &mut String, state: &State) {
    let services: Vec<_> = state
        .services()
        .iter()
        .filter(|service| !service.spec.mode.is_job())
        .take(SERIES_MAX)
        .map(|service| {
            let labels = format_labels(&[("service", &service.spec.annotations.name)]);
            (labels, TaskCounts::of(state, service))
        })
        .collect();

    let desired =
        services.iter().map(|(labels, counts)| (labels.clone(), to_gauge_value(counts.desired)));
    gauge(out, "swarm_service_tasks_desired", "Tasks that a service should run.", desired);

    let running =
        services.iter().map(|(labels, counts)| (labels.clone(), to_gauge_value(counts.running)));
    gauge(out, "swarm_service_tasks_running", "Tasks that a service runs.", running);
}

fn render_counters(out: &mut String, alerts: &Alerts) {
    let counted = alerts.counted();
    let name = "swarm_service_task_failures_total";
    head(out, name, "counter", "Tasks that have failed.");
    // Writing to a string cannot fail.
    for (service, count) in counted.failures.iter().take(SERIES_MAX) {
        _ = writeln!(out, "{name}{} {count}", format_labels(&[("service", service)]));
    }

    let name = "swarm_task_start_duration_seconds";
    let help = "From the creation of a task until it runs.";
    head(out, name, "histogram", help);
    for (bound, count) in counted.start_buckets() {
        _ = writeln!(out, "{name}_bucket{{le=\"{bound}\"}} {count}");
    }
    let count = counted.starts;
    let sum = counted.start_time.as_secs_f64();
    _ = writeln!(
        out,
        "{name}_bucket{{le=\"+Inf\"}} {count}\n{name}_sum {sum}\n{name}_count {count}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_labels_of_a_problem_name_no_user() {
        for (object_kind, is_named) in [("service", true), ("user", false)] {
            let problem = Problem {
                object_kind: object_kind.into(),
                object_name: "alice".into(),
                ..Problem::default()
            };
            assert_eq!(problem_labels(&problem).contains("alice"), is_named, "{object_kind}");
        }
    }
}
