//! Updates the DNS servers of a container whose networks changed after its creation. The engine has
//! no API for that, so the `resolv.conf` of the running container is edited.

use std::fs::File;
use std::io::{self, Read};

use bollard::errors::Error;
use bollard::query_parameters::ListContainersOptions;
use serde_json::Value;

use super::rewrite::{self, LABEL_SERVERS, text, texts};
use super::{Proxy, endpoints_of, id_of};
use crate::engine::ApiVersion;
use crate::quirks::API_FORWARDS_WITHOUT_GATEWAY;

/// The address of the engine's embedded DNS server.
const EMBEDDED_DNS: &str = "127.0.0.11";

/// The maximum number of bytes to read, because the container can write to the file.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Returns the DNS servers that an inspected container should use, in order.
fn servers(container: &Value, api: ApiVersion) -> Vec<String> {
    let requests: Vec<_> = rewrite::endpoints(container)
        .filter_map(|(_, endpoint)| rewrite::attachment_request(endpoint))
        .collect();
    let is_internal = !requests.is_empty() && requests.iter().all(|request| request.is_internal);

    let mut servers: Vec<_> = requests.into_iter().map(|request| request.resolver).collect();
    match rewrite::added_servers(container).first() {
        // The embedded server may forward nothing. Unlike a task, such a container gets no nominal
        // gateway, because that would displace the real one of a network that it joins later.
        _ if is_internal && api < API_FORWARDS_WITHOUT_GATEWAY => servers.truncate(1),
        // The embedded server already forwards to a network that is still connected.
        Some(first) if servers.iter().any(|server| server == first) => servers.clear(),
        // The engine would wait for a server that is now unreachable.
        Some(_) => {
            servers.truncate(1);
            servers.extend(texts(&container["HostConfig"]["Dns"]).into_iter().nth(1));
        }
        // The container was created without a cluster network. One cluster server is enough.
        None => servers.truncate(1),
    }
    servers.push(EMBEDDED_DNS.to_owned());
    servers
}

/// Returns the file with these servers, or `None` if it is up to date or does not list the embedded
/// server.
fn with_servers(file: &str, servers: &[String]) -> Option<String> {
    let server = |line: &str| Some(line.strip_prefix("nameserver")?.trim().to_owned());
    let listed: Vec<_> = file.lines().filter_map(server).collect();
    let embedded_index = listed.iter().position(|server| server == EMBEDDED_DNS)?;
    if listed[..=embedded_index] == *servers {
        return None;
    }

    let server_lines = servers
        .iter()
        .chain(&listed[embedded_index + 1..])
        .map(|server| format!("nameserver {server}\n"));
    let rest = file.lines().filter(|line| server(line).is_none());
    Some(server_lines.chain(rest.map(|line| format!("{line}\n"))).collect())
}

/// Writes the file in place, because it is bind-mounted.
fn write(path: &str, servers: &[String]) -> io::Result<()> {
    let mut file = String::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_string(&mut file)?;
    with_servers(&file, servers).map_or(Ok(()), |file| std::fs::write(path, file))
}

/// Points a container at the DNS server of a network that it is connected to.
pub(super) async fn update(proxy: &Proxy, id: &str) {
    let Ok(container) = proxy.inspect(id).await else {
        return;
    };
    let path = text(&container["ResolvConfPath"]);
    // A file at any other path belongs to the user or to another container.
    if container["State"]["Running"] == true
        && path.ends_with(&format!("/{id}/resolv.conf"))
        && let Err(error) = write(path, &servers(&container, proxy.engine.api()))
    {
        tracing::warn!(%error, container = id, "names of the cluster do not resolve in it");
    }
}

/// Updates all running containers that are on a cluster network or were created on one.
pub(super) async fn update_all(proxy: &Proxy) -> Result<(), Error> {
    let docker = proxy.engine.docker();
    for row in docker.list_containers(None::<ListContainersOptions>).await? {
        let mut labels = row.labels.iter();
        if labels.any(|l| l.contains_key(LABEL_SERVERS)) || endpoints_of(&row).next().is_some() {
            update(proxy, id_of(&row)).await;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::attach::rewrite::tests::network;

    #[test]
    fn uses_the_dns_server_of_a_connected_network() {
        let (front, back) = (network("front", "10.9.0.1"), network("back", "10.8.0.1"));
        let mut internal = network("internal", "10.7.0.1");
        internal.spec.internal = true;
        let asks = |made_on: Option<_>, now_on: Option<_>| {
            let mut body = json!({});
            if let Some(network) = made_on {
                rewrite::add_cluster_dns(&mut body, network, &[[192, 0, 2, 1].into()]);
            }
            let mut container =
                json!({"Config": {"Labels": body["Labels"]}, "HostConfig": body["HostConfig"]});
            if let Some(network) = now_on {
                let mut requested =
                    rewrite::connect_body(&container, network, &Value::Null).unwrap();
                let name = overlay::attached_network_name(network);
                container["NetworkSettings"]["Networks"][name] = requested["EndpointConfig"].take();
            }
            servers(&container, crate::engine::API_MIN).join(" ")
        };
        assert_eq!(asks(Some(&front), Some(&front)), EMBEDDED_DNS);
        assert_eq!(asks(None, None), EMBEDDED_DNS);
        assert_eq!(asks(None, Some(&back)), "10.8.0.1 127.0.0.11");
        assert_eq!(asks(Some(&front), Some(&back)), "10.8.0.1 192.0.2.1 127.0.0.11");
        assert_eq!(asks(Some(&front), None), "192.0.2.1 127.0.0.11");
        assert_eq!(asks(Some(&internal), Some(&internal)), "10.7.0.1 127.0.0.11");
    }

    #[test]
    fn replaces_only_the_servers_before_the_embedded_dns_server() {
        let file = "nameserver 127.0.0.11\nnameserver fd00::1\noptions ndots:0\n";
        let servers = ["10.8.0.1", EMBEDDED_DNS].map(str::to_owned);
        let with = with_servers(file, &servers).unwrap();
        assert_eq!(with, format!("nameserver 10.8.0.1\n{file}"));
        assert_eq!(with_servers(&with, &servers), None);
        assert_eq!(with_servers(&with, &servers[1..]).unwrap(), file);
        assert_eq!(with_servers("nameserver 192.0.2.1\n", &servers), None);
    }
}
