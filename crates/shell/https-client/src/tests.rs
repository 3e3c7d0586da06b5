//! Tests against scripted servers on loopback.

use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::*;

mod proxied;

const OK_HEADERS: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n";

type PendingResponse = JoinHandle<Result<Response, Error>>;

/// Spawns a request, and returns the server's end of its connection.
async fn post(client: Client) -> (PendingResponse, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap().to_string().parse().unwrap();
    let request = Request::post("/a?b").body("{}".into()).unwrap();
    let response = tokio::spawn(async move { client.send(&server, request).await });
    (response, listener.accept().await.unwrap().0)
}

async fn read_request(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut request = String::new();
    while !request.ends_with("{}") {
        request.push(stream.read_u8().await.unwrap().into());
    }
    request
}

async fn assert_closed(mut stream: TcpStream) {
    let read = tokio::time::timeout(Duration::from_secs(60), stream.read_u8());
    assert!(read.await.unwrap().is_err());
}

fn self_signed(name: &str) -> (RootCertStore, ClientCertificate) {
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
    let chain = vec![params.self_signed(&key).unwrap().der().clone()];
    let key = key.into();
    (roots(chain.clone()), ClientCertificate { chain, key })
}

fn mutual_tls(server: ClientCertificate, clients: RootCertStore) -> TlsAcceptor {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(clients.into(), provider.clone());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(server.chain, server.key);
    Arc::new(config.unwrap()).into()
}

#[test]
fn uses_default_ports_and_strips_ipv6_brackets() {
    let https = Client::https(RootCertStore::empty(), None).unwrap();
    let [name, ipv6] = ["localhost", "[::1]:8"].map(Authority::from_static);
    assert_eq!(https.endpoint(&name), ("localhost", 443));
    assert_eq!(https.endpoint(&ipv6), ("::1", 8));
    assert_eq!(Client::plaintext().endpoint(&name), ("localhost", 80));
}

#[tokio::test]
async fn sets_the_host_and_does_not_follow_redirects() {
    let (response, mut stream) = post(Client::plaintext()).await;
    let request = read_request(&mut stream).await;
    let addr = stream.local_addr().unwrap();
    assert!(request.starts_with(&format!("POST /a?b HTTP/1.1\r\nhost: {addr}\r\n")));
    let redirect = b"HTTP/1.1 307 Temporary Redirect\r\nlocation: /c\r\n\r\n";
    stream.write_all(redirect).await.unwrap();
    assert_eq!(response.await.unwrap().unwrap().status(), 307);
}

#[tokio::test]
async fn reads_a_late_body_up_to_the_limit() {
    for (limit, expected) in [(4, Some("body".into())), (3, None)] {
        let (response, mut stream) = post(Client::plaintext()).await;
        read_request(&mut stream).await;
        stream.write_all(OK_HEADERS).await.unwrap();
        let body = response.await.unwrap().unwrap().into_body();
        tokio::task::yield_now().await;
        stream.write_all(b"body").await.unwrap();
        assert_eq!(read_body(body, limit).await.ok(), expected);
        assert_closed(stream).await;
    }
}

#[tokio::test]
async fn cancelling_a_request_closes_the_connection() {
    let (response, mut stream) = post(Client::plaintext()).await;
    read_request(&mut stream).await;
    response.abort();
    assert_closed(stream).await;
}

#[tokio::test]
async fn dropping_an_unread_body_closes_the_connection() {
    let (response, mut stream) = post(Client::plaintext()).await;
    read_request(&mut stream).await;
    stream.write_all(OK_HEADERS).await.unwrap();
    drop(response.await.unwrap().unwrap());
    assert_closed(stream).await;
}

#[tokio::test]
async fn presents_the_client_certificate() {
    let (servers, server) = self_signed("127.0.0.1");
    let (clients, client) = self_signed("client");
    let (response, stream) = post(Client::https(servers, Some(client)).unwrap()).await;
    let mut stream = mutual_tls(server, clients).accept(stream).await.unwrap();
    read_request(&mut stream).await;
    stream.write_all(OK_HEADERS).await.unwrap();
    stream.flush().await.unwrap();
    assert_eq!(response.await.unwrap().unwrap().status(), 200);
}

#[tokio::test]
async fn rejects_an_untrusted_root_and_a_wrong_name() {
    let untrusted = (self_signed("127.0.0.1").0, self_signed("127.0.0.1").1);
    for (servers, server) in [untrusted, self_signed("other")] {
        let (response, stream) = post(Client::https(servers.clone(), None).unwrap()).await;
        assert!(mutual_tls(server, servers).accept(stream).await.is_err());
        let error = response.await.unwrap().unwrap_err().to_string();
        assert!(error.contains("invalid peer certificate"), "{error}");
    }
}

#[test]
fn retry_after_is_seconds_or_a_date() {
    let pause = |value: &str| {
        let header = (http::header::RETRY_AFTER, value.parse().unwrap());
        crate::retry_after(&http::HeaderMap::from_iter([header]))
    };
    assert_eq!(pause("120").map(|pause| pause.as_secs()), Some(120));
    assert!(pause("Fri, 31 Dec 9999 23:59:59 GMT").is_some());
    assert_eq!(pause("soon"), None);
}
