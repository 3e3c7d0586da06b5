//! Tests that a client which exceeds a limit does not affect other clients.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use ingress_routes::{Route, Target};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use super::{Pair, assert_contains, finish};
use crate::limits::{
    PAUSE_TIMEOUT, STREAMS_MAX, UPDATE_WAIT_TIMEOUT, WAIT_TIMEOUT, WAITING_MAX, WAKE_TIMEOUT,
};
use crate::upstream::Io;
use crate::{drain_task, tls};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

// Types of HTTP/2 frames, and the flag that ends a block of headers.
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;

/// `POST https://proxy/` in HPACK.
const POST: &[u8] = b"\x83\x87\x84\x01\x05proxy";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The type, the stream and the payload of the next frame.
async fn next_frame(io: &mut impl Io) -> std::io::Result<(u8, u32, Vec<u8>)> {
    let [length @ .., kind] = io.read_u32().await?.to_be_bytes();
    let (_flags, stream) = (io.read_u8().await?, io.read_u32().await?);
    let mut payload = vec![0; u32::from_be_bytes([0, length[0], length[1], length[2]]) as usize];
    io.read_exact(&mut payload).await?;
    Ok((kind, stream, payload))
}

impl Pair {
    /// An HTTP/2 connection that does not obey the proxy's settings.
    async fn raw_h2(&self) -> impl Io {
        let mut io = self.connect(tls::H2).await;
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        let hello = [preface, frame(SETTINGS, 0, 0, &[])].concat();
        io.write_all(&hello).await.unwrap();
        io
    }

    async fn h2(&self) -> h2::client::SendRequest<Bytes> {
        let opened = h2::client::handshake(self.connect(tls::H2).await);
        let (sender, connection) = Box::pin(opened).await.unwrap();
        tokio::spawn(connection);
        sender
    }

    /// Adds a route without tasks.
    fn add_empty(&mut self, path: &str, may_sleep: bool) {
        self.edit(|entry| {
            let mut route = entry.routes[0].clone();
            (route.path, route.owner.may_sleep) = (path.to_owned(), may_sleep);
            if let Target::Tasks { backends, .. } = &mut route.target {
                backends.clear();
            }
            entry.routes.push(route);
        });
    }
}

async fn get(sender: &h2::client::SendRequest<Bytes>, path: &str) -> h2::client::ResponseFuture {
    let request = Request::get(format!("https://proxy{path}")).body(());
    let mut sender = sender.clone().ready().await.unwrap();
    sender.send_request(request.unwrap(), true).unwrap().0
}

#[tokio::test]
async fn a_stream_beyond_the_limit_is_refused() {
    let pair = Pair::new().await;
    let mut io = pair.raw_h2().await;
    for n in 0..=STREAMS_MAX {
        let open = frame(HEADERS, END_HEADERS, 2 * n + 1, POST);
        io.write_all(&open).await.unwrap();
    }
    io.flush().await.unwrap();
    let refusal = async {
        loop {
            if let (RST_STREAM, stream, code) = next_frame(&mut io).await.unwrap() {
                return (stream, code);
            }
        }
    };
    let refused = u32::from(h2::Reason::REFUSED_STREAM).to_be_bytes().to_vec();
    let refusal = timeout(TEST_TIMEOUT, refusal).await.unwrap();
    assert_eq!(refusal, (2 * STREAMS_MAX + 1, refused));
    assert_contains(&pair.ask("GET /", "").await, " 200 ");
}

#[tokio::test]
async fn huge_http2_headers_get_431_and_endless_ones_end_the_connection() {
    let pair = Pair::new().await;
    let mut sender = pair.h2().await;
    let request = Request::get("https://proxy/").header("a", "b".repeat(70_000));
    let sent = sender.send_request(request.body(()).unwrap(), true);
    let status = sent.unwrap().0.await.unwrap().status();
    assert_eq!(status, StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);

    let mut io = pair.raw_h2().await;
    let more = frame(CONTINUATION, 0, 1, &[]).repeat(1_000);
    let endless = [frame(HEADERS, 0, 1, POST), more].concat();
    timeout(TEST_TIMEOUT, async {
        let _may_be_reset = io.write_all(&endless).await;
        while next_frame(&mut io).await.is_ok() {}
    })
    .await
    .unwrap();
    let other = get(&sender, "/").await.await.unwrap();
    assert_eq!(other.status(), StatusCode::OK);
}

#[tokio::test]
async fn conflicting_body_lengths_cannot_smuggle_a_request() {
    let pair = Pair::new().await;
    let body = "0\r\n\r\nGET /hidden HTTP/1.1\r\nHost: proxy\r\n\r\n";
    let length = format!("Content-Length: {}\r\n", body.len());
    let chunked = "Transfer-Encoding: chunked\r\n";
    for lines in [format!("{length}{chunked}"), format!("{chunked}{length}")] {
        let request = format!("POST / HTTP/1.1\r\nHost: proxy\r\n{lines}\r\n{body}");
        let answer = finish(pair.connect(tls::HTTP1).await, request.as_bytes());
        let answer = timeout(TEST_TIMEOUT, answer).await.unwrap();
        assert_contains(&answer, "size=0");
        assert!(!answer.contains("hidden"), "{answer}");
    }
}

#[tokio::test]
async fn full_wait_queue_returns_503_immediately() {
    let mut pair = Pair::new().await;
    pair.add_empty("/asleep", true);
    let mut all = tokio::task::JoinSet::new();
    while all.len() <= WAITING_MAX {
        let sender = pair.h2().await;
        for _ in 0..(WAITING_MAX + 1 - all.len()).min(100) {
            all.spawn(get(&sender, "/asleep").await);
        }
    }
    let first = timeout(WAKE_TIMEOUT / 2, all.join_next()).await.unwrap();
    let status = first.unwrap().unwrap().unwrap().status();
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert_contains(&pair.ask("GET /", "").await, " 200 ");
    assert!(all.try_join_next().is_none(), "the others wait");
}

#[tokio::test]
async fn a_change_among_1_000_routes_leaves_connections_open() {
    let mut pair = Pair::new().await;
    let numbered = |model: &Route, n| Route {
        path: format!("/{n}"),
        target: Target::Redirect("other".to_owned()),
        ..model.clone()
    };
    let model = pair.entry.table.entry.as_ref().unwrap().routes[0].clone();
    pair.edit(|entry| entry.routes.extend((0..1_000).map(|n| numbered(&model, n))));
    let sender = pair.h2().await;
    let upload = pair.begin("POST /", "Content-Length: 200000\r\n").await;
    let status = async || get(&sender, "/1000").await.await.unwrap().status();
    assert_eq!(status().await, StatusCode::OK);
    pair.edit(|entry| entry.routes.push(numbered(&model, 1_000)));
    assert_eq!(status().await, StatusCode::PERMANENT_REDIRECT);
    assert_contains(&finish(upload, &vec![0; 200_000]).await, "size=200000");
}

#[tokio::test]
#[ignore = "soak: waits for a service that never wakes"]
async fn a_request_without_a_task_waits_longer_for_a_service_that_sleeps_or_is_updated() {
    let mut pair = Pair::new().await;
    pair.add_empty("/updating", false);
    pair.edit(|entry| entry.routes[2].owner.is_updating = true);
    pair.add_empty("/down", false);
    pair.add_empty("/asleep", true);
    let waited = async |line| {
        let began = Instant::now();
        let answer = timeout(WAKE_TIMEOUT + TEST_TIMEOUT, pair.ask(line, "")).await;
        assert_contains(&answer.unwrap(), " 503 ");
        began.elapsed()
    };
    let all = tokio::join!(
        Box::pin(waited("GET /down")),
        Box::pin(waited("GET /asleep")),
        Box::pin(waited("GET /updating"))
    );
    assert!((WAIT_TIMEOUT..WAKE_TIMEOUT).contains(&all.0), "{all:?}");
    assert!(all.1 >= WAKE_TIMEOUT && all.2 >= UPDATE_WAIT_TIMEOUT, "{all:?}");
}

#[tokio::test]
#[ignore = "soak: waits for the timeouts of stalled clients"]
async fn clients_that_read_nothing_release_their_tasks() {
    let pair = Pair::new().await;
    let open = || ["a", "b"].map(|task| drain_task(pair.worker.dir.path(), task));
    let mut over_http1 = pair.begin("GET /large", "").await;
    over_http1.read_u8().await.unwrap();
    let sender = pair.h2().await;
    let _over_http2 = get(&sender, "/large").await.await.unwrap();
    assert_contains(&pair.ask("GET /", "").await, " 200 ");
    sleep(PAUSE_TIMEOUT / 2).await;
    assert_eq!(open().iter().sum::<usize>(), 2);
    let released = async {
        while open() != [0, 0] {
            sleep(Duration::from_millis(250)).await;
        }
    };
    timeout(PAUSE_TIMEOUT + TEST_TIMEOUT, released).await.unwrap();
}
