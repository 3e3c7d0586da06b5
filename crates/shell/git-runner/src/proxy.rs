//! Decides whether `git` uses the proxy of the daemon.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use types::git::Server;

const VARIABLES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"];

const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);

/// Returns the daemon's variables about proxies, unless the server bypasses them.
pub(crate) async fn variables_for(server: &Server) -> Vec<(&'static str, OsString)> {
    let with_value = |name| Some((name, std::env::var_os(name)?));
    let variables: Vec<_> = VARIABLES.into_iter().filter_map(with_value).collect();
    if variables.is_empty() {
        return variables;
    }

    match https_client::private_addresses(&server.host, server.port).await {
        Some(addresses) if needs_no_proxy(&addresses).await => Vec::new(),
        _ => variables,
    }
}

/// Returns whether a private server is reachable directly. Some are only behind the proxy.
async fn needs_no_proxy(addresses: &[SocketAddr]) -> bool {
    if addresses.iter().all(|address| address.ip().is_loopback()) {
        return true;
    }
    let connected = tokio::time::timeout(CONNECT_TIME_MAX, TcpStream::connect(addresses)).await;
    matches!(connected, Ok(Ok(_)))
}
