//! Converts the objects of a swarm to specs for this cluster. The specs refer to other objects by
//! name.

use docker_cli::spec::build::container_mut;
use docker_json::read::{FromJson, Json};
use docker_json::{object, show};
use serde_json::Value;
use types::network::NODE_NETWORKS;
use wire::api;
use wire::api::port_config::PublishMode;
use wire::swarm::v1::proposed_change::Change;

use crate::data;
use crate::plan::{Item, Kind, Verdict};
use crate::source::{Swarm, elements, text};

/// The VXLAN ID that the swarm allocated. This cluster allocates its own.
const VXLAN_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

type Converted = Result<Change, String>;

/// Returns an item for each object, in dependency order.
pub(crate) fn all(swarm: &Swarm) -> Vec<Item> {
    let own = |n: &&Value| n["Ingress"] != true && !NODE_NETWORKS.contains(&text(&n["Name"]));
    let networks = swarm.networks.iter().filter(own);
    let networks = networks.map(|n| item(Kind::Network, n, |_| network(n)));
    let secrets = swarm.secrets.iter();
    let secrets = secrets.map(|s| item(Kind::Secret, s, |_| secret(s)));
    let configs = swarm.configs.iter();
    let configs = configs.map(|c| item(Kind::Config, c, |_| read(&c["Spec"]).map(Change::Config)));
    let services = swarm.services.iter();
    let services = services.map(|s| item(Kind::Service, s, |item| service(swarm, s, item)));
    let mut parts: Vec<_> = networks.chain(secrets).chain(configs).collect();
    parts.sort_by(|a, b| (a.kind, &a.name).cmp(&(b.kind, &b.name)));
    parts.into_iter().chain(services).collect()
}

fn item(kind: Kind, object: &Value, convert: impl FnOnce(&mut Item) -> Converted) -> Item {
    let spec = object.get("Spec").unwrap_or(object);
    let mut item = Item::new(kind, text(&spec["Name"]), text(&object["ID"]));
    match convert(&mut item) {
        Ok(change) => item.change = Some(change),
        Err(why) => item.verdict = Verdict::Refused(why),
    }
    item
}

fn read<T: FromJson>(value: &Value) -> Result<T, String> {
    T::from_json(&Json::new(value)).map_err(|error| error.to_string())
}

fn secret(object: &Value) -> Converted {
    let spec: api::SecretSpec = read(&object["Spec"])?;
    match spec.driver {
        Some(_) => Err("its value comes from a secret driver, which is not supported".to_owned()),
        None => Ok(Change::Secret(spec)),
    }
}

/// Converts a network. It keeps its subnet, which application settings may refer to.
fn network(object: &Value) -> Converted {
    let mut spec: api::NetworkSpec = read(object)?;
    if let Some(driver) = &mut spec.driver_config {
        driver.options.remove(VXLAN_OPTION);
    }

    // An engine that runs a task on the network shows its own settings as those of the network.
    if spec.config_from.is_some() {
        spec.driver_config.get_or_insert_default().options.clear();
        spec.ipv6_enabled = false;
    }
    if spec.config_from.is_some() || object["Driver"] == types::local_network::BRIDGE {
        spec.ipam = None;
    }
    Ok(Change::Network(spec))
}

fn service(swarm: &Swarm, object: &Value, item: &mut Item) -> Converted {
    let mut spec: api::ServiceSpec = read(&object["Spec"])?;
    let shown = object::printed(&show::service::spec(&spec).done());
    for path in unknown_settings("", &object["Spec"], &shown) {
        item.note(format!("{path} is unknown to this version, and left out"));
    }
    keep_ports(&mut spec, &object["Endpoint"]["Ports"], item);

    let task = spec.task.get_or_insert_default();
    let deprecated = std::mem::take(&mut spec.networks);
    if task.networks.is_empty() {
        task.networks = deprecated;
    }

    // Networks get new IDs in this cluster, so refer to them by name.
    for attached in &mut task.networks {
        let known = swarm.networks.iter().find(|n| n["Id"] == attached.target);
        let missing = || format!("the swarm does not show its network {}", attached.target);
        attached.target = text(&known.ok_or_else(missing)?["Name"]).to_owned();
        if !NODE_NETWORKS.contains(&attached.target.as_str()) {
            item.needs.push((Kind::Network, attached.target.clone()));
        }
    }

    for constraint in task.placement.iter_mut().flat_map(|p| &mut p.constraints) {
        if let Some(new) = by_hostname(constraint, &swarm.nodes) {
            item.note(format!("nodes get new ids, so {constraint} is {new} here"));
            *constraint = new;
        }
    }

    files(container_mut(task).map_err(|e| e.to_string())?, item);
    data::wait_for(swarm, &mut spec, item)?;
    Ok(Change::Service(spec))
}

fn files(container: &mut api::ContainerSpec, item: &mut Item) {
    for secret in &mut container.secrets {
        secret.secret_id.clear();
        item.needs.push((Kind::Secret, secret.secret_name.clone()));
    }
    for config in &mut container.configs {
        config.config_id.clear();
        item.needs.push((Kind::Config, config.config_name.clone()));
    }
}

/// Keeps the routing mesh ports that the swarm allocated, because clients use them.
fn keep_ports(spec: &mut api::ServiceSpec, allocated: &Value, item: &mut Item) {
    let Some(endpoint) = &mut spec.endpoint else {
        return;
    };
    let mut chosen: Vec<api::PortConfig> = read(allocated).unwrap_or_default();
    chosen.retain(|port| !endpoint.ports.contains(port));
    let is_open = |p: &&mut api::PortConfig| {
        p.published_port == 0 && p.publish_mode() == PublishMode::Ingress
    };
    for port in endpoint.ports.iter_mut().filter(is_open) {
        let key = |p: &api::PortConfig| (p.target_port, p.protocol, p.publish_mode);
        if let Some(at) = chosen.iter().position(|other| key(other) == key(port)) {
            port.published_port = chosen.remove(at).published_port;
            item.note(format!(
                "port {}, which the swarm chose, is fixed here",
                port.published_port
            ));
        }
    }
}

/// Converts a constraint on a node ID to one on the node's host name.
fn by_hostname(constraint: &str, nodes: &[Value]) -> Option<String> {
    let operator = ["==", "!="].into_iter().find(|o| constraint.contains(o))?;
    let (key, id) = constraint.split_once(operator)?;
    let is_it = |node: &&Value| text(&node["ID"]).eq_ignore_ascii_case(id.trim());
    let hostname = nodes.iter().find(is_it)?["Description"]["Hostname"].as_str()?;
    let is_on_id = key.trim().eq_ignore_ascii_case("node.id");
    is_on_id.then(|| format!("node.hostname{operator}{hostname}"))
}

/// Returns the paths of the settings in `given` that are missing from `kept`, the same spec after
/// conversion. These are settings of a newer engine.
fn unknown_settings(path: &str, given: &Value, kept: &Value) -> Vec<String> {
    let is_default = match given {
        Value::Object(fields) => {
            let dot = if path.is_empty() { "" } else { "." };
            let inner = |(key, value): (&String, _)| {
                unknown_settings(&format!("{path}{dot}{key}"), value, &kept[key])
            };
            return fields.iter().flat_map(inner).collect();
        }
        Value::Array(_) => {
            let inner = |(at, value): (usize, _)| {
                unknown_settings(&format!("{path}[{at}]"), value, &kept[at])
            };
            return elements(given).iter().enumerate().flat_map(inner).collect();
        }
        Value::String(word) => ["", "default", "container"].contains(&word.as_str()),
        other => other.is_null() || *other == false || *other == 0,
    };
    Vec::from_iter((!is_default && kept.is_null()).then(|| path.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_keeps_its_config_only_network_but_not_the_settings_of_one_node() {
        let inspected = serde_json::json!({
            "Name": "lan", "Driver": "macvlan", "ConfigFrom": {"Network": "settings"},
            "Options": {"parent": "eth0"}, "IPAM": {"Config": [{"Subnet": "192.0.2.0/24"}]},
        });
        let Ok(Change::Network(spec)) = network(&inspected) else { panic!("it is refused") };
        let spec = types::NetworkSpec::try_from(spec).unwrap();

        assert_eq!(spec.config_from.as_deref(), Some("settings"));
        assert_eq!(spec.driver_name(), "macvlan");
        assert!(spec.ipam.is_none() && spec.driver.unwrap().options.is_empty());
    }
}
