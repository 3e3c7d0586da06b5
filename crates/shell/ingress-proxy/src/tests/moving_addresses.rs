//! The connections to an address that is about to move.

use super::*;
use crate::{close_connections, has_closing_connections};

const KEPT_ALIVE: &[u8] = b"HEAD / HTTP/1.1\r\nHost: proxy\r\n\r\n";

impl Node {
    fn close_connections(&self) {
        close_connections(self.dir.path(), self.addresses.public);
    }

    fn is_closing(&self) -> bool {
        has_closing_connections(self.dir.path(), self.addresses.public)
    }

    async fn wait_closed(&self) {
        let closed = async {
            while self.is_closing() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(crate::CLOSING_TIMEOUT / 2, closed).await.unwrap();
    }
}

async fn ask_and_keep(stream: &mut TlsStream<TcpStream>) -> String {
    stream.write_all(KEPT_ALIVE).await.unwrap();
    stream.flush().await.unwrap();
    read_head(stream).await
}

#[tokio::test]
async fn an_idle_connection_closes_while_an_upload_finishes() {
    let pair = Pair::new().await;
    let mut upload = pair.connect(tls::HTTP1).await;
    let head =
        "POST / HTTP/1.1\r\nHost: proxy\r\nContent-Length: 3\r\nExpect: 100-continue\r\n\r\n";
    upload.write_all(head.as_bytes()).await.unwrap();
    assert_contains(&read_head(&mut upload).await, " 100 ");
    let mut idle = pair.connect(tls::HTTP1).await;
    ask_and_keep(&mut idle).await;

    pair.entry.close_connections();

    assert_eq!(finish(idle, b"").await, "");
    assert!(pair.entry.is_closing());
    let response = finish(upload, b"abc").await;
    assert_contains(&response, "size=3");
    assert_contains(&response, "connection: close");
    pair.entry.wait_closed().await;
}

#[tokio::test]
async fn an_http2_client_is_told_to_go_away() {
    let pair = Pair::new().await;
    let io = TokioIo::new(pair.connect(tls::H2).await);
    let opened = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
    let (mut sender, connection) = Box::pin(opened).await.unwrap();
    let connection = tokio::spawn(connection);
    let request = Request::head("https://proxy/").body(Full::new(Bytes::new()));
    sender.send_request(request.unwrap()).await.unwrap();

    pair.entry.close_connections();

    pair.entry.wait_closed().await;
    connection.await.unwrap().unwrap();
    assert!(sender.is_closed());
}

#[tokio::test]
async fn tunnels_later_connections_and_other_addresses_are_left_alone() {
    let pair = Pair::new().await;
    let (mut tunnel, _) = pair.upgrade("websocket").await;

    pair.entry.close_connections();
    let mut later = pair.connect(tls::HTTP1).await;
    close_connections(pair.entry.dir.path(), LOCALHOST);

    pair.entry.wait_closed().await;
    assert!(!ask_and_keep(&mut later).await.contains("connection: close"));
    tunnel.write_u8(7).await.unwrap();
    assert_eq!(tunnel.read_u8().await.unwrap(), 7);
}
