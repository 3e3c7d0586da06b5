//! The settings of a server outside the cluster, and of a maintenance notice.

use std::net::IpAddr;

use types::route::Route;
use types::route::middleware::{ERROR_PAGE, URL};

use super::options::Options;
use super::{Result, networks};
use crate::network::{self, Network};
use crate::server_url::Url;

/// The key that the leader puts first in the routes of a stack in maintenance. It exists only in
/// routing tables. A proxy that does not know it answers 503 too.
pub const MAINTENANCE: &str = "maintenance";

/// A server that gets the requests of a route in place of tasks.
#[derive(Debug, Clone)]
pub struct ExternalServer {
    /// Its URL, which has no path.
    pub url: Url,
    /// Whether any certificate is accepted.
    pub is_insecure: bool,
    /// Whether it gets its own name in `Host`, instead of the one that the client sent.
    pub rewrites_host: bool,
}

impl ExternalServer {
    pub(super) fn new(value: &str, options: &mut Options<'_>) -> Result<Self> {
        let url = Url::parse(value)
            .ok_or("write a URL such as http://192.168.1.5:8123, without a login")?;
        if url.target != "/" {
            return Err("write it without a path, and put the path into add-prefix".to_owned());
        }

        let is_docker_name = url.host.ends_with(".docker.internal") || !url.host.contains('.');
        if is_docker_name && url.address().is_none() {
            return Err(format!(
                "the ingress does not resolve {:?}; write the server's address or full DNS name, \
                 or give the route to the service that it means",
                url.host
            ));
        }

        Ok(Self {
            url,
            is_insecure: options.flag("insecure")?,
            rewrites_host: options.flag("rewrite-host")?,
        })
    }
}

/// The answer to all clients outside some networks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Maintenance {
    /// The text for visitors; empty for the default one.
    pub message: String,
    /// The clients whose requests continue.
    pub allowed: Vec<Network>,
}

impl Maintenance {
    pub(super) fn new(message: String, options: &mut Options<'_>) -> Result<Self> {
        let allowed = options.take("allow").map(networks).transpose()?;
        Ok(Self { message, allowed: allowed.unwrap_or_default() })
    }

    /// Returns whether a client's requests continue.
    pub fn allows(&self, client: IpAddr) -> bool {
        self.allowed.iter().any(|allowed| network::contains(*allowed, client))
    }
}

/// Refuses a route with two destinations or two error pages.
pub(super) fn check_combination(route: &Route) -> Result<()> {
    for name in [URL, ERROR_PAGE] {
        if route.middlewares.iter().filter(|(key, _)| key == name).count() > 1 {
            return Err(format!("{name} is given twice"));
        }
    }

    let has_other_target =
        route.has_tasks() || route.redirect.is_some() || route.weight.is_some() || route.sticky;
    if route.url().is_some() && has_other_target {
        return Err("a route with a url has no port, redirect or weight, and is not sticky".into());
    }
    Ok(())
}
