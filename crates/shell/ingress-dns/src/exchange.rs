//! Sends one DNS message, and receives its response.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, ToSocketAddrs, UdpSocket};
use tokio::time::timeout;

use crate::message::Response;

const TCP_TIMEOUT: Duration = Duration::from_secs(5);
const UDP_TIMEOUT: Duration = Duration::from_secs(2);

fn parse(bytes: Vec<u8>, request: &[u8]) -> io::Result<Response> {
    Response::parse(bytes, request).ok_or_else(|| io::Error::other("the answer is not valid DNS"))
}

pub(crate) async fn over_tcp(server: impl ToSocketAddrs, request: &[u8]) -> io::Result<Response> {
    let exchange = async {
        let mut stream = TcpStream::connect(server).await?;
        let length = u16::try_from(request.len()).map_err(io::Error::other)?;
        let framed = [&length.to_be_bytes()[..], request].concat();
        stream.write_all(&framed).await?;
        let mut bytes = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut bytes).await?;
        parse(bytes, request)
    };
    timeout(TCP_TIMEOUT, exchange).await?
}

/// Tries UDP first, because some home routers answer nothing else.
pub(crate) async fn over_udp_or_tcp(server: SocketAddr, request: &[u8]) -> io::Result<Response> {
    let exchange = async {
        let any = match server {
            SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
        };
        let socket = UdpSocket::bind(any).await?;
        socket.connect(server).await?;
        socket.send(request).await?;
        let mut bytes = vec![0; 4_096];
        let length = socket.recv(&mut bytes).await?;
        bytes.truncate(length);
        parse(bytes, request)
    };
    match timeout(UDP_TIMEOUT, exchange).await {
        Ok(Ok(response)) => Ok(response),
        _ => over_tcp(server, request).await,
    }
}
