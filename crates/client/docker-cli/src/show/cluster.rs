//! The cluster object with its options. Join tokens are left out: `join-token` shows them.

use docker_json::show::cluster as docker;
use serde_json::Value;
use types::options::ClusterOptions;
use wire::api::{Cluster, ClusterSpec};

use super::{Fields, texts};

/// Converts the cluster to JSON.
pub fn cluster(cluster: &Cluster) -> Value {
    let mut shown = docker::cluster(cluster);
    if let Some(given) = &cluster.spec {
        shown["Spec"] = spec(given);
    }
    shown
}

fn spec(spec: &ClusterSpec) -> Value {
    let mut named = spec.annotations.clone().unwrap_or_default();
    let whole = named.labels.clone();
    let options = ClusterOptions::take(&mut named.labels).unwrap_or_else(|_| {
        // A newer manager wrote these options, so show them as plain labels.
        named.labels = whole;
        ClusterOptions::default()
    });
    docker::spec(spec)
        .with("Labels", texts(&named.labels))
        .with("Options", cluster_options(&options))
        .done()
}

/// What goes beyond Docker's settings.
fn cluster_options(options: &ClusterOptions) -> Value {
    let preemption = if options.preemption { "on" } else { "off" };
    let rebalancing = options.rebalancing.map(|request| {
        let service = request.service.map(|id| id.to_string());
        Fields::default()
            .with("MovesLeft", request.moves_left)
            .maybe("ServiceID", service.map(Value::from))
            .done()
    });
    Fields::default()
        .with("Strategy", options.strategy.to_string())
        .with("Preemption", preemption)
        .maybe("Rebalancing", rebalancing)
        .done()
}
