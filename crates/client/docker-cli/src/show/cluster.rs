//! The cluster object with its options. Join tokens are left out: `join-token` shows them.

use docker_json::show::cluster as docker;
use serde_json::Value;
use types::options::ClusterOptions;
use wire::api::{Cluster, ClusterSpec};

use super::{settings, texts};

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
        .with("Options", settings::to_json(options.inspect()))
        .done()
}
