//! Tasks that respond before they have read the body of a request.

use std::io::Write;
use std::net::Shutdown;

use http::Request;
use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, UnixStream};

use super::{LOCALHOST, Pair, assert_contains, finish};
use crate::{body, tls, upstream};

const REJECTION: &str = "HTTP/1.1 413 Too Large\r\nContent-Length: 7\r\n\r\ntoo big";

/// More than all buffers between the client and the task hold.
const UPLOAD_BYTES: usize = 16 << 20;

#[tokio::test]
async fn a_response_is_read_after_a_write_has_failed() {
    let (ours, mut theirs) = UnixStream::pair().unwrap();
    let mut sender = upstream::http1(ours).await.unwrap();
    // The body ends only after the task has closed, so the write fails before the next read.
    let respond = async move {
        theirs.read_u8().await.unwrap();
        let mut theirs = theirs.into_std().unwrap();
        theirs.write_all(REJECTION.as_bytes()).unwrap();
        theirs.shutdown(Shutdown::Both).unwrap();
        None
    };
    let request = Request::post("/").header("transfer-encoding", "chunked");
    let (head, ()) = request.body(()).unwrap().into_parts();
    let body = body::whole("form").with_trailers(respond).boxed_unsync();
    let response = sender.send(Box::new(head), body).await.unwrap();
    assert_eq!(response.collect().await.unwrap().to_bytes(), "too big");
}

#[tokio::test]
async fn a_client_that_reads_only_after_its_upload_gets_the_response() {
    let mut pair = Pair::new().await;
    pair.answer_with(REJECTION).await;
    for size in [10, 100_000, UPLOAD_BYTES] {
        let request = pair.begin("POST /", &format!("Content-Length: {size}\r\n")).await;
        assert_contains(&finish(request, &vec![0; size]).await, "too big");
    }
}

#[tokio::test]
async fn an_http2_client_gets_the_response_during_its_upload() {
    let mut pair = Pair::new().await;
    pair.answer_with(REJECTION).await;
    let io = TokioIo::new(pair.connect(tls::H2).await);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
    let (mut sender, connection) = Box::pin(handshake).await.unwrap();
    tokio::spawn(connection);
    for size in [10, 100_000, UPLOAD_BYTES].repeat(20) {
        let request = Request::post("https://proxy/").body(body::whole(vec![0; size]));
        let response = sender.send_request(request.unwrap()).await.unwrap();
        assert_eq!(response.collect().await.unwrap().to_bytes(), "too big");
    }
}

#[tokio::test]
async fn a_connection_is_not_reused_after_a_rejected_upload() {
    let mut pair = Pair::new().await;
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    pair.route_to(listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                stream.read_until(b'!', &mut Vec::new()).await?;
                stream.write_all(REJECTION.as_bytes()).await?;
                // The task closes at the worst moment: when the next request arrives.
                stream.read_u8().await
            });
        }
    });
    for _ in 0..6 {
        let request = pair.begin("POST /", "Content-Length: 1\r\n").await;
        assert_contains(&finish(request, b"!").await, "too big");
    }
}
