//! Finds the missing dependencies of a spec. A secret, config or network can be removed while only
//! an earlier spec of a service refers to it.

use cluster_state::State;
use types::ServiceSpec;
use types::network::NODE_NETWORKS;

/// Describes the first dependency that was removed. No task of such a spec can start.
pub fn removed(view: &State, spec: &ServiceSpec) -> Option<String> {
    let is_gone =
        |target: &str| !NODE_NETWORKS.contains(&target) && view.attached_network(target).is_none();
    if let Some(network) = spec.attachments().iter().find(|n| is_gone(&n.target)) {
        let name = &network.target;
        return Some(format!("network {name:?} was removed from the cluster"));
    }
    let container = spec.task.container()?;
    let mut secrets = container.secrets.iter();
    let mut configs = container.configs.iter();
    let secret = secrets.find(|r| !view.secrets().contains(r.secret_id));
    let config = configs.find(|r| !view.configs().contains(r.config_id));
    let secret = secret.map(|r| format!("secret {:?}", r.secret_name));
    let config = config.map(|r| format!("config {:?}", r.config_name));
    secret.or(config).map(|what| format!("{what} was removed from the cluster"))
}
