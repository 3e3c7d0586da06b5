//! Warns of settings that assume that all services run on one machine.

use super::context::Context;
use crate::error::Result;
use crate::field::Field;

const DOCKER_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];

/// Checks the selected services. A global service is meant to act on each node, so it is skipped.
pub(super) fn check(context: &Context<'_>) -> Result<()> {
    let mut services = context.project.part("services").map()?;
    services.retain(|(name, service)| {
        let mode = service.value["deploy"]["mode"].as_str().unwrap_or_default();
        context.project.selection.selected.contains(*name) && !mode.starts_with("global")
    });
    for (_, service) in &services {
        docker_socket(context, service)?;
        router(context, service)?;
    }
    host_network(context, &services)
}

fn docker_socket(context: &Context<'_>, service: &Field<'_>) -> Result<()> {
    for mount in service.items_of("volumes")? {
        if DOCKER_SOCKETS.iter().any(|path| mount.value["source"] == *path) {
            let what = "this socket shows only the containers of the task's own node, and they \
                        have no com.docker.compose labels; to route requests to services on all \
                        nodes, use x-routes or the discovery socket (swarmd --api …,read-only)";
            context.warn_together(&mount.path, what);
        }
    }
    Ok(())
}

/// A VPN server forwards packets, and usually masquerades them on `eth0`.
fn router(context: &Context<'_>, service: &Field<'_>) -> Result<()> {
    let Some(sysctls) = service.get("sysctls")? else {
        return Ok(());
    };

    let forwards = sysctls.pairs()?.iter().any(|pair| pair == "net.ipv4.ip_forward=1");
    if forwards && service.value["network_mode"].is_null() {
        let what = "eth0 leads to the project's network, and the last interface to the internet; \
                    if the service masquerades on eth0, name that interface in its settings, or \
                    use `network_mode: bridge`";
        context.warn(&sysctls, what);
    }
    Ok(())
}

fn host_network(context: &Context<'_>, services: &[(&str, Field<'_>)]) -> Result<()> {
    let mut on_host =
        services.iter().filter(|(_, service)| service.value["network_mode"] == "host");
    let Some((first, first_service)) = on_host.next() else {
        return Ok(());
    };

    let has_constraints =
        |service: &Field<'_>| service.value.pointer("/deploy/placement/constraints").is_some();
    for (name, service) in on_host {
        // The user has chosen the nodes of both.
        let is_placed = has_constraints(service) && has_constraints(first_service);
        if let Some(mode) = service.get("network_mode")?
            && !is_placed
        {
            let what = format!(
                "{name} and {first} may run on different nodes, and then cannot reach each other \
                 at 127.0.0.1; to keep them together, write `network_mode: service:{first}`"
            );
            context.warn(&mode, what);
        }
    }
    Ok(())
}
