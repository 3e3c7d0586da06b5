//! The routing table of one proxy.
//!
//! Programs of different releases exchange it as JSON, so every new field must have a default.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use types::route::middleware::{URL, value_of};

use crate::network;
use crate::route_options::RouteOptions;
use crate::server_url::{ClusterPorts, Url};

/// Everything that the proxy of one node needs to know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The ID of this node.
    pub node: String,
    /// The proxies of the cluster, by node ID.
    pub peers: BTreeMap<String, Peer>,
    /// The routed tasks of this node, by task ID.
    pub tasks: BTreeMap<String, LocalTask>,
    /// Present on entry nodes only, because it holds private keys.
    pub entry: Option<Entry>,
}

/// The proxy of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Where it accepts requests from other proxies.
    pub address: SocketAddr,
    /// SHA-256 of its certificate, in hexadecimal.
    pub fingerprint: String,
    /// Whether it may send requests to other proxies.
    pub is_entry: bool,
    /// More addresses that may lead to it. Its fingerprint tells whether one does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_addresses: Vec<SocketAddr>,
    /// Its node's address inside WireGuard, if it also accepts requests there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel_address: Option<Ipv4Addr>,
    /// Its HTTPS port outside its node's NAT, if it also accepts requests there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_address: Option<SocketAddr>,
    /// Whether it should answer. Entry proxies check such a proxy, and report it if it does not.
    #[serde(default)]
    pub is_expected: bool,
}

/// A routed task of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalTask {
    /// The ID of its container.
    pub container: String,
    /// The ID of its process.
    pub pid: i32,
    /// The ports that routes lead to. No other port can be reached through the proxy.
    pub ports: BTreeSet<u16>,
    /// Whether a drain ends its idle event streams and tunnels instead of waiting for them.
    #[serde(default)]
    pub ends_idle_streams: bool,
}

/// What an entry node serves to clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The port for HTTP.
    pub http_port: u16,
    /// The port for HTTPS.
    pub https_port: u16,
    /// Networks whose `X-Forwarded-*` headers are trusted, each with its prefix length.
    pub trusted_proxies: Vec<(IpAddr, u8)>,
    /// The thumbprint of the ACME account; empty if there is none.
    pub thumbprint: String,
    /// The routes.
    #[serde(deserialize_with = "crate::previous::unwrap_routes")]
    pub routes: Vec<Route>,
    /// Shared routes of stacks in maintenance, which serve only their allowed clients. They get no
    /// share of the other requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved_routes: Vec<Route>,
    /// Certificates by host.
    pub certificates: BTreeMap<String, KeyedChain>,
    /// Whether each request gets a line in the access log.
    #[serde(default)]
    pub has_access_log: bool,
    /// Whether the connections of trusted proxies begin with a PROXY protocol header.
    #[serde(default)]
    pub has_proxy_protocol: bool,
    /// The HTML of the routes' error pages, by config ID.
    #[serde(default)]
    pub error_pages: BTreeMap<String, String>,
    /// What no route to a URL may reach. It is empty unless there is such a route.
    #[serde(default)]
    pub cluster_ports: ClusterPorts,
    /// The IDs of the routed tasks that are given up on nodes that are down. Their tunnels end.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost_tasks: BTreeSet<String>,
}

impl Entry {
    /// Returns the open routes, and then the reserved ones.
    pub fn all_routes(&self) -> impl Iterator<Item = &Route> + Clone {
        self.routes.iter().chain(&self.reserved_routes)
    }

    /// Whether a client is a trusted proxy.
    pub fn trusts(&self, client: IpAddr) -> bool {
        let mut networks = self.trusted_proxies.iter();
        networks.any(|trusted| network::contains(*trusted, client))
    }
}

/// A certificate chain and its private key, in one PEM text.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyedChain(pub String);

impl fmt::Debug for KeyedChain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<certificate and key>")
    }
}

/// Where the requests for a host and a path go.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// A name in lower case, `*.` and a name, or an address.
    pub host: String,
    /// A prefix of whole segments without a final slash; empty for all paths.
    pub path: String,
    /// Whether the prefix is removed from the path.
    pub strip: bool,
    /// The destination of its requests.
    pub target: Target,
    /// The service that declares the route.
    #[serde(default)]
    pub owner: Owner,
    /// Its scheme, rule and middleware.
    #[serde(default, skip_serializing_if = "RouteOptions::is_default")]
    pub options: RouteOptions,
}

/// The service of a route, and its load balancing settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Owner {
    /// The ID of the service.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Whether only admins control it.
    pub is_admins: bool,
    /// The deployers' stack that owns it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
    /// Its share among the routes with this host and path.
    pub weight: Option<u16>,
    /// Whether a cookie keeps a client with one task.
    pub is_sticky: bool,
    /// Whether it scales to zero, so that a request may have to wait for its first task.
    pub may_sleep: bool,
    /// Whether an update or a rollback is replacing its tasks, so that one will soon be ready.
    pub is_updating: bool,
    /// Whether its updates roll back if the new tasks fail too many requests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_error_limit: bool,
    /// Whether its tasks hold requests on purpose, so that an abandoned one does not fail.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_long_polls: bool,
    /// Whether it is meant to have no task, so that a request need not wait for one.
    pub is_stopped: bool,
    /// The key of the route's page in [`Entry::error_pages`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_page: Option<String>,
}

impl Owner {
    /// Returns whether those who control this service are known to control the other too.
    pub(crate) fn has_authority_over(&self, other: &Self) -> bool {
        self.is_admins || self.id == other.id || (self.stack.is_some() && self.stack == other.stack)
    }
}

impl Route {
    /// Returns its name in lists and metrics, as [`types::route::Route::address`] does.
    pub fn address(&self) -> String {
        let RouteOptions { scheme, rule, .. } = &self.options;
        types::route::address(*scheme, &self.host, &self.path, rule.as_deref())
    }

    /// Returns whether two routes are for the same requests, whichever services they lead to.
    pub fn is_same_as(&self, other: &Self) -> bool {
        let (own, its) = (&self.options, &other.options);
        (&self.host, &self.path) == (&other.host, &other.path)
            && (own.scheme, &own.rule, own.priority) == (its.scheme, &its.rule, its.priority)
    }

    /// Returns the port of its tasks, or `None` if the proxy answers its requests.
    pub(crate) fn port(&self) -> Option<u16> {
        match self.target {
            Target::Tasks { port: 0, .. } | Target::Redirect(_) => None,
            Target::Tasks { port, .. } => Some(port),
        }
    }

    /// Returns the server outside the cluster that gets its requests, if there is one.
    pub(crate) fn url(&self) -> Option<Url> {
        value_of(&self.options.middlewares, URL).and_then(Url::parse)
    }

    /// Returns whether two routes lead to the same port of the same service or outside server.
    pub(crate) fn has_same_tasks(&self, other: &Self) -> bool {
        if let Some(url) = self.url() {
            return other
                .url()
                .is_some_and(|other| other.host == url.host && other.port == url.port);
        }
        self.port().is_some() && self.port() == other.port() && self.owner.id == other.owner.id
    }

    /// Whether its tasks answer ACME challenges themselves.
    pub fn takes_challenges(&self) -> bool {
        self.path == crate::path::CHALLENGES && matches!(self.target, Target::Tasks { .. })
    }

    /// Whether the service has no task, and a request would wake it.
    pub fn is_asleep(&self) -> bool {
        let has_none =
            matches!(&self.target, Target::Tasks { backends, .. } if backends.is_empty());
        self.owner.may_sleep && has_none
    }
}

/// The destination of a route's requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// A permanent redirect to this host.
    Redirect(String),
    /// The tasks of a service.
    Tasks {
        /// Their port; 0 if the middleware answers all requests.
        port: u16,
        /// Whether they speak HTTP/2 instead of HTTP/1.1.
        h2c: bool,
        /// The tasks that are ready.
        backends: Vec<Backend>,
    },
}

/// A task that is ready for requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    /// The ID of the task.
    pub task: String,
    /// The ID of its node.
    pub node: String,
    /// How to reach it, if it was started for another port or protocol than the route has now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upstream: Option<Upstream>,
}

/// How a task is reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upstream {
    /// Its port.
    pub port: u16,
    /// Whether it speaks HTTP/2 instead of HTTP/1.1.
    pub h2c: bool,
    /// Whether it speaks HTTPS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tls: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_within_a_trusted_network_are_trusted() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let entry = Entry {
            trusted_proxies: vec![(ip("10.1.0.0"), 16), (ip("fd00::1"), 128)],
            ..Entry::default()
        };
        assert!(entry.trusts(ip("10.1.255.3")) && entry.trusts(ip("fd00::1")));
        for other in ["10.0.0.1", "fd00::2", "a01::"] {
            assert!(!entry.trusts(ip(other)), "{other}");
        }
    }
}
