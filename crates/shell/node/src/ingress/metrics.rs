//! The metrics of the routes that this node serves to clients.

use std::fmt::{self, Write};

use ingress_proxy::metrics::BUCKET_MILLIS;

use super::traffic::{Total, Traffic};
use crate::prometheus::{escape_label, head};

/// Appends the route metrics, if this is an entry node.
pub(crate) fn render(out: &mut String, traffic: &Traffic) {
    let (totals, log_dropped) = traffic.totals();
    if !totals.is_empty() {
        // Writing to a string cannot fail.
        let _infallible = write(out, &totals, log_dropped);
    }
}

fn write(out: &mut String, totals: &[Total], log_dropped: u64) -> fmt::Result {
    let labels = |total: &Total| {
        format!("route=\"{}\",service=\"{}\"", escape_label(&total.route), total.service)
    };
    let rows: Vec<_> = totals.iter().map(|total| (labels(total), total)).collect();

    let name = "swarm_route_requests_total";
    head(out, name, "counter", "Requests by the class of their status.");
    for (labels, total) in &rows {
        for (class, count) in (1..).zip(total.counts.classes) {
            writeln!(out, "{name}{{{labels},code=\"{class}xx\"}} {count}")?;
        }
    }

    let name = "swarm_route_open_requests";
    head(out, name, "gauge", "Requests and WebSockets that are open.");
    for (labels, total) in &rows {
        writeln!(out, "{name}{{{labels}}} {}", total.open)?;
    }

    let name = "swarm_route_ejections_total";
    head(out, name, "counter", "Ejections of a task that fails while the others succeed.");
    for (labels, total) in &rows {
        writeln!(out, "{name}{{{labels}}} {}", total.counts.ejections)?;
    }

    let name = "swarm_route_response_seconds";
    head(out, name, "histogram", "Time until a response begins.");
    for (labels, Total { counts, .. }) in &rows {
        let mut cumulative = 0u64;
        for (millis, count) in BUCKET_MILLIS.into_iter().zip(counts.buckets) {
            cumulative = cumulative.saturating_add(count);
            let bound = millis as f64 / 1e3;
            writeln!(out, "{name}_bucket{{{labels},le=\"{bound}\"}} {cumulative}")?;
        }

        let count = counts.responses();
        let sum = counts.wait_micros as f64 / 1e6;
        writeln!(out, "{name}_bucket{{{labels},le=\"+Inf\"}} {count}")?;
        writeln!(out, "{name}_sum{{{labels}}} {sum}")?;
        writeln!(out, "{name}_count{{{labels}}} {count}")?;
    }

    let name = "swarm_route_access_log_dropped_total";
    head(out, name, "counter", "Lines that the access log has lost.");
    writeln!(out, "{name} {log_dropped}")
}
