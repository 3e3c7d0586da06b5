//! Tests of each middleware, through two proxies.

use std::io::Read;

use flate2::read::GzDecoder;
use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use ingress_routes::{AuthService, Route, RouteOptions, Target, path};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::{HTTP, LOCALHOST, Pair, assert_contains, finish, read_head};
use crate::tls;

/// The user `ann` with the password `secret`.
const USER: &str = "ann:$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";
const LOGIN: &str = "Authorization: Basic YW5uOnNlY3JldA==\r\n";
const WRONG_LOGIN: &str = "Authorization: Basic YW5uOndyb25n\r\n";

fn options(keys: &str) -> RouteOptions {
    RouteOptions::of(&format!("proxy:1,{keys}").parse().unwrap())
}

impl Pair {
    pub(super) async fn with(keys: &str) -> Self {
        let mut pair = Self::new().await;
        pair.set(keys);
        pair
    }

    fn set(&mut self, keys: &str) {
        self.edit(|entry| {
            (entry.routes[0].options, entry.routes[0].strip) = (options(keys), false)
        });
    }

    async fn plain(&self, head: &str) -> String {
        let stream = TcpStream::connect((self.entry.addresses.public, HTTP)).await;
        finish(stream.unwrap(), format!("{head}\r\n\r\n").as_bytes()).await
    }

    /// Protects the first route with a service that sends `answer`, and returns its questions.
    async fn authenticate_with(
        &mut self,
        answer: &'static str,
    ) -> tokio::sync::mpsc::UnboundedReceiver<String> {
        let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (asked, questions) = tokio::sync::mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut silent = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let _may_be_unwanted = asked.send(read_head(&mut stream).await);
                stream.write_all(answer.as_bytes()).await.unwrap();
                silent.extend(answer.is_empty().then_some(stream));
            }
        });
        for task in self.worker.table.tasks.values_mut() {
            task.ports.insert(port);
        }
        self.worker.apply();
        self.edit(|entry| {
            let route = &mut entry.routes[0];
            let Target::Tasks { backends, .. } = route.target.clone() else { panic!() };
            route.options = options(&format!(
                "forward-auth=http://auth:{port}/verify?a,forward-auth.response-headers=Remote-User"
            ));
            let id = "id".to_owned();
            route.options.auth_services =
                [("auth".to_owned(), AuthService { id, backends })].into();
        });
        questions
    }
}

#[tokio::test]
async fn basic_authentication_admits_only_its_users_and_forgets_a_removed_one() {
    let keys = format!("basic-auth={USER},basic-auth.user-header=X-User,basic-auth.remove-header");
    let mut pair = Pair::with(&keys).await;
    for login in ["", WRONG_LOGIN, "Authorization: Basic Ym9iOnNlY3JldA==\r\n"] {
        assert_contains(&pair.ask("GET /", login).await, "www-authenticate: Basic realm=");
    }
    let seen = pair.ask("GET /", &format!("{LOGIN}X_User: forged\r\nX.User: forged\r\n")).await;
    assert_contains(&seen, r#""x-user": "ann""#);
    assert!(!seen.contains("forged") && !seen.contains("authorization"), "{seen}");
    assert_contains(&pair.upgrade("websocket").await.1, " 401 ");
    pair.set(&format!("basic-auth=b{USER}"));
    assert_contains(&pair.ask("GET /", LOGIN).await, " 401 ");
}

/// Returns the answer to a request for `/v1/admin` whose routes change while it waits for a task.
async fn answer_after_change(mut pair: Pair, change: impl FnOnce(&mut Vec<Route>)) -> String {
    let ready = pair.entry.table.entry.as_ref().unwrap().routes[0].target.clone();
    pair.edit(|entry| {
        if let Target::Tasks { backends, .. } = &mut entry.routes[0].target {
            backends.clear();
        }
    });
    let waiting = pair.begin("GET /v1/admin", "").await;
    let is_open = |all: Vec<crate::metrics::ProxyMetrics>| all[0].routes.iter().any(|r| r.open > 0);
    while !is_open(crate::take_metrics(pair.entry.dir.path())) {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }

    pair.edit(|entry| {
        entry.routes[0].target = ready;
        change(&mut entry.routes);
    });
    finish(waiting, b"").await
}

#[tokio::test]
async fn a_request_that_waits_for_a_task_does_not_slip_past_a_new_protection() {
    let protect = |routes: &mut Vec<Route>| routes[0].options = options("deny");
    assert_contains(&answer_after_change(Pair::new().await, protect).await, "route has changed");

    for (path, expected) in
        [("/v1/admin", "has changed"), ("/admin", "has changed"), ("/other", " 200 ")]
    {
        let add_route = |routes: &mut Vec<Route>| {
            let path = path.to_owned();
            routes.push(Route { path, options: options("deny"), ..routes[0].clone() });
        };
        let pair = Pair::with("strip-prefix=/v1").await;
        assert_contains(&answer_after_change(pair, add_route).await, expected);
    }
}

#[tokio::test]
async fn a_response_to_head_over_http2_has_no_body() {
    let pair = Pair::with(&format!("compress,compress.min-size=1,basic-auth={USER}")).await;
    let io = TokioIo::new(pair.connect(tls::H2).await);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
    let (mut sender, connection) = Box::pin(handshake).await.unwrap();
    tokio::spawn(connection);

    let health = format!("proxy{}", path::HEALTH);
    for (url, status) in [("proxy/", 401), ("proxy/%2e%2e", 400), ("other/", 404), (&health, 200)] {
        let request = http::Request::head(format!("https://{url}"))
            .header("accept-encoding", "gzip")
            .body(http_body_util::Empty::<bytes::Bytes>::new());
        let response = sender.send_request(request.unwrap()).await.unwrap();

        assert_eq!(response.status(), status);
        assert_ne!(response.headers()["content-length"], "0");
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "");
    }
}

#[tokio::test]
async fn an_allow_list_and_a_rate_limit_believe_only_trusted_proxies() {
    let mut pair = Pair::with("allow=192.0.2.0/24,rate-limit=1/h").await;
    let from = |address: &str| format!("X-Forwarded-For: {address}\r\nX-Real-IP: 192.0.2.9\r\n");
    assert_contains(&pair.ask("GET /", &from("192.0.2.1")).await, " 403 ");
    pair.edit(|entry| entry.trusted_proxies = vec![(LOCALHOST, 8)]);
    assert_contains(&pair.ask("GET /", &from("192.0.2.1, 198.51.100.1")).await, " 403 ");
    assert_contains(&pair.ask("GET /", &from("192.0.2.1")).await, " 200 ");
    // A new table keeps the counters.
    pair.edit(|entry| entry.thumbprint.clear());
    assert_contains(&pair.ask("GET /", &from("192.0.2.1")).await, "retry-after: 3");
    assert_contains(&pair.ask("GET /", &from("192.0.2.2")).await, " 200 ");
}

#[tokio::test]
async fn forward_authentication_describes_the_request_and_owns_its_headers() {
    let mut pair = Pair::new().await;
    pair.edit(|entry| entry.trusted_proxies = vec![(LOCALHOST, 8)]);
    let claims = "X-Forwarded-Uri: /forged\r\nX-Forwarded-Host: forged\r\nCookie: a=1\r\n\
        X-Original-URL: forged\r\nX.Original~URL: forged\r\nX.Forwarded.Uri: forged\r\n\
        Content-Length: 2\r\n";
    let mut asked = pair.authenticate_with("HTTP/1.0 200 OK\r\nRemote-User: ann\r\n\r\n").await;
    let claims = format!("{claims}Remote_User: eve\r\nRemote.User: eve\r\nRemote-User: eve\r\n");
    let seen = finish(pair.begin("POST /x?y", &claims).await, b"ab").await;
    assert_contains(&seen, r#""remote-user": "ann""#);
    assert!(seen.contains("size=2") && !seen.contains("eve"), "{seen}");
    let question = asked.recv().await.unwrap();
    for part in ["GET /verify?a ", "-uri: /x?y", "-method: POST", "-host: proxy", "a=1"] {
        assert_contains(&question, part);
    }
    assert!(!question.contains("forged"), "{question}");
    pair.authenticate_with("HTTP/1.0 302 Found\r\nLocation: /login\r\n\r\nlog in").await;
    let refused = pair.ask("GET /", "").await;
    assert!(refused.contains("location: /login") && refused.ends_with("log in"), "{refused}");
}

#[tokio::test]
async fn a_silent_or_missing_authentication_service_refuses_only_its_own_site() {
    let mut pair = Pair::with("forward-auth=http://nobody").await;
    assert_contains(&pair.ask("GET /", "").await, "service did not answer");
    let mut asked = pair.authenticate_with("").await;
    let waiting = pair.begin("GET /", "").await;
    asked.recv().await.unwrap();
    assert_contains(&pair.ask("GET /grpc/x", "").await, " 200 ");
    assert_contains(&finish(waiting, b"").await, " 503 ");
}

#[tokio::test]
async fn a_response_returns_through_the_steps_that_its_request_has_passed() {
    let pair = Pair::with(&format!(
        "hsts,cors=https://app.test,cors.methods=GET PUT,basic-auth={USER},\
         response-header=X-Inner: 1,request-header=X-Set: 1,request-header=X-Gone:"
    ))
    .await;
    let origin = "Origin: https://app.test\r\n";
    let preflight = format!("{origin}Access-Control-Request-Method: PUT\r\n");
    assert_contains(&pair.ask("OPTIONS /", &preflight).await, "allow-methods: GET,PUT");
    let refused = pair.ask("GET /", origin).await;
    for part in [" 401 ", "max-age=31536000", "allow-origin: https://app.test"] {
        assert_contains(&refused, part);
    }
    assert!(!refused.contains("x-inner"), "{refused}");
    let seen = pair.ask("GET /", &format!("{LOGIN}X-Gone: 1\r\nOrigin: https://b.test\r\n")).await;
    assert!(seen.contains("x-inner: 1") && seen.contains(r#""x-set": "1""#), "{seen}");
    assert!(!seen.contains("x-gone") && !seen.contains("allow-origin"), "{seen}");
}

#[tokio::test]
async fn text_outside_ascii_reaches_headers_unchanged() {
    let user = USER.replacen("ann", "jörg", 1);
    let pair = Pair::with(&format!(
        "redirect-path=^/old$ /büro,basic-auth={user},basic-auth.realm=Geschützt,\
         basic-auth.user-header=X-User,response-header=X-Site: Zürich"
    ))
    .await;
    assert_contains(&pair.ask("GET /old", "").await, "location: https://proxy/büro");
    assert_contains(&pair.ask("GET /", "").await, r#"realm="Geschützt""#);

    // The task shows the bytes of a request's headers as escapes.
    let seen = pair.ask("GET /", "Authorization: Basic asO2cmc6c2VjcmV0\r\n").await;
    assert_contains(&seen, "x-site: Zürich");
    assert_contains(&seen, r#""x-user": "j\xc3\xb6rg""#);
}

#[tokio::test]
async fn a_rewrite_cannot_leave_the_prefix_that_it_adds() {
    let pair = Pair::with("redirect-path=^/old$ /api,strip-prefix=/api,add-prefix=/public").await;
    assert_contains(&pair.ask("GET /old?q", "").await, "location: https://proxy/api?q");
    assert_contains(&pair.ask("GET /api/x?q", "").await, "/public/x?q HTTP/1.1");
    for path in ["/api../admin", "/api/..%2Fadmin", "/api%2e%2e/admin"] {
        assert_contains(&pair.ask(&format!("GET {path}"), "").await, " 400 ");
    }
    let long = format!("GET /{}", "a".repeat(9_000));
    assert_contains(&pair.ask(&long, "").await, " 414 ");
}

#[tokio::test]
async fn only_a_client_that_accepts_gzip_gets_it() {
    let pair = Pair::with("compress,scheme=both").await;
    let padding = "p".repeat(20_000);
    let head = format!("GET / HTTP/1.0\r\nHost: proxy\r\nX-Padding: {padding}");
    let plain = pair.plain(&format!("{head}\r\nAccept-Encoding: br, gzip;q=0")).await;
    assert!(plain.contains(&padding));
    let stream = TcpStream::connect((pair.entry.addresses.public, HTTP)).await;
    let (mut stream, mut body) = (stream.unwrap(), Vec::new());
    let request = format!("{head}\r\nAccept-Encoding: br, gzip\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    assert_contains(&read_head(&mut stream).await, "content-encoding: gzip");
    stream.read_to_end(&mut body).await.unwrap();
    let mut text = String::new();
    GzDecoder::new(&body[..]).read_to_string(&mut text).unwrap();
    assert!(text.contains(&padding) && body.len() < 1_000, "{}", body.len());
}

#[tokio::test]
async fn a_body_above_the_limit_is_refused_with_or_without_a_length() {
    let pair = Pair::with("max-body=4").await;
    let post = async |framing: &str, body: &str| {
        finish(pair.begin("POST /", framing).await, body.as_bytes()).await
    };
    let chunked = "Transfer-Encoding: chunked\r\n";
    assert_contains(&post("Content-Length: 5\r\n", "12345").await, " 413 ");
    assert_contains(&post(chunked, "5\r\n12345\r\n0\r\n\r\n").await, " 413 ");
    assert_contains(&post(chunked, "4\r\n1234\r\n0\r\n\r\n").await, "size=4");
}

#[tokio::test]
async fn any_host_and_the_health_path_are_served_over_plain_http() {
    let mut pair = Pair::new().await;
    assert_contains(&pair.plain(&format!("OPTIONS {} HTTP/1.0", path::HEALTH)).await, " 200 ");
    pair.edit(|entry| {
        entry.routes.push(Route {
            host: "*".to_owned(),
            options: options("scheme=http"),
            ..entry.routes[0].clone()
        });
    });
    let seen = pair.plain("GET / HTTP/1.0\r\nHost: 192.0.2.1").await;
    assert_contains(&seen, r#""x-forwarded-proto": "http""#);
    assert_contains(&pair.plain("GET / HTTP/1.0\r\nHost: proxy").await, " 308 ");
}

#[tokio::test]
async fn a_task_may_speak_https() {
    let mut pair = Pair::with("protocol=https").await;
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    pair.route_to(listener.local_addr().unwrap().port());
    let configs = tls::public(&tls::generate_identity().unwrap(), &tls::Tickets::new());
    let acceptor = TlsAcceptor::from(configs.unwrap().for_groups(&[]));
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = Box::pin(acceptor.accept(stream)).await.unwrap();
        read_head(&mut stream).await;
        finish(stream, b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\ntls").await;
    });
    assert!(pair.ask("GET /", "").await.ends_with("tls"));
}

#[tokio::test]
async fn a_key_of_a_later_release_refuses_the_route() {
    let mut pair = Pair::new().await;
    pair.edit(|entry| entry.routes[0].options.middlewares = vec![("oidc".into(), String::new())]);
    assert_contains(&pair.ask("GET /", "").await, "cannot serve the route");
}

const BROWSER: &str = "Accept: text/html,*/*;q=0.8\r\n";

impl Pair {
    async fn visit(&self, line: &str, headers: &str) -> String {
        finish(self.begin(line, headers).await, b"").await
    }
}

#[tokio::test]
async fn only_browsers_get_a_page_and_only_an_outage_gets_that_of_the_route() {
    let mut pair = Pair::with(&format!("compress,compress.min-size=0,basic-auth={USER}")).await;
    pair.edit(|entry| {
        entry.error_pages.insert("id".to_owned(), "<b>Back soon: {status}</b>".to_owned());
        let route = &mut entry.routes[0];
        route.target = Target::Tasks { port: 1, h2c: false, backends: Vec::new() };
        route.owner.error_page = Some("id".to_owned());
        route.owner.is_stopped = true;
    });

    let refused = pair.visit("GET /", &format!("{BROWSER}Accept-Encoding: gzip\r\n")).await;
    assert!(refused.contains("<h1>Login required") && refused.contains("www-authenticate"));
    assert!(!refused.contains("content-encoding"), "{refused}");

    assert!(pair.visit("GET /", &format!("{BROWSER}{LOGIN}")).await.ends_with("soon: 503</b>"));
    assert!(pair.visit("GET /", LOGIN).await.ends_with("no task is available\n"));
}

#[tokio::test]
async fn a_url_is_reached_behind_its_middleware_unless_it_is_the_cluster() {
    let port = super::task(false).await;
    let mut pair = Pair::with(&format!("url=http://localhost:{port},basic-auth={USER}")).await;
    pair.edit(|entry| {
        entry.routes[0].target = Target::Tasks { port: 0, h2c: false, backends: Vec::new() }
    });
    assert!(pair.visit("GET /", "").await.starts_with("HTTP/1.1 401"));
    assert!(pair.visit("GET /", LOGIN).await.starts_with("HTTP/1.1 200"));

    pair.edit(|entry| entry.cluster_ports.ports = [port].into());
    assert!(pair.visit("GET /", LOGIN).await.starts_with("HTTP/1.1 502"));
}

#[tokio::test]
async fn a_url_needs_a_trusted_certificate_and_a_loop_ends() {
    let mut pair = Pair::new().await;
    let own = pair.entry.addresses.public;
    let last_cause = |pair: &Pair| {
        let metrics = crate::take_metrics(pair.entry.dir.path()).into_iter();
        metrics.flat_map(|metrics| metrics.routes).map(|route| route.cause).collect::<String>()
    };
    let certificate = pair.certificate.clone();
    pair.edit(|entry| drop(entry.certificates.insert(own.to_string(), certificate)));

    for (option, cause) in [("", "server-untrusted"), (",url.insecure", "server-forbidden")] {
        pair.set(&format!("url=https://{own}:{}{option}", super::HTTPS));
        assert!(pair.visit("GET /", "").await.starts_with("HTTP/1.1 502"));
        assert_eq!(last_cause(&pair), cause);
    }
}
