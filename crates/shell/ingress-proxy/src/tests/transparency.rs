//! Requests and responses that other proxies forward arrive unchanged.

use std::net::IpAddr;

use http::HeaderMap;
use ingress_routes::{Route, Target, Upstream};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use super::{HTTP, LOCALHOST, Pair, assert_contains, finish, read_head};
use crate::{headers, take_metrics};

impl Pair {
    async fn ask_without_tls(&self, host: &str, path: &str) -> String {
        let stream = TcpStream::connect((self.entry.addresses.public, HTTP)).await;
        let head = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n");
        finish(stream.unwrap(), head.as_bytes()).await
    }
}

#[tokio::test]
async fn a_task_is_reached_on_its_own_port_when_the_route_has_another() {
    let mut pair = Pair::new().await;
    pair.edit(|entry| {
        if let Target::Tasks { port, h2c, backends } = &mut entry.routes[0].target {
            backends[0].upstream = Some(Upstream { port: *port, ..Upstream::default() });
            (*port, *h2c) = (1, true);
        }
    });
    assert_contains(&pair.ask("GET /", "").await, "/ HTTP/1.1 size=0");
}

#[tokio::test]
async fn no_client_inherits_the_login_of_a_connection() {
    let mut pair = Pair::new().await;
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    pair.route_to(listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut is_logged_in = false;
                while stream.peek(&mut [0]).await.is_ok_and(|read| read > 0) {
                    is_logged_in |= read_head(&mut stream).await.contains("authorization");
                    let status = if is_logged_in { 200 } else { 403 };
                    let answer = format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n");
                    stream.write_all(answer.as_bytes()).await.unwrap();
                }
            });
        }
    });
    for login in ["NTLM abc", "negotiate abc"].repeat(4) {
        let login = format!("Authorization: {login}\r\n");
        assert_contains(&pair.ask("GET /", &login).await, " 200 ");
        // The workers take turns, and each has its own pool.
        for _ in 0..2 {
            assert_contains(&pair.ask("GET /", "").await, " 403 ");
        }
    }
}

#[test]
fn the_real_address_is_the_last_one_that_is_not_a_trusted_proxy() {
    let real_ip = |lines: &[(&'static str, &str)]| {
        let mut sent = HeaderMap::new();
        for (name, value) in lines {
            sent.append(*name, value.parse().unwrap());
        }
        let trusts = |address: IpAddr| address.to_string().starts_with("10.");
        let peer = headers::PeerAddress::new([10, 0, 0, 1].into());
        headers::forward(&mut sent, &peer, true, trusts);
        sent["x-real-ip"].to_str().unwrap().to_owned()
    };
    let (chain, claim) = ("x-forwarded-for", ("x-real-ip", "198.18.0.66"));
    let client = "198.18.0.7";
    assert_eq!(real_ip(&[(chain, "198.18.0.66, 198.18.0.7"), claim]), client);
    assert_eq!(real_ip(&[(chain, "x, 198.18.0.7:99"), (chain, "10.0.0.2")]), client);
    assert_eq!(real_ip(&[(chain, "198.18.0.66, unknown")]), "10.0.0.1");
    assert_eq!(real_ip(&[claim]), "198.18.0.66");
    assert_eq!(real_ip(&[]), "10.0.0.1");
}

#[test]
fn the_claims_of_one_request_do_not_reach_the_next_on_its_connection() {
    let peer = headers::PeerAddress::new("2001:db8::1".parse().unwrap());
    let chain_after = |claim: Option<&str>, is_trusted: bool| {
        let mut sent = HeaderMap::new();
        if let Some(claim) = claim {
            headers::set(&mut sent, "x-forwarded-for", claim);
        }
        headers::forward(&mut sent, &peer, true, |_| is_trusted);
        sent["x-forwarded-for"].to_str().unwrap().to_owned()
    };

    assert_eq!(chain_after(Some("198.18.0.7"), true), "198.18.0.7, 2001:db8::1");
    assert_eq!(chain_after(None, true), "2001:db8::1");
    assert_eq!(chain_after(Some("198.18.0.7"), false), "2001:db8::1");
}

#[tokio::test]
async fn a_get_request_keeps_its_chunked_body() {
    let pair = Pair::new().await;
    let request = pair.begin("GET /", "Transfer-Encoding: chunked\r\n").await;
    assert_contains(&finish(request, b"3\r\nabc\r\n0\r\n\r\n").await, "size=3");
}

#[tokio::test]
async fn every_upgrade_passes_except_those_that_carry_http() {
    let pair = Pair::new().await;
    for (asked, agreed) in [("DERP", "DERP"), ("h2c, SPDY/3.1", "SPDY/3.1")] {
        let (_, head) = pair.upgrade(asked).await;
        assert_contains(&head, " 101 ");
        assert_contains(&head, &format!("upgrade: {agreed}\r\n"));
    }
    for asked in ["h2c", "H2C-14", "HTTP/2.0", "TLS/1.2"] {
        assert_contains(&pair.upgrade(asked).await.1, " 200 ");
    }
}

#[tokio::test]
async fn irregular_responses_arrive_whole() {
    let mut pair = Pair::new().await;
    let rest = "Content-Length: 2\r\n\r\nok";
    for lines in [
        "Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n".to_owned(),
        format!("Content-Length: 2\r\n{rest}"),
        format!("X-A : b\r\n{rest}"),
        format!("X-A: b\r\n c\r\n{rest}"),
        format!("{}{rest}", "Set-Cookie: a=1\r\n".repeat(120)),
    ] {
        pair.answer_with(format!("HTTP/1.1 200 OK\r\n{lines}").leak()).await;
        let answer = pair.ask("GET /", "").await;
        assert_contains(&answer, " 200 ");
        assert_contains(&answer, "\r\nok");
    }
}

#[tokio::test]
async fn the_cause_of_a_502_crosses_the_hop_into_the_log_and_the_metrics() {
    let mut pair = Pair::new().await;
    pair.edit(|entry| entry.has_access_log = true);
    for (answer, code) in [
        ("\0\u{1}\u{2}\u{3}", "invalid-response"),
        ("", "connection-closed"),
        ("HTTP/1.1 101 X\r\nUpgrade: x\r\n\r\n", "unexpected-upgrade"),
    ] {
        pair.answer_with(answer).await;
        assert_contains(&pair.ask("GET /", "").await, " 502 ");
        let metrics = take_metrics(pair.entry.dir.path()).remove(0);
        assert_contains(&metrics.log, &format!(r#""error":"{code}""#));
        assert_eq!(metrics.routes[0].cause, code);
    }
}

#[tokio::test]
async fn a_redirect_names_no_inner_port_behind_port_forwarding() {
    let pair = Pair::new().await;
    let redirect = pair.ask_without_tls("proxy", "/a").await;
    assert_contains(&redirect, "location: https://proxy/a\r\n");
}

#[tokio::test]
async fn a_route_for_challenges_wins_and_the_cluster_answers_unknown_tokens() {
    let mut pair = Pair::new().await;
    pair.answer_with("HTTP/1.0 200 OK\r\n\r\nfrom the task").await;
    let add_route = |entry: &mut ingress_routes::Entry| {
        entry.routes[1] =
            Route { path: "/.well-known/acme-challenge".to_owned(), ..entry.routes[0].clone() };
    };
    let challenge = format!("/.well-known/acme-challenge/{}", "t".repeat(43));
    assert_contains(&pair.ask_without_tls("proxy", &challenge).await, "ttt.print");
    pair.edit(add_route);
    assert_contains(&pair.ask_without_tls("proxy", &challenge).await, "from the task");
    pair.answer_with("HTTP/1.0 404 Not Found\r\n\r\n").await;
    pair.edit(add_route);
    assert_contains(&pair.ask_without_tls("proxy", &challenge).await, "ttt.print");
}

#[tokio::test]
async fn dots_beside_encoded_slashes_pass_only_on_a_host_without_path_routes() {
    let mut pair = Pair::new().await;
    let line = "GET /img/https%3A%2F%2Fx.test%2F..%2Fa.png";
    assert_contains(&pair.ask(line, "").await, " 400 ");
    pair.edit(|entry| entry.routes.truncate(1));
    assert_contains(&pair.ask(line, "").await, "%2F..%2Fa.png HTTP/1.1");
    assert_contains(&pair.ask("GET /a/../b", "").await, " 400 ");
}
