//! The tasks of sealed previews, which can answer their node but open no connection to it.

use bollard::models::HostConfig;
use executor::{ExecError, TaskRun};
use types::Network;

use crate::engine::Engine;

/// The capability with which a process sends whole frames, which no filter sees.
const RAW_SOCKETS: &str = "NET_RAW";

/// Returns the network for which a task gets a link to its node, if it does.
pub(crate) fn network_of(run: &TaskRun) -> Option<&Network> {
    let mut networks = run.task.networks.iter().map(|attached| &*attached.network);
    networks.find(|network| network.spec.is_sealed())
}

/// Returns whether a task belongs to a copy, and gets a link to the outside from the engine.
pub(crate) fn is_copy_with_way_out(run: &TaskRun) -> bool {
    let spec = &run.task.service_spec;
    if !types::copies::is_copy(spec) || types::shared_network::joined(spec).is_some() {
        return false;
    }

    // A task without networks is on the engine's default bridge.
    let networks = &run.task.networks;
    networks.is_empty() || networks.iter().any(|attached| !attached.network.spec.internal)
}

/// Takes raw sockets from a container that is behind a filter. One that joins the namespace
/// of another service cannot tell, so it loses them in every copy.
pub(crate) fn restrict(config: &mut HostConfig, run: &TaskRun) {
    let spec = &run.task.service_spec;
    let may_share = types::copies::is_copy(spec) && types::shared_network::joined(spec).is_some();
    if network_of(run).is_none() && !may_share && !is_copy_with_way_out(run) {
        return;
    }

    if let Some(added) = &mut config.cap_add {
        added.retain(|name| !name.to_ascii_uppercase().ends_with(RAW_SOCKETS));
    }
    config.cap_drop.get_or_insert_default().push(format!("CAP_{RAW_SOCKETS}"));
}

/// Connects a running container to its node. Calls must not overlap.
pub(crate) async fn connect(engine: &Engine, network: &Network, pid: i32) -> Result<(), ExecError> {
    let free = if dataplane::sealed::exists() {
        None
    } else {
        crate::gateway_subnet::free(engine, network).await
    };

    // The caller learns from the engine that a container has ended.
    let is_running = || std::fs::read_link(format!("/proc/{pid}/ns/net")).is_ok();
    match dataplane::sealed::connect(pid, free).await {
        Err(why) if is_running() => {
            Err(ExecError::retry(format!("cannot connect the preview to its node: {why}")))
        }
        _ => Ok(()),
    }
}
