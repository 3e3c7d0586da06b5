//! Connects the tasks of sealed previews to the bridge on which they can only answer the node.

use std::collections::HashMap;
use std::time::Duration;

use bollard::models::{NetworkConnectRequest, NetworkCreateRequest};
use bollard::query_parameters::InspectNetworkOptions;
use dataplane::sealed::{self, BRIDGE};
use executor::{ExecError, TaskRun};
use types::Network;

use crate::engine::{Engine, is_not_found};
use crate::networks::LABEL_GATEWAY;

/// The option that lets the containers on a bridge reach each other.
const ICC_OPTION: &str = "com.docker.network.bridge.enable_icc";

/// How often the filter is checked while the bridge exists.
const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// Returns the network for which a task joins the bridge, if it does.
pub(crate) fn network_of(run: &TaskRun) -> Option<&Network> {
    let mut networks = run.task.networks.iter().map(|attached| &*attached.network);
    networks.find(|network| network.spec.is_sealed())
}

/// Installs the filter, and then creates the bridge. This precedes every start, because the engine
/// keeps its networks across a reboot and the kernel does not keep the filter.
pub(crate) async fn prepare(engine: &Engine, network: &Network) -> Result<(), ExecError> {
    let installed = sealed::install().await;
    installed.map_err(|why| ExecError::retry(format!("cannot isolate the preview: {why}")))?;

    match engine.docker().inspect_network(BRIDGE, None::<InspectNetworkOptions>).await {
        Ok(found) => {
            let options = found.options.unwrap_or_default();
            let isolates = found.internal == Some(true)
                && options.get(ICC_OPTION).is_some_and(|value| value == "false")
                && options.values().any(|value| value == BRIDGE);
            isolates.then_some(()).ok_or_else(|| {
                ExecError::rejected(format!(
                    "the engine's network {BRIDGE} does not isolate its containers; remove it"
                ))
            })
        }
        Err(error) if is_not_found(&error) => create(engine, network).await,
        Err(error) => Err(engine.operation_error("cannot look at the network", &error)),
    }
}

async fn create(engine: &Engine, network: &Network) -> Result<(), ExecError> {
    let options = [("com.docker.network.bridge.name", BRIDGE), (ICC_OPTION, "false")];
    let options = options.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let request = NetworkCreateRequest {
        name: BRIDGE.to_owned(),
        driver: Some("bridge".to_owned()),
        internal: Some(true),
        enable_ipv6: Some(false),
        ipam: Box::pin(crate::gateway_subnet::choose(engine, network)).await,
        options: Some(HashMap::from(options)),
        labels: Some([(LABEL_GATEWAY.to_owned(), String::new())].into()),
        ..NetworkCreateRequest::default()
    };

    let created = engine.docker().create_network(request).await;
    created.map(drop).map_err(|error| engine.operation_error("cannot make the network", &error))
}

/// Connects a created container to the bridge.
pub(crate) async fn connect(engine: &Engine, container: &str) -> Result<(), ExecError> {
    let request = NetworkConnectRequest { container: container.to_owned(), endpoint_config: None };
    let connected = engine.docker().connect_network(BRIDGE, request).await;
    connected.map_err(|error| engine.operation_error("cannot attach the container", &error))
}

/// Restores the filter whenever a firewall has removed it, until it is dropped.
pub(crate) async fn keep_filter() {
    loop {
        if let Err(error) = sealed::restore().await {
            tracing::warn!(%error, "cannot restore the filter that isolates previews");
        }
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}
