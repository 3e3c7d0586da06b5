//! The URL of a server outside the cluster, and the addresses that it must not lead to.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// An HTTP URL without a login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    /// Whether it begins with `https`.
    pub is_https: bool,
    /// The host and port, as they are written.
    pub authority: String,
    /// The host in lower case. An IPv6 address is in brackets.
    pub host: String,
    /// The port, also if it is the default.
    pub port: u16,
    /// The path and the query, beginning with a slash.
    pub target: String,
}

impl Url {
    /// Returns `None` if the text is not such a URL.
    pub fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let is_https = scheme == "https";
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()?),
            _ => (authority, if is_https { 443 } else { 80 }),
        };

        let fits_target = |byte: u8| byte.is_ascii_graphic() && !b"\"#<>`".contains(&byte);
        let is_valid = (is_https || scheme == "http")
            && is_valid_host(host)
            && port != 0
            && target.bytes().all(fits_target);
        is_valid.then(|| Self {
            is_https,
            authority: authority.to_owned(),
            host: host.to_ascii_lowercase(),
            port,
            target: format!("/{}", target.strip_prefix('/').unwrap_or(target)),
        })
    }

    /// Returns the host as a resolver takes it.
    pub fn bare_host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    /// Returns the server's address, if it is known without DNS.
    pub fn address(&self) -> Option<SocketAddr> {
        if self.host.trim_end_matches('.').rsplit('.').next() == Some("localhost") {
            return Some(([127, 0, 0, 1], self.port).into());
        }
        Some(SocketAddr::new(self.bare_host().parse().ok()?, self.port))
    }
}

/// Returns whether the host of a URL is a name, an IPv4 address, or an IPv6 address in brackets.
fn is_valid_host(host: &str) -> bool {
    if let Some(address) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return address.parse::<std::net::Ipv6Addr>().is_ok();
    }
    !host.is_empty()
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Where the cluster itself listens. The leader checks the addresses in URLs against this, and a
/// proxy checks those that it gets from DNS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterPorts {
    /// The addresses of the nodes, and the floating ones.
    pub addresses: BTreeSet<IpAddr>,
    /// The TCP ports of the daemons, the proxies and the engines.
    pub ports: BTreeSet<u16>,
}

impl ClusterPorts {
    /// Returns whether a connection to this address would reach the cluster itself.
    pub fn contains(&self, address: SocketAddr) -> bool {
        let ip = address.ip().to_canonical();
        let is_node = ip.is_loopback() || ip.is_unspecified() || self.addresses.contains(&ip);
        is_node && self.ports.contains(&address.port())
    }
}

/// Returns whether an address is link-local. Cloud providers serve a machine's credentials there.
pub fn is_link_local(address: SocketAddr) -> bool {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_node_has_the_ports_of_the_cluster() {
        let cluster =
            ClusterPorts { addresses: [[198, 18, 0, 1].into()].into(), ports: [443, 2377].into() };
        let is_own = |url: &str| cluster.contains(Url::parse(url).unwrap().address().unwrap());

        for host in ["198.18.0.1", "[::ffff:198.18.0.1]", "a.LOCALHOST.", "0.0.0.0", "[::1]"] {
            assert!(is_own(&format!("http://{host}:2377")) && is_own(&format!("https://{host}/")));
            assert!(!is_own(&format!("http://{host}:8123")));
        }
        assert!(!is_own("https://198.18.0.2"));
    }
}
