//! Hands the proxies' access log, and their counts by the minute, to the agent, which sends them to
//! the log keepers. It uses only what the proxies report anyway.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use agent::RequestLog;
use ingress_proxy::metrics::{ProxyMetrics, RequestCounts};
use ingress_routes::Entry;
use ingress_routes::rule::hide_keys;
use types::Timestamp;
use wire::swarm::v1::RouteInterval;

#[derive(Default)]
pub(super) struct TrafficHistory {
    pub(super) log: Arc<RequestLog>,
    minute: Mutex<Minute>,
}

/// The minute that is being counted.
#[derive(Default)]
struct Minute {
    last_sample: Timestamp,
    /// The counts by the ID of the service, and then by route.
    counts: BTreeMap<String, BTreeMap<String, RequestCounts>>,
}

fn start_of_minute(at: Timestamp) -> Timestamp {
    Timestamp::from_secs(at.secs() / 60 * 60)
}

/// Returns the service of a line of the access log, without parsing all of it. A request cannot
/// forge the key, because JSON escapes the quotes within values.
fn service_of(line: &str) -> &str {
    let value = line.rsplit_once(r#","service":""#).and_then(|(_, rest)| rest.split('"').next());
    value.unwrap_or_default()
}

impl TrafficHistory {
    pub(super) fn record(&self, entry: &Entry, proxies: &[ProxyMetrics], now: Timestamp) {
        let mut minute = self.minute.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = std::mem::replace(&mut minute.last_sample, now);
        if start_of_minute(previous) != start_of_minute(now) {
            for (service_id, routes) in std::mem::take(&mut minute.counts) {
                for (route, counts) in routes {
                    self.log.add_counts(
                        &service_id,
                        previous,
                        &to_interval(&route, previous, &counts),
                    );
                }
            }
        }

        for metrics in proxies {
            for sample in metrics.routes.iter().filter(|sample| sample.counts.responses() > 0) {
                let routes = minute.counts.entry(sample.service.clone()).or_default();
                routes.entry(sample.route.clone()).or_default().add(&sample.counts);
            }

            let mut by_service = BTreeMap::<&str, Vec<&str>>::new();
            for line in metrics.log.split_inclusive('\n') {
                by_service.entry(service_of(line)).or_default().push(line);
            }
            let lost_since =
                (metrics.log_dropped > 0).then_some(if previous.is_set() { previous } else { now });
            for (name, lines) in by_service {
                let route = entry.all_routes().find(|route| route.owner.name == name);
                self.log.add_lines(
                    route.map_or("", |route| &route.owner.id),
                    now,
                    &lines,
                    lost_since,
                );
            }
        }
    }
}

fn to_interval(route: &str, at: Timestamp, counts: &RequestCounts) -> RouteInterval {
    RouteInterval {
        route: hide_keys(route),
        // The keeper adds the name.
        service: String::new(),
        start_ns: start_of_minute(at).0,
        requests: counts.responses(),
        errors: counts.errors(),
        wait_micros: counts.wait_micros,
        buckets: counts.buckets.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_cannot_choose_whose_log_it_enters() {
        let forged = r#"x","service":"bank_web"#;
        let line = serde_json::json!({"path": forged, "service": "shop_web", "user_agent": forged});
        assert_eq!(service_of(&line.to_string()), "shop_web");
    }

    #[test]
    fn the_stored_buckets_are_those_of_the_proxy() {
        assert_eq!(RouteInterval::BUCKET_MILLIS, ingress_proxy::metrics::BUCKET_MILLIS);
    }
}
