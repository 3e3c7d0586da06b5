//! Long responses and tunnels: they block nobody, and end when they should.

use std::convert::Infallible;
use std::time::Duration;

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use ingress_routes::Target;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{LOCALHOST, Pair, assert_contains, finish, read_head};
use crate::upstream::Io;
use crate::{body, drain_task, tls};

const TEST_TIMEOUT: Duration = Duration::from_secs(90);

impl Pair {
    /// Asks for an upgrade. Returns the connection and the head of the response.
    pub(super) async fn upgrade(&self, protocols: &str) -> (impl Io + use<>, String) {
        let mut socket = self.connect(tls::HTTP1).await;
        let head = format!(
            "GET / HTTP/1.1\r\nHost: proxy\r\nConnection: Upgrade\r\nUpgrade: {protocols}\r\n\r\n"
        );
        socket.write_all(head.as_bytes()).await.unwrap();
        let head = read_head(&mut socket).await;
        (socket, head)
    }

    fn drain(&self) -> usize {
        let open = |task| drain_task(self.worker.dir.path(), task);
        open("a") + open("b")
    }

    fn end_idle_streams(&mut self) {
        for task in self.worker.table.tasks.values_mut() {
            task.ends_idle_streams = true;
        }
        self.worker.apply();
    }

    /// Makes both tasks begin a response of this type, and then stay silent.
    async fn stream(&mut self, kind: &'static str) -> impl Io + use<> {
        let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
        self.route_to(listener.local_addr().unwrap().port());
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            read_head(&mut stream).await;
            let start = format!("HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\n\r\ndata: 1\n\n");
            stream.write_all(start.as_bytes()).await.unwrap();
            stream.read_u8().await
        });
        let mut client = self.begin("GET /", "").await;
        assert_contains(&read_head(&mut client).await, " 200 ");
        client
    }
}

#[tokio::test]
async fn a_drain_ends_idle_event_streams_and_tunnels_but_no_other_response() {
    let mut pair = Pair::new().await;
    let (tunnel, _) = pair.upgrade("websocket").await;
    let events = pair.stream("text/event-stream").await;
    let _report = pair.stream("text/csv").await;
    pair.end_idle_streams();
    assert_eq!(pair.drain(), 3);
    let ended = async { (finish(events, b"").await, finish(tunnel, b"").await) };
    let (events, _) = timeout(TEST_TIMEOUT, Box::pin(ended)).await.unwrap();
    assert!(events.ends_with("data: 1\n\n\r\n0\r\n\r\n"), "{events:?}");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(pair.drain(), 1);
}

#[tokio::test]
async fn a_drain_waits_for_idle_streams_unless_the_table_says_otherwise() {
    let mut pair = Pair::new().await;
    let _events = pair.stream("text/event-stream").await;
    assert_eq!(pair.drain(), 1);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(pair.drain(), 1);
}

#[tokio::test]
async fn full_http2_connections_to_a_task_block_no_request() {
    let mut pair = Pair::new().await;
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    pair.route_to(listener.local_addr().unwrap().port());
    pair.edit(|entry| {
        if let Target::Tasks { h2c, .. } = &mut entry.routes[0].target {
            *h2c = true;
        }
    });
    tokio::spawn(async move {
        let endless = |_: Request<Incoming>| async {
            let body = body::whole("begun").with_trailers(std::future::pending());
            Ok::<_, Infallible>(Response::new(body))
        };
        while let Ok((stream, _)) = listener.accept().await {
            let mut server = http2::Builder::new(TokioExecutor::new());
            server.max_concurrent_streams(2);
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service_fn(endless)));
        }
    });
    let mut clients = Vec::new();
    for _ in 0..9 {
        let mut client = pair.begin("GET /", "").await;
        let head = timeout(TEST_TIMEOUT, read_head(&mut client)).await;
        assert_contains(&head.unwrap(), " 200 ");
        clients.push(client);
    }
}

#[tokio::test]
async fn a_tunnel_ends_as_soon_as_its_task_is_given_up() {
    let mut pair = Pair::new().await;
    let (mut tunnel, _) = pair.upgrade("websocket").await;
    pair.edit(|entry| entry.lost_tasks = ["other".to_owned()].into());
    tunnel.write_u8(7).await.unwrap();
    assert_eq!(tunnel.read_u8().await.unwrap(), 7);

    pair.edit(|entry| entry.lost_tasks = ["a", "b"].map(str::to_owned).into());
    assert!(timeout(TEST_TIMEOUT, tunnel.read_u8()).await.unwrap().is_err());
}

#[tokio::test]
#[ignore = "soak: waits for pings to time out"]
async fn a_tunnel_ends_when_its_node_falls_silent() {
    let mut pair = Pair::new().await;
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    let worker = pair.entry.table.peers.get_mut("worker").unwrap();
    let real = std::mem::replace(&mut worker.address, listener.local_addr().unwrap());
    pair.entry.apply();
    let power_cut = CancellationToken::new();
    let cut = power_cut.clone();
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let (mut far, cut) = (TcpStream::connect(real).await.unwrap(), cut.clone());
            tokio::spawn(async move {
                let copy = tokio::io::copy_bidirectional(&mut near, &mut far);
                cut.run_until_cancelled(copy).await;
                std::future::pending::<()>().await;
            });
        }
    });
    let (mut tunnel, _) = pair.upgrade("websocket").await;
    sleep(Duration::from_secs(10)).await;
    tunnel.write_u8(7).await.unwrap();
    assert_eq!(tunnel.read_u8().await.unwrap(), 7);
    power_cut.cancel();
    assert!(timeout(TEST_TIMEOUT, tunnel.read_u8()).await.unwrap().is_err());
}
