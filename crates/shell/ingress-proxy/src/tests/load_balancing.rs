//! Tests of weights, sticky cookies, client IP addresses and metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use ingress_routes::{Backend, Owner, Route, Target};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{HTTP, Pair, assert_contains, finish};
use crate::limits::STALL_TIMEOUT;
use crate::metrics::ProxyMetrics;

impl Pair {
    /// Makes the tasks `a` and `b` two services with one route.
    fn share(&mut self, weights: [u16; 2], is_sticky: bool) {
        self.edit(|entry| {
            let model = entry.routes[0].clone();
            let share = |(name, weight): (&str, u16)| {
                let mut route = Route {
                    owner: Owner {
                        id: name.to_owned(),
                        name: name.to_owned(),
                        weight: Some(weight),
                        is_sticky,
                        ..Owner::default()
                    },
                    ..model.clone()
                };
                if let Target::Tasks { backends, .. } = &mut route.target {
                    *backends = vec![Backend {
                        task: name.to_owned(),
                        node: "worker".to_owned(),
                        upstream: None,
                    }];
                }
                route
            };
            entry.routes = ["a", "b"].into_iter().zip(weights).map(share).collect();
        });
    }

    fn figures(&self) -> ProxyMetrics {
        crate::take_metrics(self.entry.dir.path()).remove(0)
    }

    /// Sends requests, and returns how many of them `a` and `b` have answered.
    async fn spread(&self, count: usize, headers: &str) -> [u64; 2] {
        self.figures();
        for _ in 0..count {
            assert_contains(&self.ask("GET /", headers).await, " 200 ");
        }
        let tasks = self.figures().tasks.into_iter();
        let tasks: BTreeMap<_, _> = tasks.map(|(task, count, _)| (task, count)).collect();
        ["a", "b"].map(|task| tasks.get(task).copied().unwrap_or(0))
    }

    /// Sends bytes to the port for HTTP.
    async fn send(&self, text: &str) -> String {
        let stream = TcpStream::connect((self.entry.addresses.public, HTTP));
        finish(stream.await.unwrap(), text.as_bytes()).await
    }
}

#[tokio::test]
async fn services_share_a_route_by_weight_and_one_with_weight_0_stands_by() {
    let mut pair = Pair::new().await;
    pair.share([4, 1], false);
    let [a, b] = pair.spread(150, "").await;
    assert!(a + b == 150 && (5..65).contains(&b), "{a} {b}");
    pair.share([1, 0], false);
    assert_eq!(pair.spread(10, "").await, [10, 0]);
    crate::drain_task(pair.worker.dir.path(), "a");
    assert_eq!(pair.spread(3, "").await, [0, 3]);
}

#[tokio::test]
async fn a_shared_route_in_maintenance_gets_exactly_its_allowed_clients() {
    let mut pair = Pair::new().await;
    for (allowed, expected) in [("127.0.0.0/8", [0, 10]), ("198.18.0.9", [10, 0])] {
        pair.share([1, 1], false);
        pair.edit(|entry| {
            let keys = [("maintenance", ""), ("maintenance.allow", allowed)];
            entry.reserved_routes = entry.routes.split_off(1);
            entry.reserved_routes[0].options.middlewares =
                keys.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        });
        assert_eq!(pair.spread(10, "").await, expected, "{allowed}");
    }
}

#[tokio::test]
async fn a_cookie_keeps_a_client_with_its_task_until_that_drains() {
    let mut pair = Pair::new().await;
    let cookie_of = |answer: String| {
        let (_, rest) = answer.split_once("set-cookie: ")?;
        Some(format!("Cookie: x=é; {}\r\n", rest.split_once(';')?.0))
    };
    pair.share([1, 0], true);
    let first = cookie_of(pair.ask("GET /", "").await).unwrap();
    pair.share([0, 1], true);
    assert_eq!(pair.spread(10, &first).await, [10, 0]);
    assert_eq!(cookie_of(pair.ask("GET /", &first).await), None);
    crate::drain_task(pair.worker.dir.path(), "a");
    let second = cookie_of(pair.ask("GET /", &first).await).unwrap();
    pair.share([1, 1], true);
    assert_eq!(pair.spread(10, &second).await, [0, 10]);
}

#[tokio::test]
async fn only_a_trusted_proxy_may_name_the_client() {
    let mut pair = Pair::new().await;
    let preamble = "PROXY TCP4 198.18.0.7 198.18.0.1 50000 80\r\n";
    let request = "GET / HTTP/1.0\r\nHost: proxy\r\nX-Forwarded-Proto: https\r\n\
        X-Forwarded-For: 198.18.0.9\r\n\r\n";
    pair.edit(|entry| entry.trusted_proxies = vec![([127, 0, 0, 0].into(), 8)]);
    assert_contains(&pair.send(request).await, r#""x-forwarded-for": "198.18.0.9, 127."#);
    pair.edit(|entry| (entry.has_proxy_protocol, entry.has_access_log) = (true, true));
    assert_eq!(pair.send(request).await, "");
    // The client behind the load balancer is not trusted, so its claim of HTTPS does not count.
    assert_contains(&pair.send(&format!("{preamble}{request}")).await, " 308 ");
    assert_contains(&pair.figures().log, r#""client":"198.18.0.7""#);
    pair.edit(|entry| entry.trusted_proxies = vec![([198, 18, 0, 0].into(), 15)]);
    assert_contains(&pair.send(&format!("{preamble}{request}")).await, " 400 ");
    assert_contains(&pair.send(request).await, " 308 ");
}

#[tokio::test]
async fn each_request_is_counted_once_and_is_one_line_of_the_access_log() {
    let mut pair = Pair::new().await;
    pair.share([1, 0], false);
    pair.ask("GET /", "").await;
    assert_eq!(pair.figures().log, "");
    pair.edit(|entry| entry.has_access_log = true);
    let agent = "\"},{\\n\t\u{2028}";
    pair.ask("GET /x?token=secret", &format!("User-Agent: {agent}x\r\n")).await;
    pair.send("GET / HTTP/1.0\r\nHost: other\r\n\r\n").await;
    // A new table must not reset the metrics.
    pair.share([2, 0], false);
    let figures = pair.figures();
    let lines = figures.log.lines().map(serde_json::from_str::<Value>);
    let lines: Vec<_> = lines.map(Result::unwrap).collect();
    assert_eq!(lines.len(), 2);
    assert_eq!(lines[0]["user_agent"], format!("{agent}x"));
    assert_eq!([&lines[0]["path"], &lines[0]["service"]], ["/x", "a"]);
    assert_eq!([&lines[0]["status"], &lines[1]["status"]], [200, 404]);
    let counted = figures.routes.iter().filter(|r| r.counts.responses() > 0);
    let counted: Vec<_> = counted.map(|r| (&*r.route, r.counts.classes)).collect();
    assert_eq!(counted, [("proxy", [0, 1, 0, 0, 0]), ("", [0, 0, 0, 1, 0])]);
}

#[tokio::test]
#[ignore = "soak: waits for the timeouts of stalled clients"]
async fn stalled_clients_are_cut_off_and_do_not_count_against_a_task() {
    let pair = Pair::new().await;
    let mut silent = TcpStream::connect((pair.entry.addresses.public, HTTP)).await.unwrap();
    silent.write_all(b"GET / HT").await.unwrap();
    let small = pair.begin("POST /", "Content-Length: 10\r\n").await;
    let large = pair.begin("POST /", "Content-Length: 200000\r\n").await;
    assert_eq!(pair.spread(5, "").await.iter().sum::<u64>(), 5);
    let ended = async {
        assert!(silent.read_u8().await.is_err());
        let (small, large) = tokio::join!(finish(small, b"x"), finish(large, b"x"));
        assert_contains(&small, " 408 ");
        assert_contains(&large, " 502 ");
    };
    let wait_timeout = STALL_TIMEOUT + Duration::from_secs(60);
    tokio::time::timeout(wait_timeout, Box::pin(ended)).await.unwrap();
    assert_eq!(pair.figures().tasks, []);
}
