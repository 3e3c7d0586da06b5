//! The calls of the Hetzner Cloud API that move a Floating IP.
//!
//! Paths, fields and error codes are those of Hetzner's own client, `hcloud-go`.

use std::net::IpAddr;
use std::time::Duration;

use http::Method;
use monitoring::webhook::DeliveryError;
use serde_json::{Value, json};
use tokio::time::sleep;
use types::ingress::address::Provider;

use crate::external_url::{Url, unanswered};

const API_URL: &str = "https://api.hetzner.cloud/v1";

/// The page size that the API allows at most, and the number of pages that are read.
const PER_PAGE: u32 = 50;
const PAGES_MAX: usize = 40;

const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// How often an unfinished action is polled. The caller's timeout ends the wait.
const POLL_PERIOD: Duration = Duration::from_millis(500);

type Result<T> = std::result::Result<T, DeliveryError>;

/// A client for one project.
pub(super) struct Hetzner {
    url: Url,
    token: String,
}

/// A Floating IP, and the server to which it is assigned.
pub(super) struct FloatingIp {
    id: u64,
    pub(super) server: Option<u64>,
}

/// The servers of a project.
pub(super) struct Servers(Vec<Value>);

impl Hetzner {
    pub(super) fn new(provider: &Provider, token: Option<String>) -> Result<Self> {
        let url = if provider.url.is_empty() { API_URL } else { &provider.url };
        Ok(Self { url: url.parse().map_err(unanswered)?, token: token.unwrap_or_default() })
    }

    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value> {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let unreachable = |error| unanswered(format!("cannot reach Hetzner Cloud: {error}"));
        let sent = Box::pin(self.url.send(method, path, Some(&self.token), body));
        let (head, body) = sent.await.map_err(unreachable)?.into_parts();
        let bytes = https_client::read_body(body, RESPONSE_BYTES_MAX).await.map_err(unreachable)?;

        let json = serde_json::from_slice::<Value>(&bytes);
        if head.status.is_success() {
            return json.map_err(|_| unexpected());
        }

        let explanation = self.explain(&json.unwrap_or_default()["error"]);
        Err(DeliveryError {
            message: format!("Hetzner Cloud answered {}{explanation}", head.status),
            status: Some(head.status.as_u16()),
            retry_after: https_client::retry_after(&head.headers),
        })
    }

    /// Describes an error object of the API, after a colon. Its text may quote the token.
    fn explain(&self, error: &Value) -> String {
        let text = match (error["code"].as_str(), error["message"].as_str()) {
            (Some("unauthorized"), _) => "the token is invalid or was revoked",
            (Some("token_readonly"), _) => "the token needs the permission Read & Write",
            (_, Some(message)) => message,
            (_, None) => return String::new(),
        };
        let printable = text.replace(&self.token, "(hidden)").replace(char::is_control, " ");
        format!(": {printable:.200}")
    }

    /// Reads all pages of a collection.
    async fn list(&self, collection: &str) -> Result<Vec<Value>> {
        let mut items = Vec::new();
        let mut page = 1;
        for _ in 0..PAGES_MAX {
            let path = format!("/{collection}?page={page}&per_page={PER_PAGE}");
            let body = self.call(Method::GET, &path, None).await?;
            items.extend_from_slice(body[collection].as_array().ok_or_else(unexpected)?);
            match body["meta"]["pagination"]["next_page"].as_u64() {
                Some(next @ 1..) => page = next,
                _ => return Ok(items),
            }
        }

        Err(unanswered(format!(
            "the list of {collection} at Hetzner Cloud has more than {PAGES_MAX} pages"
        )))
    }

    /// Finds the Floating IP that is this address or, for IPv6, contains it.
    pub(super) async fn floating_ip(&self, address: IpAddr) -> Result<FloatingIp> {
        let items = self.list("floating_ips").await?;
        let Some(found) = items.iter().find(|item| covers(&item["ip"], address)) else {
            return Err(unanswered(format!(
                "the token's project at Hetzner Cloud has no Floating IP {address}"
            )));
        };
        if found["blocked"] == true {
            let text = format!("Hetzner Cloud has blocked the Floating IP {address}");
            return Err(unanswered(text));
        }

        Ok(FloatingIp {
            id: found["id"].as_u64().ok_or_else(unexpected)?,
            server: found["server"].as_u64(),
        })
    }

    pub(super) async fn servers(&self) -> Result<Servers> {
        self.list("servers").await.map(Servers)
    }

    /// Sends an update without fields, which changes nothing but fails with a read-only token.
    pub(super) async fn check_write(&self, ip: &FloatingIp) -> Result<()> {
        let path = format!("/floating_ips/{}", ip.id);
        self.call(Method::PUT, &path, Some(json!({}))).await.map(drop)
    }

    /// Assigns a Floating IP to a server, and waits until that action has finished.
    pub(super) async fn assign(&self, ip: &FloatingIp, server: u64) -> Result<()> {
        let path = format!("/floating_ips/{}/actions/assign", ip.id);
        let request = Some(json!({ "server": server }));
        let mut body = self.call(Method::POST, &path, request).await?;

        loop {
            let action = &body["action"];
            let path = match (action["status"].as_str(), action["id"].as_u64()) {
                (Some("success"), _) => return Ok(()),
                (Some("running"), Some(id)) => format!("/actions/{id}"),
                (Some("error"), _) => {
                    let why = self.explain(&action["error"]);
                    let text = format!("Hetzner Cloud could not assign the Floating IP{why}");
                    return Err(unanswered(text));
                }
                _ => return Err(unexpected()),
            };

            sleep(POLL_PERIOD).await;
            body = self.call(Method::GET, &path, None).await?;
        }
    }
}

fn unexpected() -> DeliveryError {
    unanswered("the response of Hetzner Cloud has an unexpected format".to_owned())
}

/// Returns whether a field is this address, or an IPv6 network that contains it.
fn covers(field: &Value, address: IpAddr) -> bool {
    let text = field.as_str().unwrap_or_default();
    let (network, length) = text.split_once('/').unwrap_or((text, "128"));
    match (network.parse(), address, length.parse::<u32>()) {
        (Ok(IpAddr::V6(network)), IpAddr::V6(address), Ok(length)) => {
            // The leading zeros of the XOR are the bits of the common prefix.
            (network.to_bits() ^ address.to_bits()).leading_zeros() >= length
        }
        (network, ..) => network == Ok(address),
    }
}

impl Servers {
    /// Returns the server that has one of a node's addresses. Private networks may overlap, so a
    /// private address counts only if no other server has it.
    pub(super) fn find(&self, addresses: &[IpAddr]) -> Option<u64> {
        let is_node_address =
            |field: &Value| addresses.iter().any(|address| covers(field, *address));
        let matches_public = |server: &&Value| {
            let families = ["ipv4", "ipv6"].map(|family| &server["public_net"][family]["ip"]);
            families.into_iter().any(is_node_address)
        };
        let matches_private = |server: &&Value| {
            let mut networks = server["private_net"].as_array().into_iter().flatten();
            networks.any(|network| is_node_address(&network["ip"]))
        };

        let mut private = self.0.iter().filter(matches_private);
        let only_private = match (private.next(), private.next()) {
            (Some(server), None) => Some(server),
            _ => None,
        };
        self.0.iter().find(matches_public).or(only_private)?["id"].as_u64()
    }

    /// Returns the name of a server, unless it is switched off.
    pub(super) fn name_if_running(&self, id: u64) -> Option<&str> {
        let server = self.0.iter().find(|server| server["id"] == id)?;
        if server["status"] == "off" {
            return None;
        }
        server["name"].as_str()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_found_by_a_public_address_or_an_unambiguous_private_one() {
        let server = |id: u64, private: &[&str]| {
            let private: Vec<_> = private.iter().map(|ip| json!({ "ip": ip })).collect();
            json!({"id": id, "private_net": private, "public_net": {
                "ipv4": {"ip": format!("192.0.2.{id}")},
                "ipv6": {"ip": format!("2001:db8:0:{id}::/64")},
            }})
        };
        let without_public = json!({"id": 3, "public_net": {"ipv4": null, "ipv6": null}});
        let servers = Servers(vec![
            without_public,
            server(1, &["10.0.0.2"]),
            server(2, &["10.0.0.2", "10.1.0.2"]),
        ]);
        let find = |all: &[&str]| {
            servers.find(&all.iter().map(|ip| ip.parse().unwrap()).collect::<Vec<_>>())
        };
        assert_eq!(find(&["10.0.0.2", "192.0.2.2"]), Some(2));
        assert_eq!(find(&["2001:db8:0:1::1"]), Some(1));
        assert_eq!(find(&["10.1.0.2"]), Some(2));
        assert_eq!(find(&["10.0.0.2"]), None);
        assert_eq!(find(&["2001:db8:0:3::1", "192.0.2.3"]), None);
    }
}
