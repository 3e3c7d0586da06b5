//! Converts objects to the JSON that `swarmctl` shows: Docker's fields and our extensions.

pub mod cluster;
pub mod node;
pub mod options;
pub mod rows;
pub mod service;
mod settings;
pub mod task;

pub use docker_json::show::{
    Fields, annotations, begin, container, dashed, driver, each, nanos, secret_config, texts, time,
};
use serde_json::{Value, json};
use wire::api;

/// Converts a network to JSON.
pub fn network(network: &api::Network) -> Value {
    let empty = api::NetworkSpec::default();
    let spec = network.spec.as_ref().unwrap_or(&empty);
    let shown = docker_json::show::network::spec(spec).done();
    let subnet =
        |c: &api::IpamConfig| json!({"Subnet": c.subnet, "Range": c.range, "Gateway": c.gateway});
    let subnets = network.ipam.as_ref().map(|ipam| each(&ipam.configs, subnet));
    begin(&network.id, network.meta.as_ref())
        .with("Spec", shown)
        .maybe("DriverState", network.driver_state.as_ref().map(driver))
        .maybe("IPAMConfigs", subnets)
        .done()
}
