//! What is changed in clients' requests and in the engine's answers, as functions of JSON.
//!
//! Aliases are kept from the engine: it would answer for them before the cluster is asked, with its
//! own containers alone. Addresses are kept from it since its networks manage none.

use std::net::IpAddr;

use dataplane::ATTACHMENT_OPTION;
use overlay::{attached_network_name, read_attached_network_name};
use serde_json::{Map, Value, json};
use types::Network;
use types::network::NODE_NETWORKS;
use types::network_status::SYSCTLS_OPTION;

use super::Wish;
use super::task_networks::TaskNetworks;

/// Label of a container with the name servers that were added to its own, the cluster's first.
pub(super) const LABEL_SERVERS: &str = "swarmd.nameservers";

const ENDPOINTS: &str = "/NetworkingConfig/EndpointsConfig";
const MODE: &str = "/HostConfig/NetworkMode";
const DNS: &str = "/HostConfig/Dns";
const NETWORKS: &str = "/NetworkSettings/Networks";

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn texts(value: &Value) -> Vec<String> {
    let items = value.as_array().into_iter().flatten();
    items.map(|item| text(item).to_owned()).collect()
}

/// The object under a key of an object; whatever else is there gives way.
fn object<'a>(parent: &'a mut Value, key: &str) -> &'a mut Value {
    if !parent[key].is_object() {
        parent[key] = json!({});
    }
    &mut parent[key]
}

fn remove(parent: Option<&mut Value>, key: &str) -> Option<Value> {
    parent?.as_object_mut()?.shift_remove(key)
}

/// Whether a name can mean a network of the cluster.
pub(super) fn may_be_ours(name: &str) -> bool {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    !["", "default"].contains(&name) && !NODE_NETWORKS.contains(&name) && name.bytes().all(is_plain)
}

/// The networks that the body of `containers/create` names, the container's main one first.
pub(super) fn named(body: &Value) -> Vec<String> {
    let mode = body.pointer(MODE).map_or("", text);
    let others = body.pointer(ENDPOINTS).and_then(Value::as_object);
    let others = others.into_iter().flat_map(Map::keys).map(String::as_str);
    let all = [mode]
        .into_iter()
        .chain(others.filter(|name| *name != mode));
    all.filter(|name| may_be_ours(name))
        .map(str::to_owned)
        .collect()
}

/// Gives a network its engine's name in the body of `containers/create`, and takes out what was
/// asked for on it: that needs the container's id.
pub(super) fn take_endpoint(body: &mut Value, name: &str, network: &Network) -> Value {
    let of_engine = attached_network_name(network);
    if let Some(mode) = body.pointer_mut(MODE).filter(|mode| *mode == name) {
        *mode = of_engine.as_str().into();
    }
    let asked = remove(body.pointer_mut(ENDPOINTS), name);
    if let (Some(_), Some(endpoints)) = (&asked, body.pointer_mut(ENDPOINTS)) {
        endpoints[of_engine] = json!({});
    }
    asked.unwrap_or_default()
}

/// Has a new container ask the cluster for names. Its own servers come next, or else its node's,
/// as they would without us.
pub(super) fn ask_for_names(body: &mut Value, network: &Network, of_node: &[IpAddr]) {
    let own = body.pointer(DNS).map(texts).unwrap_or_default();
    let of_node = of_node
        .iter()
        .filter(|ip| own.is_empty() && ip.is_ipv4() && !ip.is_loopback());
    let mut servers = vec![resolver(network)];
    servers.extend(of_node.map(ToString::to_string));
    object(body, "Labels")[LABEL_SERVERS] = servers.join(",").into();
    servers.extend(own);
    object(body, "HostConfig")["Dns"] = servers.into();
}

/// Adds the [search domains](crate::search) that a new container on these networks needs.
pub(super) fn search_networks(body: &mut Value, networks: &[&str], of_node: &str) {
    let host = object(body, "HostConfig");
    let given = |key| host.get(key).map(texts).unwrap_or_default();
    let (own, options) = (given("DnsSearch"), given("DnsOptions"));
    if let Some(domains) = crate::search::domains(networks, &own, &options, of_node) {
        host["DnsSearch"] = domains.into();
    }
}

/// Leaves one endpoint in the body of `containers/create` for an engine that takes no more, and
/// returns the others that are not the cluster's. All are connected afterwards.
pub(super) fn keep_one_endpoint(body: &mut Value) -> Vec<(String, Value)> {
    let mode = body.pointer(MODE).map_or("", text).to_owned();
    let Some(Value::Object(endpoints)) = body.pointer_mut(ENDPOINTS) else {
        return Vec::new();
    };
    let first = endpoints.keys().next().cloned().unwrap_or_default();
    let kept = if endpoints.contains_key(&mode) {
        mode
    } else {
        first
    };
    let (kept, mut others): (Vec<_>, Vec<_>) = std::mem::take(endpoints)
        .into_iter()
        .partition(|(name, _)| *name == kept);
    endpoints.extend(kept);
    others.retain(|(name, _)| read_attached_network_name(name).is_none());
    others
}

/// What was asked for an endpoint, with the driver options that the engine has made of the
/// container's sysctls.
pub(super) fn with_engine_options(asked: &Value, made: &Value) -> Value {
    let mut asked = Some(asked.clone())
        .filter(Value::is_object)
        .unwrap_or_else(|| json!({}));
    if let Some(moved) = made["DriverOpts"][SYSCTLS_OPTION].as_str() {
        let own = text(&asked["DriverOpts"][SYSCTLS_OPTION]);
        let all = [own, moved].join(",").trim_matches(',').to_owned();
        object(&mut asked, "DriverOpts")[SYSCTLS_OPTION] = all.into();
    }
    asked
}

fn resolver(network: &Network) -> String {
    let subnet = network.subnet();
    subnet.map(|s| s.gateway.clone()).unwrap_or_default()
}

/// The name servers that [`ask_for_names`] gave an inspected container.
pub(super) fn added_servers(container: &Value) -> Vec<&str> {
    let label = container["Config"]["Labels"][LABEL_SERVERS].as_str();
    let dns = &container["HostConfig"]["Dns"];
    // An image that was made of a container has its labels.
    let added = label.into_iter().flat_map(|label| label.split(','));
    let added = added
        .enumerate()
        .take_while(|(at, server)| dns[*at] == *server);
    added.map(|(_, server)| server).collect()
}

/// The address that the settings of an endpoint ask for.
///
/// # Errors
/// If they ask for what networks of the cluster do not have.
pub(super) fn address(asked: &Value) -> Result<Option<std::net::Ipv4Addr>, String> {
    let ipam = &asked["IPAMConfig"];
    if !text(&ipam["IPv6Address"]).is_empty() || !texts(&ipam["LinkLocalIPs"]).is_empty() {
        return Err("on networks of the cluster a container has one IPv4 address".to_owned());
    }
    // Tools that copy a container hand back the one that it was given.
    let mac = text(&asked["MacAddress"]);
    if !mac.is_empty() && !mac.starts_with(dataplane::MAC_PREFIX) {
        return Err(dataplane::NO_OWN_MAC.to_owned());
    }
    let given = Some(text(&ipam["IPv4Address"])).filter(|given| !given.is_empty());
    let read = |given: &str| {
        given
            .parse()
            .map_err(|_| format!("invalid IPv4 address: {given}"))
    };
    given.map(read).transpose()
}

/// The body of `networks/…/connect` for an inspected container.
///
/// # Errors
/// As [`address`].
pub(super) fn connection(
    container: &Value,
    network: &Network,
    asked: &Value,
) -> Result<Value, String> {
    let (id, hostname) = (
        text(&container["Id"]),
        text(&container["Config"]["Hostname"]),
    );
    let added = added_servers(container).len();
    let is_short_id = hostname.len() == overlay::SHORT_ID_LEN && id.starts_with(hostname);
    let wish = Wish {
        network: network.id.to_string(),
        container: id.to_owned(),
        name: text(&container["Name"]).trim_start_matches('/').to_owned(),
        aliases: texts(&asked["Aliases"]),
        address: address(asked)?,
        hostname: if is_short_id { "" } else { hostname }.to_owned(),
        has_nameservers: added == 0 || texts(&container["HostConfig"]["Dns"]).len() > added,
        resolver: resolver(network),
    };
    let mut settings = json!({"Links": asked["Links"], "DriverOpts": asked["DriverOpts"]});
    object(&mut settings, "DriverOpts")[ATTACHMENT_OPTION] = json!(wish).to_string().into();
    Ok(json!({"Container": id, "EndpointConfig": settings}))
}

/// The networks of the cluster that an inspected container is on: the engine's name of each, and
/// its endpoint.
pub(super) fn endpoints(container: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let networks = container.pointer(NETWORKS).and_then(Value::as_object);
    let networks = networks.into_iter().flatten();
    networks.filter(|(name, _)| read_attached_network_name(name).is_some())
}

/// What was asked for an endpoint.
pub(super) fn wish(endpoint: &Value) -> Option<Wish> {
    serde_json::from_str(endpoint["DriverOpts"][ATTACHMENT_OPTION].as_str()?).ok()
}

/// Whether a name, an id or its beginning means the network that an engine calls so.
pub(super) fn means(wanted: &str, of_engine: &str) -> bool {
    let is_it = |(name, id): (&str, types::NetworkId)| {
        name == wanted
            || (wanted.len() >= overlay::SHORT_ID_LEN && id.to_string().starts_with(wanted))
    };
    read_attached_network_name(of_engine).is_some_and(is_it)
}

/// Whether [`show`] may change anything in this JSON. Most lists need not be parsed.
pub(super) fn may_differ(json: &[u8]) -> bool {
    let marks = [overlay::ATTACHED_SUFFIX, LABEL_SERVERS];
    str::from_utf8(json).is_ok_and(|json| marks.iter().any(|mark| json.contains(mark)))
}

/// Makes an inspection or a row of a list say what its client asked for.
pub(super) fn show(container: &mut Value) {
    let added = added_servers(container).len();
    if let Some(Value::Array(servers)) = container.pointer_mut(DNS) {
        servers.drain(..added);
    }
    for labels in ["/Labels", "/Config/Labels"] {
        remove(container.pointer_mut(labels), LABEL_SERVERS);
    }
    if let Some(mode) = container.pointer_mut(MODE)
        && let Some((name, _)) = read_attached_network_name(text(mode))
    {
        *mode = name.to_owned().into();
    }
    let is_new = container["State"]["Status"] == "created";
    let ours: Vec<_> = endpoints(container).map(|(name, _)| name.clone()).collect();
    let Some(Value::Object(networks)) = container.pointer_mut(NETWORKS) else {
        return;
    };
    for (of_engine, (name, id)) in ours
        .iter()
        .filter_map(|n| Some((n, read_attached_network_name(n)?)))
    {
        // The engine may have a network of that name itself.
        if !networks.contains_key(name)
            && let Some(mut endpoint) = networks.shift_remove(of_engine).filter(Value::is_object)
        {
            endpoint["NetworkID"] = id.to_string().into();
            show_wish(&mut endpoint, is_new);
            networks.insert(name.to_owned(), endpoint);
        }
    }
}

/// Our own `connect` gave a new container its short id as an alias. Compose would take that for a
/// sign that it has connected it already, and leave `compose run` the service's alias.
fn show_wish(endpoint: &mut Value, is_new: bool) {
    let Some(wish) = wish(endpoint) else { return };
    remove(endpoint.get_mut("DriverOpts"), ATTACHMENT_OPTION);
    let mut aliases = wish.aliases;
    let mut of_engine = texts(&endpoint["Aliases"]);
    of_engine.retain(|alias| !is_new && !aliases.contains(alias));
    aliases.extend(of_engine);
    endpoint["Aliases"] = aliases.into();
    if let Some(address) = wish.address {
        endpoint["IPAMConfig"] = json!({"IPv4Address": address});
    }
}

/// The query of a list, if it filters by networks: with the engine's names for them added.
pub(super) fn filter(query: &str, known: &TaskNetworks) -> Option<String> {
    let mut pairs: Vec<_> = form_urlencoded::parse(query.as_bytes())
        .into_owned()
        .collect();
    let (_, given) = pairs.iter_mut().find(|(key, _)| key == "filters")?;
    let mut filters: Value = serde_json::from_str(given).ok()?;
    let networks = filters.get_mut("network")?;
    let wanted = match &*networks {
        Value::Object(set) => set.keys().cloned().collect(),
        list => texts(list),
    };
    for name in wanted.iter().flat_map(|wanted| known.meant(wanted)) {
        match networks {
            Value::Object(set) => _ = set.insert(name.to_owned(), true.into()),
            Value::Array(list) => list.push(name.into()),
            _ => {}
        }
    }
    *given = filters.to_string();
    let mut query = form_urlencoded::Serializer::new(String::new());
    Some(query.extend_pairs(pairs).finish())
}

#[cfg(test)]
pub(super) mod tests {
    use types::network::{IpamConfig, IpamOptions};
    use types::{Annotations, Meta, NetworkId, NetworkSpec};

    use super::*;

    pub(in crate::attach) fn network(name: &str, gateway: &str) -> Network {
        let config = IpamConfig {
            gateway: gateway.to_owned(),
            ..IpamConfig::default()
        };
        Network {
            id: NetworkId::MAX,
            meta: Meta::default(),
            spec: NetworkSpec {
                annotations: Annotations::named(name),
                ..NetworkSpec::default()
            },
            driver_state: None,
            ipam: Some(IpamOptions {
                driver: None,
                configs: vec![config],
            }),
            pending_delete: false,
        }
    }

    #[test]
    fn a_client_is_shown_what_it_asked_for_and_the_engine_has_no_alias() {
        let front = network("front", "10.9.0.1");
        let asked = json!({"Aliases": ["db"], "IPAMConfig": {"IPv4Address": "10.9.0.7"}});
        let host = json!({"NetworkMode": "front", "Dns": ["192.0.2.53"]});
        let mut body =
            json!({"HostConfig": host, "NetworkingConfig": {"EndpointsConfig": {"front": asked}}});
        assert_eq!(named(&body), ["front"]);
        assert_eq!(take_endpoint(&mut body, "front", &front), asked);
        ask_for_names(&mut body, &front, &[[192, 0, 2, 1].into()]);
        assert_eq!(body["HostConfig"]["Dns"], json!(["10.9.0.1", "192.0.2.53"]));
        let config = json!({"Labels": body["Labels"]});
        let mut made = json!({"Id": "c1", "Config": config, "HostConfig": body["HostConfig"]});
        let mut settings = connection(&made, &front, &asked).unwrap()["EndpointConfig"].take();
        assert!(settings["Aliases"].is_null() && wish(&settings).unwrap().has_nameservers);
        settings["Aliases"] = json!(["c1"]);
        made["State"]["Status"] = "created".into();
        made["NetworkSettings"]["Networks"][attached_network_name(&front)] = settings;
        assert!(may_differ(made.to_string().as_bytes()));
        show(&mut made);
        assert_eq!(made["HostConfig"], host);
        assert_eq!(made["Config"]["Labels"], json!({}));
        let shown = &made["NetworkSettings"]["Networks"]["front"];
        assert_eq!(shown["NetworkID"], front.id.to_string());
        assert!(
            ["Aliases", "IPAMConfig"]
                .iter()
                .all(|key| shown[key] == asked[key])
        );
    }

    #[test]
    fn bodies_of_any_shape_name_no_network_or_are_rewritten() {
        let front = network("front", "10.9.0.1");
        for odd in [json!(7), json!([]), json!("front"), Value::Null] {
            assert_eq!(named(&odd), [""; 0]);
            let endpoints = json!({"EndpointsConfig": {"front": odd}});
            let mut body = json!({"HostConfig": odd, "Labels": odd, "NetworkingConfig": endpoints});
            let asked = take_endpoint(&mut body, "front", &front);
            ask_for_names(&mut body, &front, &[]);
            connection(&json!({}), &front, &asked).unwrap();
            connection(&json!({}), &front, &json!({"DriverOpts": odd})).unwrap();
        }
        assert!(address(&json!({"IPAMConfig": {"IPv4Address": "ten"}})).is_err());
    }
}
