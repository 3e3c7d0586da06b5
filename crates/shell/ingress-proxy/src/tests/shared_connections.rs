//! Many clients share a connection between two proxies, so no request may break it.

use http::Request;
use http::header::CONTENT_LENGTH;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::{Pair, assert_contains, finish};
use crate::{body, tls};

#[tokio::test]
async fn any_number_of_streamed_uploads_may_end_with_an_empty_frame() {
    let pair = Pair::new().await;
    let io = TokioIo::new(pair.connect(tls::H2).await);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
    let (mut sender, connection) = Box::pin(handshake).await.unwrap();
    tokio::spawn(connection);
    // A gRPC client states no length. curl states a length of zero for an empty form.
    let uploads = [("/", "text"), ("/grpc/Call", "text"), ("/", "")];
    for (path, text) in uploads.into_iter().flat_map(|one| [one; 120]) {
        let mut request = Request::post(format!("https://proxy{path}"));
        if text.is_empty() {
            request = request.header(CONTENT_LENGTH, 0);
        }
        // The sender of a stream learns only after the data that the body has ended.
        let body = StreamBody::new(BodyStream::new(body::whole(text)));
        let response = sender.send_request(request.body(body).unwrap()).await;
        let seen = response.unwrap().collect().await.unwrap().to_bytes();
        let size = format!("size={}", text.len());
        assert_contains(&String::from_utf8_lossy(&seen), &size);
    }
}

#[tokio::test]
async fn uploads_that_a_node_refuses_break_no_other_request() {
    let mut pair = Pair::new().await;
    for round in 0..20 {
        let name = ["a", "b"][round % 2];
        let task = pair.worker.table.tasks.remove(name).unwrap();
        pair.worker.apply();
        let upload = async |size: usize| {
            let length = format!("Content-Length: {size}\r\n");
            let answer = finish(pair.begin("POST /", &length).await, &vec![0; size]).await;
            assert_contains(&answer, &format!("size={size}"));
        };
        tokio::join!(
            Box::pin(upload(0)),
            Box::pin(upload(20_000)),
            Box::pin(upload(20_000)),
            Box::pin(upload(20_000)),
            Box::pin(upload(60_000)),
            Box::pin(upload(100_000))
        );
        pair.worker.table.tasks.insert(name.to_owned(), task);
    }
}
