//! Pure functions that rewrite the JSON of client requests and engine responses.
//!
//! Aliases are hidden from the engine, which would otherwise resolve them to its local containers
//! without asking the cluster. Addresses are hidden because its networks have no IPAM.

use std::net::IpAddr;

use dataplane::ATTACHMENT_OPTION;
use overlay::{attached_network_name, read_attached_network_name};
use serde_json::{Map, Value, json};
use types::Network;
use types::network::NODE_NETWORKS;
use types::network::SYSCTLS_OPTION;

use super::AttachmentRequest;
use super::task_networks::TaskNetworks;

/// The container label that lists the DNS servers which the proxy added, the cluster's first.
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

/// Returns the object under `key`, replacing any other value with an empty object.
fn object<'a>(parent: &'a mut Value, key: &str) -> &'a mut Value {
    if !parent[key].is_object() {
        parent[key] = json!({});
    }
    &mut parent[key]
}

fn remove(parent: Option<&mut Value>, key: &str) -> Option<Value> {
    parent?.as_object_mut()?.shift_remove(key)
}

/// Whether a name can refer to a cluster network.
pub(super) fn may_be_cluster_network(name: &str) -> bool {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
    !["", "default"].contains(&name) && !NODE_NETWORKS.contains(&name) && name.bytes().all(is_plain)
}

/// The networks that the body of `containers/create` names, the container's main one first.
pub(super) fn network_names(body: &Value) -> Vec<String> {
    let mode = body.pointer(MODE).map_or("", text);
    let endpoints = body.pointer(ENDPOINTS).and_then(Value::as_object);
    let others =
        endpoints.into_iter().flat_map(Map::keys).map(String::as_str).filter(|name| *name != mode);

    [mode]
        .into_iter()
        .chain(others)
        .filter(|name| may_be_cluster_network(name))
        .map(str::to_owned)
        .collect()
}

/// Replaces a network's name with its name in the engine in the body of `containers/create`.
/// Removes and returns the endpoint settings, which can be applied only once the container has an
/// ID.
pub(super) fn take_endpoint(body: &mut Value, name: &str, network: &Network) -> Value {
    let engine_name = attached_network_name(network);
    if let Some(mode) = body.pointer_mut(MODE).filter(|mode| *mode == name) {
        *mode = engine_name.as_str().into();
    }

    let requested = remove(body.pointer_mut(ENDPOINTS), name);
    if requested.is_some()
        && let Some(endpoints) = body.pointer_mut(ENDPOINTS)
    {
        endpoints[engine_name] = json!({});
    }
    requested.unwrap_or_default()
}

/// Adds the cluster's DNS server to a new container. The container's own servers follow, or else
/// those of the node, as they would without a cluster.
pub(super) fn add_cluster_dns(body: &mut Value, network: &Network, of_node: &[IpAddr]) {
    let own = body.pointer(DNS).map(texts).unwrap_or_default();
    let of_node = of_node.iter().filter(|ip| own.is_empty() && ip.is_ipv4() && !ip.is_loopback());
    let mut servers = vec![resolver(network)];
    servers.extend(of_node.map(ToString::to_string));
    object(body, "Labels")[LABEL_SERVERS] = servers.join(",").into();
    servers.extend(own);
    object(body, "HostConfig")["Dns"] = servers.into();
}

/// Adds the [search domains](crate::dns_search) that a new container on these networks needs.
pub(super) fn add_search_domains(body: &mut Value, networks: &[&str], resolv_conf: &str) {
    let host = object(body, "HostConfig");
    let given = |key| host.get(key).map(texts).unwrap_or_default();
    let search = given("DnsSearch");
    let options = given("DnsOptions");

    if let Some(domains) = crate::dns_search::domains(networks, &search, &options, resolv_conf) {
        host["DnsSearch"] = domains.into();
    }
}

/// Leaves one endpoint in the body of `containers/create`, for an engine that accepts only one.
/// Returns the removed endpoints on local networks. All are connected afterwards.
pub(super) fn keep_one_endpoint(body: &mut Value) -> Vec<(String, Value)> {
    let mode = body.pointer(MODE).map_or("", text).to_owned();
    let Some(Value::Object(endpoints)) = body.pointer_mut(ENDPOINTS) else {
        return Vec::new();
    };
    let first = endpoints.keys().next().cloned().unwrap_or_default();
    let kept = if endpoints.contains_key(&mode) { mode } else { first };
    let (kept, mut others): (Vec<_>, Vec<_>) =
        std::mem::take(endpoints).into_iter().partition(|(name, _)| *name == kept);
    endpoints.extend(kept);
    others.retain(|(name, _)| read_attached_network_name(name).is_none());
    others
}

/// Returns the requested endpoint settings, with the driver options that the engine derived from
/// the container's sysctls.
pub(super) fn with_engine_options(requested: &Value, created: &Value) -> Value {
    let mut requested =
        Some(requested.clone()).filter(Value::is_object).unwrap_or_else(|| json!({}));
    if let Some(moved) = created["DriverOpts"][SYSCTLS_OPTION].as_str() {
        let own = text(&requested["DriverOpts"][SYSCTLS_OPTION]);
        let all = [own, moved].join(",").trim_matches(',').to_owned();
        object(&mut requested, "DriverOpts")[SYSCTLS_OPTION] = all.into();
    }
    requested
}

/// Returns the address of a network's DNS server, which is its gateway.
fn resolver(network: &Network) -> String {
    let subnet = network.subnet();
    subnet.map(|s| s.gateway.clone()).unwrap_or_default()
}

/// Returns the DNS servers that [`add_cluster_dns`] added to an inspected container.
pub(super) fn added_servers(container: &Value) -> Vec<&str> {
    let label = container["Config"]["Labels"][LABEL_SERVERS].as_str();
    let dns = &container["HostConfig"]["Dns"];

    // The label alone is not reliable: an image that was committed from a container inherits it.
    label
        .into_iter()
        .flat_map(|label| label.split(','))
        .enumerate()
        .take_while(|(index, server)| dns[*index] == *server)
        .map(|(_, server)| server)
        .collect()
}

/// Returns the static address that the settings of an endpoint request.
///
/// # Errors
/// If the settings request something that cluster networks do not support.
pub(super) fn address(requested: &Value) -> Result<Option<std::net::Ipv4Addr>, String> {
    let ipam = &requested["IPAMConfig"];
    if !text(&ipam["IPv6Address"]).is_empty() || !texts(&ipam["LinkLocalIPs"]).is_empty() {
        return Err("on networks of the cluster a container has one IPv4 address".to_owned());
    }
    // Tools that clone a container pass the MAC address that it was assigned.
    let mac = text(&requested["MacAddress"]);
    if !mac.is_empty() && !mac.starts_with(dataplane::MAC_PREFIX) {
        return Err(dataplane::NO_OWN_MAC.to_owned());
    }
    let given = Some(text(&ipam["IPv4Address"])).filter(|given| !given.is_empty());
    let read = |given: &str| given.parse().map_err(|_| format!("invalid IPv4 address: {given}"));
    given.map(read).transpose()
}

/// The body of `networks/…/connect` for an inspected container.
///
/// # Errors
/// As [`address`].
pub(super) fn connect_body(
    container: &Value,
    network: &Network,
    requested: &Value,
) -> Result<Value, String> {
    let id = text(&container["Id"]);
    let hostname = text(&container["Config"]["Hostname"]);
    let added = added_servers(container).len();
    let is_short_id = hostname.len() == overlay::SHORT_ID_LEN && id.starts_with(hostname);

    let request = AttachmentRequest {
        network: network.id.to_string(),
        container: id.to_owned(),
        name: text(&container["Name"]).trim_start_matches('/').to_owned(),
        aliases: texts(&requested["Aliases"]),
        address: address(requested)?,
        hostname: if is_short_id { "" } else { hostname }.to_owned(),
        has_nameservers: added == 0 || texts(&container["HostConfig"]["Dns"]).len() > added,
        resolver: resolver(network),
        is_internal: network.spec.internal,
    };

    let mut settings = json!({"Links": requested["Links"], "DriverOpts": requested["DriverOpts"]});
    object(&mut settings, "DriverOpts")[ATTACHMENT_OPTION] = json!(request).to_string().into();
    Ok(json!({"Container": id, "EndpointConfig": settings}))
}

/// Returns the endpoints of an inspected container on cluster networks, each with the network's
/// name in the engine.
pub(super) fn endpoints(container: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let networks = container.pointer(NETWORKS).and_then(Value::as_object);
    networks.into_iter().flatten().filter(|(name, _)| read_attached_network_name(name).is_some())
}

/// Returns the attachment request that is stored in an endpoint.
pub(super) fn attachment_request(endpoint: &Value) -> Option<AttachmentRequest> {
    serde_json::from_str(endpoint["DriverOpts"][ATTACHMENT_OPTION].as_str()?).ok()
}

/// Whether `wanted`, a name, ID or ID prefix, refers to the network with this name in the engine.
pub(super) fn matches_network(wanted: &str, engine_name: &str) -> bool {
    let is_match = |(name, id): (&str, types::NetworkId)| {
        name == wanted
            || (wanted.len() >= overlay::SHORT_ID_LEN && id.to_string().starts_with(wanted))
    };
    read_attached_network_name(engine_name).is_some_and(is_match)
}

/// Whether [`restore_client_view`] may change this JSON. Most lists need not be parsed.
pub(super) fn may_differ(json: &[u8]) -> bool {
    let marks = [overlay::ATTACHED_SUFFIX, LABEL_SERVERS];
    str::from_utf8(json).is_ok_and(|json| marks.iter().any(|mark| json.contains(mark)))
}

/// Undoes the proxy's changes in an inspection or a list row, so that the client sees what it
/// requested.
pub(super) fn restore_client_view(container: &mut Value) {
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
    let engine_names: Vec<_> = endpoints(container).map(|(name, _)| name.clone()).collect();
    let Some(Value::Object(networks)) = container.pointer_mut(NETWORKS) else {
        return;
    };
    for engine_name in &engine_names {
        let Some((name, id)) = read_attached_network_name(engine_name) else {
            continue;
        };

        // The engine may have a network of that name itself.
        if !networks.contains_key(name)
            && let Some(mut endpoint) = networks.shift_remove(engine_name).filter(Value::is_object)
        {
            endpoint["NetworkID"] = id.to_string().into();
            restore_endpoint_view(&mut endpoint, is_new);
            networks.insert(name.to_owned(), endpoint);
        }
    }
}

/// Restores the requested aliases and address of an endpoint.
///
/// The proxy's `connect` gives a new container its short ID as an alias, which is hidden here.
/// Compose would conclude that it has already connected the container, and `compose run` would keep
/// the service's alias.
fn restore_endpoint_view(endpoint: &mut Value, is_new: bool) {
    let Some(request) = attachment_request(endpoint) else {
        return;
    };
    remove(endpoint.get_mut("DriverOpts"), ATTACHMENT_OPTION);
    let mut aliases = request.aliases;
    let mut engine_aliases = texts(&endpoint["Aliases"]);
    engine_aliases.retain(|alias| !is_new && !aliases.contains(alias));
    aliases.extend(engine_aliases);
    endpoint["Aliases"] = aliases.into();
    if let Some(address) = request.address {
        endpoint["IPAMConfig"] = json!({"IPv4Address": address});
    }
}

/// Adds the engine's network names to the `network` filter of a query. Returns `None` if it has no
/// such filter.
pub(super) fn filter(query: &str, known: &TaskNetworks) -> Option<String> {
    let mut pairs: Vec<_> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    let (_, given) = pairs.iter_mut().find(|(key, _)| key == "filters")?;
    let mut filters: Value = serde_json::from_str(given).ok()?;
    let networks = filters.get_mut("network")?;
    let wanted = match &*networks {
        Value::Object(set) => set.keys().cloned().collect(),
        list => texts(list),
    };
    for name in wanted.iter().flat_map(|wanted| known.matching(wanted)) {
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
        let config = IpamConfig { gateway: gateway.to_owned(), ..IpamConfig::default() };
        Network {
            id: NetworkId::MAX,
            meta: Meta::default(),
            spec: NetworkSpec { annotations: Annotations::named(name), ..NetworkSpec::default() },
            driver_state: None,
            ipam: Some(IpamOptions { driver: None, configs: vec![config] }),
            pending_delete: false,
        }
    }

    #[test]
    fn hides_aliases_from_the_engine_and_restores_them_for_the_client() {
        let front = network("front", "10.9.0.1");
        let requested = json!({"Aliases": ["db"], "IPAMConfig": {"IPv4Address": "10.9.0.7"}});
        let host = json!({"NetworkMode": "front", "Dns": ["192.0.2.53"]});
        let networking = json!({"EndpointsConfig": {"front": requested}});
        let mut body = json!({"HostConfig": host, "NetworkingConfig": networking});
        assert_eq!(network_names(&body), ["front"]);
        assert_eq!(take_endpoint(&mut body, "front", &front), requested);
        add_cluster_dns(&mut body, &front, &[[192, 0, 2, 1].into()]);
        assert_eq!(body["HostConfig"]["Dns"], json!(["10.9.0.1", "192.0.2.53"]));
        let config = json!({"Labels": body["Labels"]});
        let mut created = json!({"Id": "c1", "Config": config, "HostConfig": body["HostConfig"]});
        let mut settings =
            connect_body(&created, &front, &requested).unwrap()["EndpointConfig"].take();
        assert!(
            settings["Aliases"].is_null() && attachment_request(&settings).unwrap().has_nameservers
        );
        settings["Aliases"] = json!(["c1"]);
        created["State"]["Status"] = "created".into();
        created["NetworkSettings"]["Networks"][attached_network_name(&front)] = settings;
        assert!(may_differ(created.to_string().as_bytes()));
        restore_client_view(&mut created);
        assert_eq!(created["HostConfig"], host);
        assert_eq!(created["Config"]["Labels"], json!({}));
        let shown = &created["NetworkSettings"]["Networks"]["front"];
        assert_eq!(shown["NetworkID"], front.id.to_string());
        assert!(["Aliases", "IPAMConfig"].iter().all(|key| shown[key] == requested[key]));
    }

    #[test]
    fn tolerates_malformed_request_bodies() {
        let front = network("front", "10.9.0.1");
        for odd in [json!(7), json!([]), json!("front"), Value::Null] {
            assert_eq!(network_names(&odd), [""; 0]);
            let endpoints = json!({"EndpointsConfig": {"front": odd}});
            let mut body = json!({"HostConfig": odd, "Labels": odd, "NetworkingConfig": endpoints});
            let requested = take_endpoint(&mut body, "front", &front);
            add_cluster_dns(&mut body, &front, &[]);
            connect_body(&json!({}), &front, &requested).unwrap();
            connect_body(&json!({}), &front, &json!({"DriverOpts": odd})).unwrap();
        }
        assert!(address(&json!({"IPAMConfig": {"IPv4Address": "ten"}})).is_err());
    }
}
