//! Handles attached containers when the cluster is unavailable, or the node leaves it.
//!
//! The engine attempts a restart only once. If that fails because the daemon or the managers are
//! unavailable, as after a boot, the container is *stranded*, and this module starts it later.

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as State};
use bollard::query_parameters::ListContainersOptionsBuilder;
use dataplane::{DRIVER, TRY_AGAIN};
use http::Method;
use overlay::read_attached_network_name;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::proxy::ProxyError;
use super::rewrite::text;
use super::{Attachments, Proxy, id_of, resolv};

/// The delay before each attempt, which also lets the engine record the failure.
const RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(2);

/// Lists the containers on cluster networks, with the names of those networks in the engine.
async fn attached(proxy: &Proxy) -> Option<Vec<(ContainerSummary, Vec<String>)>> {
    let options = ListContainersOptionsBuilder::default().all(true).build();
    let rows = proxy.engine.docker().list_containers(Some(options)).await.ok()?;

    let with_networks = |row: ContainerSummary| {
        let names = row.network_settings.as_ref()?.networks.as_ref()?.keys();
        let networks: Vec<_> =
            names.filter(|name| read_attached_network_name(name).is_some()).cloned().collect();
        (!networks.is_empty()).then_some((row, networks))
    };
    Some(rows.into_iter().filter_map(with_networks).collect())
}

/// Whether an inspected container would run if the driver had been able to answer.
fn is_stranded(container: &Value) -> bool {
    let policy = text(&container["HostConfig"]["RestartPolicy"]["Name"]);
    let error = text(&container["State"]["Error"]);
    let of_driver = [format!("plugin \"{DRIVER}\""), format!("{DRIVER}.sock")];
    let is_ours = error.contains(TRY_AGAIN) || of_driver.iter().any(|words| error.contains(words));
    is_ours && !["", "no"].contains(&policy)
}

/// Starts stranded containers after each new session, and after each start that failed temporarily.
pub(super) async fn restart(proxy: &Proxy, attachments: &Attachments) {
    loop {
        attachments.stranded.notified().await;
        sleep(RETRY_DELAY).await;
        if !start_all(proxy).await {
            attachments.stranded.notify_one();
        }
    }
}

/// Starts all stranded containers. Returns `false` if another attempt is needed.
async fn start_all(proxy: &Proxy) -> bool {
    let Some(rows) = attached(proxy).await else {
        return false;
    };
    let mut is_done = true;
    for (row, _) in rows {
        // A busy engine may still show the container as restarting.
        if matches!(row.state, Some(State::EXITED | State::RESTARTING)) {
            is_done &= start(proxy, id_of(&row)).await;
        }
    }
    is_done
}

/// Starts a container if it is stranded. Returns `false` if it needs another attempt. The engine
/// records a failed start in the container's state.
async fn start(proxy: &Proxy, id: &str) -> bool {
    let response = match proxy.inspect(id).await {
        Ok(container) if !is_stranded(&container) => return true,
        Ok(container) if container["State"]["Restarting"] == true => return false,
        Ok(_) => {
            let path = format!("/containers/{id}/start");
            proxy.call(Method::POST, &path, &Value::Null).await
        }
        failed => failed,
    };
    !matches!(response, Err(ProxyError::NoResponse(_)))
}

/// Disconnects all containers from cluster networks when the node leaves. They keep running.
pub(crate) async fn disconnect_all(proxy: &Proxy) {
    for (row, networks) in attached(proxy).await.unwrap_or_default() {
        let id = id_of(&row);
        for network in networks {
            let path = format!("/networks/{network}/disconnect");
            let body = json!({"Container": id});
            let _best_effort = proxy.call(Method::POST, &path, &body).await;
        }
        resolv::update(proxy, id).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stranded_means_a_restart_policy_and_a_driver_failure() {
        let stranded = |policy: &str, error: &str| {
            let host = json!({"RestartPolicy": {"Name": policy}});
            is_stranded(&json!({"HostConfig": host, "State": {"Error": error}}))
        };
        let after_boot = "failed to add endpoint: plugin \"swarmd\" not found";
        assert!(stranded("unless-stopped", after_boot));
        assert!(stranded("always", &format!("no manager answers; {TRY_AGAIN}")));
        assert!(!stranded("no", after_boot));
        assert!(!stranded("always", ""));
        assert!(!stranded("always", "address 10.9.0.7 is already in use"));
    }
}
