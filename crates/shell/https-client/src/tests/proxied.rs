//! Tests against a scripted proxy on loopback.

use super::*;

const ESTABLISHED: &[u8] = b"HTTP/1.1 200 OK\r\n\r\n";

/// A proxy and a server, neither of which has accepted a connection yet.
struct Scene {
    proxy: TcpListener,
    server: TcpListener,
}

impl Scene {
    async fn new() -> Self {
        let bind = || TcpListener::bind("127.0.0.1:0");
        Self { proxy: bind().await.unwrap(), server: bind().await.unwrap() }
    }

    fn settings(&self, exceptions: &str) -> Proxy {
        let url = format!("http://ann:s3cret@{}", self.proxy.local_addr().unwrap());
        let proxy = Proxy::from_variables(|name| match name {
            "HTTPS_PROXY" => Some(url.clone()),
            _ => Some(exceptions.to_owned()),
        });
        proxy.unwrap()
    }

    /// Returns settings for which loopback addresses count as public.
    fn public(&self, exceptions: &str) -> Proxy {
        let mut proxy = self.settings(exceptions);
        proxy.is_direct = |_| false;
        proxy
    }

    fn post(&self, client: Client, proxy: Proxy, host: &str) -> PendingResponse {
        let client = Client { proxy: Some(Arc::new(proxy)), ..client };
        let server = format!("{host}:{}", self.server.local_addr().unwrap().port());
        let server: Authority = server.parse().unwrap();
        let request = Request::post("/hook").body("{}".into()).unwrap();
        tokio::spawn(async move { client.send(&server, request).await })
    }

    /// Checks the request for a tunnel, and answers it.
    async fn answer_connect(&self, answer: &[u8]) -> TcpStream {
        let mut stream = accept(&self.proxy).await;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap().into());
        }

        let server = self.server.local_addr().unwrap();
        assert!(head.starts_with(&format!("CONNECT {server} ")), "{head}");
        assert!(head.contains("Basic YW5uOnMzY3JldA==") && !head.contains("hook"), "{head}");
        stream.write_all(answer).await.unwrap();
        stream
    }
}

async fn accept(listener: &TcpListener) -> TcpStream {
    tokio::time::timeout(Duration::from_secs(60), listener.accept()).await.unwrap().unwrap().0
}

fn https() -> Client {
    Client::https(RootCertStore::empty(), None).unwrap()
}

async fn assert_blames_proxy(response: PendingResponse, cause: &str) {
    let error = response.await.unwrap().unwrap_err().to_string();
    assert!(error.contains("the proxy http://127.0.0.1:") && error.contains(cause), "{error}");
    assert!(!error.contains("s3cret") && !error.contains("hook"), "{error}");
}

#[tokio::test]
async fn a_tunnel_verifies_the_server_and_follows_no_redirect() {
    for (name, is_accepted) in [("127.0.0.1", true), ("other.test", false)] {
        let scene = Scene::new().await;
        let (servers, server) = self_signed(name);
        let (clients, client) = self_signed("client");
        let client = Client::https(servers, Some(client)).unwrap();
        let response = scene.post(client, scene.public(""), "127.0.0.1");

        let stream = scene.answer_connect(ESTABLISHED).await;
        let accepted = mutual_tls(server, clients).accept(stream).await;
        assert_eq!(accepted.is_ok(), is_accepted);
        let Ok(mut stream) = accepted else {
            assert!(response.await.unwrap().is_err());
            continue;
        };

        let request = read_request(&mut stream).await;
        assert!(request.starts_with("POST /hook ") && !request.contains("Basic"), "{request}");
        stream.write_all(b"HTTP/1.1 307 Moved\r\nlocation: /other\r\n\r\n").await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(response.await.unwrap().unwrap().status(), 307);
    }
}

#[tokio::test]
async fn private_servers_exceptions_and_unencrypted_requests_bypass_the_proxy() {
    let scene = Scene::new().await;
    for (client, proxy, host) in [
        (https(), scene.settings(""), "127.0.0.1"),
        (https(), scene.settings(""), "localhost"),
        (https(), scene.public("127.0.0.0/8"), "127.0.0.1"),
        (Client::plaintext(), scene.public(""), "127.0.0.1"),
    ] {
        let response = scene.post(client, proxy, host);
        accept(&scene.server).await;
        assert!(response.await.unwrap().is_err());
    }
}

#[tokio::test]
async fn a_proxy_that_refuses_or_is_down_is_named_without_its_password() {
    let scene = Scene::new().await;
    let response = scene.post(https(), scene.public(""), "127.0.0.1");
    let _open = scene.answer_connect(b"HTTP/1.1 407 ann:s3cret is wrong\r\n\r\n").await;
    assert_blames_proxy(response, "authorization required").await;

    // The request starts only when this task waits, so it finds the port closed.
    let response = scene.post(https(), scene.public(""), "127.0.0.1");
    drop(scene.proxy);
    assert_blames_proxy(response, "refused").await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_proxy_is_named() {
    let scene = Scene::new().await;
    assert_blames_proxy(scene.post(https(), scene.public(""), "127.0.0.1"), "no answer").await;
}
