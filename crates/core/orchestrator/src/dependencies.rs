//! Finds the missing dependencies of a spec. A secret, config or network can be removed while only
//! an earlier spec of a service refers to it.

use cluster_state::State;
use types::ServiceSpec;
use types::network::NODE_NETWORKS;

/// Describes the first dependency that was removed. No task of such a spec can start.
pub fn removed(view: &State, spec: &ServiceSpec) -> Option<String> {
    let is_gone =
        |target: &str| !NODE_NETWORKS.contains(&target) && view.attached_network(target).is_none();
    if let Some(network) = spec.attachments().iter().find(|network| is_gone(&network.target)) {
        let name = &network.target;
        return Some(format!("network {name:?} was removed from the cluster"));
    }

    let container = spec.task.container()?;
    for secret in &container.secrets {
        if !view.secrets().contains(secret.secret_id) {
            return Some(format!("secret {:?} was removed from the cluster", secret.secret_name));
        }
    }
    for config in &container.configs {
        if !view.configs().contains(config.config_id) {
            return Some(format!("config {:?} was removed from the cluster", config.config_name));
        }
    }
    None
}
