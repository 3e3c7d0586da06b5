//! Tunnels through the proxy in `HTTPS_PROXY`. TLS still ends at the server, so the proxy learns
//! only its host and port.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tower::ServiceExt;

use crate::Error;

/// How long to wait for the local resolver. Behind a proxy, it may not answer for public names.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// With the lookup, this is less than the callers' timeouts, so that the error names the proxy.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(5);

/// A proxy, and the servers that bypass it.
pub(crate) struct Proxy {
    matcher: Matcher,
    /// Tests replace this, because their servers are on loopback.
    pub(crate) is_direct: fn(IpAddr) -> bool,
}

impl Proxy {
    /// Returns the proxy in the environment of this process.
    pub(crate) fn of_process() -> Option<Arc<Self>> {
        static PROXY: LazyLock<Option<Arc<Proxy>>> =
            LazyLock::new(|| Proxy::from_variables(|name| std::env::var(name).ok()).map(Arc::new));
        PROXY.clone()
    }

    pub(crate) fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let either = |names: [&str; 2]| {
            names.into_iter().filter_map(&variable).find(|value| !value.is_empty())
        };
        let url = either(["HTTPS_PROXY", "https_proxy"])?;
        let exceptions = either(["NO_PROXY", "no_proxy"]).unwrap_or_default();

        // No proxy is used then, so its URL needs no check.
        if exceptions.trim() == "*" {
            return None;
        }
        // Alerts must not stop because the variable was set for restic, which knows more schemes.
        if !is_supported(&url) {
            tracing::warn!(
                "ignoring HTTPS_PROXY for certificates, webhooks and providers: expected \
                 http://[USER:PASSWORD@]HOST:PORT, with special characters percent-encoded"
            );
            return None;
        }

        let matcher = Matcher::builder().https(url).no(exceptions).build_lossy();
        Some(Self { matcher, is_direct: is_private })
    }

    /// Connects to a server, through the proxy unless the server bypasses it.
    pub(crate) async fn connect(&self, host: &str, port: u16) -> Result<TcpStream, Error> {
        let server: Uri = if host.contains(':') {
            format!("https://[{host}]:{port}").parse()?
        } else {
            format!("https://{host}:{port}").parse()?
        };
        let Some(proxy) = self.matcher.intercept(&server) else {
            return Ok(TcpStream::connect((host, port)).await?);
        };

        // The addresses that were judged are also used, since a second lookup could differ.
        let addresses = local_lookup(host, port).await;
        if !addresses.is_empty() && addresses.iter().all(|address| (self.is_direct)(address.ip())) {
            return Ok(TcpStream::connect(addresses.as_slice()).await?);
        }
        tunnel(&proxy, server).await
    }
}

/// Also rejects each URL in which a part of the password could be taken for the proxy's address,
/// because errors show that address.
fn is_supported(url: &str) -> bool {
    let rest = url.strip_prefix("http://").unwrap_or(url).trim_end_matches('/');
    let address = rest.split_once('@').map_or(rest, |(_, address)| address);
    let is_address = address.parse::<Uri>().is_ok_and(|uri| {
        uri.host().is_some_and(|host| host == address || uri.port_u16().is_some())
    });
    is_address
        && url.parse::<Uri>().is_ok()
        && !address.contains('@')
        && !rest.contains(['/', '?', '#'])
}

/// Returns whether an address would mean something else, or nothing, on the proxy's machine.
fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(ip) => {
            // VPNs use the shared address space, 100.64.0.0/10.
            let is_shared = matches!(ip.octets(), [100, 64..=127, ..]);
            let is_own = ip.is_loopback() || ip.is_unspecified();
            is_own || is_shared || ip.is_private() || ip.is_link_local()
        }
        IpAddr::V6(ip) => {
            let is_own = ip.is_loopback() || ip.is_unspecified();
            is_own || ip.is_unique_local() || ip.is_unicast_link_local()
        }
    }
}

/// Returns the addresses of a server if they are all private, so that it bypasses a proxy.
pub async fn private_addresses(host: &str, port: u16) -> Option<Vec<SocketAddr>> {
    let addresses = local_lookup(host, port).await;
    let are_private = addresses.iter().all(|address| is_private(address.ip()));
    (are_private && !addresses.is_empty()).then_some(addresses)
}

/// Returns no address if the lookup fails, since the proxy may still know the name.
async fn local_lookup(host: &str, port: u16) -> Vec<SocketAddr> {
    match timeout(LOOKUP_TIMEOUT, lookup_host((host, port))).await {
        Ok(Ok(addresses)) => addresses.collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

async fn tunnel(proxy: &Intercept, server: Uri) -> Result<TcpStream, Error> {
    let mut connector = Tunnel::new(proxy.uri().clone(), HttpConnector::new());
    if let Some(login) = proxy.basic_auth() {
        connector = connector.with_auth(login.clone());
    }

    let cause = match timeout(TUNNEL_TIMEOUT, connector.oneshot(server)).await {
        Ok(Ok(stream)) => return Ok(stream.into_inner()),
        Ok(Err(error)) => root_cause(&error),
        Err(_) => format!("no answer within {} seconds", TUNNEL_TIMEOUT.as_secs()),
    };

    // The matcher has removed the user and the password from this URL.
    Err(format!("no connection through the proxy {} (HTTPS_PROXY): {cause}", proxy.uri()).into())
}

fn root_cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_are_not_public_bypass_the_proxy() {
        let private = "127.0.0.2 0.0.0.0 10.1.2.3 172.31.0.1 192.168.0.1 169.254.0.1 100.127.0.1 \
                       ::1 fd00::1 fe80::1 ::ffff:10.0.0.1";
        for address in private.split(' ') {
            assert!(is_private(address.parse().unwrap()), "{address}");
        }
        for address in ["198.18.0.1", "172.32.0.1", "100.128.0.1", "2001:db8::1"] {
            assert!(!is_private(address.parse().unwrap()), "{address}");
        }
    }

    #[test]
    fn a_url_whose_password_could_be_shown_is_not_used() {
        for url in ["http://p:3128/", "p:3128", "http://p", "http://u:a%40b@[::1]:3128"] {
            assert!(is_supported(url), "{url}");
        }
        for url in ["http://u:a@b@p:1", "http://u:1/b@p:1", "http://u:1#b@p", "http://u:secret"] {
            assert!(!is_supported(url), "{url}");
        }
        assert!(!is_supported("socks5://p:1080") && !is_supported("https://p"));
    }

    #[test]
    fn both_spellings_of_the_variables_are_read() {
        for [url, exceptions] in [["HTTPS_PROXY", "NO_PROXY"], ["https_proxy", "no_proxy"]] {
            let proxy = Proxy::from_variables(|name| match name {
                _ if name == url => Some("p:3128".to_owned()),
                _ if name == exceptions => Some("a.test, b.test".to_owned()),
                _ => Some(String::new()),
            });

            let matcher = proxy.unwrap().matcher;
            assert!(matcher.intercept(&Uri::from_static("https://c.test")).is_some());
            assert!(matcher.intercept(&Uri::from_static("https://www.b.test")).is_none());
        }
    }
}
