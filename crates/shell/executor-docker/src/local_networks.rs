//! Builds [local networks](types::local_network) with the engine's own drivers, and reports which
//! of them this node can build.
//!
//! The settings of a config-only network are copied instead of passed as `ConfigFrom`. The engine
//! allows no labels with that field, and a label is how the node finds the network again.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bollard::models::{Ipam, IpamConfig, NetworkCreateRequest};
use bollard::query_parameters::{InspectNetworkOptions, ListNetworksOptions};
use executor::ExecError;
use tokio::sync::Mutex;
use tokio::time::timeout;
use types::Network;
use types::capabilities::Plugin;
use types::local_network::{PARENT_OPTION, Prerequisite, base_interface, subnet_plugin};

use crate::engine::{Engine, is_not_found};
use crate::image_list::REFRESH_TIMEOUT;
use crate::networks::{LABEL_NETWORK_ID, is_unused};

/// The most interfaces, and the most config-only networks, that a node reports.
const REPORTED_MAX: usize = 64;

/// The interfaces that come and go with containers and networks. Reporting them would change the
/// node's description all the time.
const TRANSIENT_PREFIXES: [&str; 5] = ["veth", "docker", "swarmd", "vx", "wx"];

/// The subnets of each config-only network that was usable when the engine last answered.
#[derive(Debug, Default)]
pub(crate) struct Prerequisites(Mutex<BTreeMap<String, Vec<String>>>);

impl Prerequisites {
    /// Returns what this node has, as plugins for its description.
    pub(crate) async fn plugins(&self, engine: &Engine) -> Vec<Plugin> {
        let interfaces = interfaces();
        let mut configs = self.0.lock().await;
        let docker = engine.docker();
        let listed = timeout(REFRESH_TIMEOUT, docker.list_networks(None::<ListNetworksOptions>));
        if let Ok(Ok(networks)) = listed.await {
            *configs = networks
                .into_iter()
                .filter(|network| network.config_only == Some(true))
                .filter(|network| missing_parent(network.options.as_ref(), &interfaces).is_none())
                .filter_map(|network| {
                    let configs = network.ipam.and_then(|ipam| ipam.config).unwrap_or_default();
                    Some((
                        network.name?,
                        configs.into_iter().filter_map(|config| config.subnet).collect(),
                    ))
                })
                .collect();
        }

        let lasting = interfaces.iter().filter(|name| !is_transient(name)).take(REPORTED_MAX);
        let mut plugins = vec![Prerequisite::Support.plugin()];
        plugins.extend(lasting.map(|name| Prerequisite::Interface(name).plugin()));
        for (name, subnets) in configs.iter().take(REPORTED_MAX) {
            plugins.push(Prerequisite::Config(name).plugin());
            plugins.extend(subnets.iter().map(|subnet| subnet_plugin(name, subnet)));
        }
        plugins
    }
}

/// Returns the machine's interfaces, without VLAN suffixes.
fn interfaces() -> BTreeSet<String> {
    let table = std::fs::read_to_string("/proc/net/dev").unwrap_or_default();
    let names = table.lines().filter_map(|line| Some(line.split_once(':')?.0.trim()));
    names.map(|name| base_interface(name).to_owned()).collect()
}

fn is_transient(interface: &str) -> bool {
    // Most generated names end with an ID. So do those that systemd derives from a MAC address.
    let id_digits = interface.bytes().rev().take_while(u8::is_ascii_hexdigit).count();
    let is_generated =
        id_digits >= 8 && !interface.starts_with("en") && !interface.starts_with("wl");
    is_generated || TRANSIENT_PREFIXES.iter().any(|prefix| interface.starts_with(prefix))
}

fn missing_parent<'a>(
    options: Option<&'a HashMap<String, String>>,
    interfaces: &BTreeSet<String>,
) -> Option<&'a str> {
    let parent = base_interface(options?.get(PARENT_OPTION)?);
    (!interfaces.contains(parent)).then_some(parent)
}

/// Creates a local network in the engine under `name`.
pub(crate) async fn create(
    engine: &Engine,
    name: &str,
    network: &Network,
) -> Result<(), ExecError> {
    let settings = match &network.spec.config_from {
        Some(config) => node_settings(engine, config).await?,
        None => cluster_settings(network),
    };
    if let Some(parent) = missing_parent(settings.options.as_ref(), &interfaces()) {
        return Err(lacks(Prerequisite::Interface(parent)));
    }

    let request = NetworkCreateRequest {
        name: name.to_owned(),
        driver: Some(network.spec.driver_name().to_owned()),
        internal: Some(network.spec.internal),
        labels: Some([(LABEL_NETWORK_ID.to_owned(), network.id.to_string())].into()),
        ..settings
    };
    if engine.docker().create_network(request.clone()).await.is_ok() {
        return Ok(());
    }

    // A network that was just removed from the cluster may still hold the subnet or the parent.
    remove_unused(engine).await;
    let created = engine.docker().create_network(request).await;
    created.map(drop).map_err(|error| engine.operation_error("cannot make the network", &error))
}

fn lacks(prerequisite: Prerequisite<'_>) -> ExecError {
    ExecError::rejected(format!("this node has no {prerequisite}"))
}

/// Returns the settings of a config-only network.
async fn node_settings(engine: &Engine, config: &str) -> Result<NetworkCreateRequest, ExecError> {
    match engine.docker().inspect_network(config, None::<InspectNetworkOptions>).await {
        Ok(found) if found.config_only == Some(true) => Ok(NetworkCreateRequest {
            ipam: found.ipam,
            enable_ipv6: found.enable_ipv6,
            options: found.options,
            ..NetworkCreateRequest::default()
        }),
        Err(error) if !is_not_found(&error) => {
            Err(engine.query_error("cannot look at the network", &error))
        }
        _ => Err(lacks(Prerequisite::Config(config))),
    }
}

/// Returns the settings in a network's spec. The engine needs no range, because the cluster names
/// the address of each task.
fn cluster_settings(network: &Network) -> NetworkCreateRequest {
    let subnets = network.ipam.iter().flat_map(|ipam| &ipam.configs).map(|config| IpamConfig {
        subnet: Some(config.subnet.clone()),
        gateway: Some(config.gateway.clone()),
        ..IpamConfig::default()
    });
    let options = network.spec.driver.clone().unwrap_or_default().options;

    NetworkCreateRequest {
        ipam: Some(Ipam {
            driver: Some("default".to_owned()),
            config: Some(subnets.collect()),
            ..Ipam::default()
        }),
        enable_ipv6: Some(network.spec.ipv6_enabled),
        options: Some(options.into_iter().collect()),
        ..NetworkCreateRequest::default()
    }
}

/// Removes the local networks of the cluster that no container refers to.
async fn remove_unused(engine: &Engine) {
    let docker = engine.docker();
    for network in docker.list_networks(None::<ListNetworksOptions>).await.unwrap_or_default() {
        let is_ours = network.labels.is_some_and(|labels| labels.contains_key(LABEL_NETWORK_ID))
            && network.driver.is_some_and(|driver| types::local_network::is_driver(&driver));
        if is_ours
            && let (Some(name), Some(id)) = (network.name, network.id)
            && is_unused(engine, [&name, &id]).await
        {
            let _in_use_again = docker.remove_network(&id).await;
        }
    }
}
