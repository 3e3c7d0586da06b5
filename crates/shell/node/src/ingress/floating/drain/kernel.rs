//! What a drain asks of the kernel.

use std::net::IpAddr;
use std::time::Duration;

use tokio::process::Command;

/// The closing messages of TLS and HTTP/2 are smaller. A client that has vanished never takes them.
const CLOSING_BYTES_MAX: u64 = 256;

/// Returns whether the machine still has the address.
pub(super) fn is_configured(address: IpAddr) -> bool {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    interfaces.iter().any(|interface| interface.ip() == address)
}

/// Returns whether the kernel is still sending a response on a connection that has been closed.
pub(super) async fn has_undelivered_data(address: IpAddr) -> bool {
    let source = if address.is_ipv4() { address.to_string() } else { format!("[{address}]") };
    let mut command = Command::new("ss");
    command.args(["-Htn", "state", "fin-wait-1", "src", &source]);
    let Ok(output) = command.output().await else {
        return false;
    };

    let sockets = String::from_utf8_lossy(&output.stdout);
    let send_queue = |socket: &str| socket.split_whitespace().nth(1)?.parse::<u64>().ok();
    sockets.lines().filter_map(send_queue).any(|bytes| bytes > CLOSING_BYTES_MAX)
}

/// Returns the family and the name of the nftables table that delays connections to an address.
fn table_of(address: IpAddr) -> String {
    let family = if address.is_ipv4() { "ip" } else { "ip6" };
    format!("{family} swarmd_drain_{}", address.to_string().replace(['.', ':'], "_"))
}

/// The kernel itself ends the delay, so the address also works again if the daemon dies.
pub(super) async fn delay_connections(address: IpAddr, limit: Duration) {
    let seconds = limit.as_secs();
    let (family, kind) = if address.is_ipv4() { ("ip", "ipv4_addr") } else { ("ip6", "ipv6_addr") };
    let table = table_of(address);

    // The first two commands remove a table that an earlier daemon may have left.
    nft(&format!(
        "add table {table}
         delete table {table}
         add table {table}
         add set {table} delayed {{ type {kind}; flags timeout; }}
         add element {table} delayed {{ {address} timeout {seconds}s }}
         add chain {table} arriving {{ type filter hook prerouting priority raw; }}
         add rule {table} arriving {family} daddr @delayed tcp flags & (syn | ack) == syn drop"
    ))
    .await;
}

pub(super) async fn accept_connections(address: IpAddr) {
    nft(&format!("delete table {}", table_of(address))).await;
}

/// A failure only means that the move breaks more connections.
async fn nft(commands: &str) {
    tracing::debug!(program = "nft", commands, "running a program");

    let error = match Command::new("nft").arg(commands).output().await {
        Ok(output) if output.status.success() => return,
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(error, "cannot drain a floating address");
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    #[ignore = "soak: runs ss, which the quick tier does not require"]
    async fn a_closed_connection_counts_until_its_client_has_the_whole_response() {
        // No other test uses this address, so the sockets of other tests do not count.
        let address = IpAddr::from([127, 4, 1, 1]);
        let listener = TcpListener::bind((address, 0)).unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();

        server.set_nonblocking(true).unwrap();
        while server.write(&[0; 4096]).is_ok() {}
        drop(server);
        assert!(has_undelivered_data(address).await);
        assert!(!has_undelivered_data(IpAddr::from([127, 4, 1, 2])).await);

        io::copy(&mut client, &mut io::sink()).unwrap();
        drop(client);
        assert!(!has_undelivered_data(address).await);
    }
}
