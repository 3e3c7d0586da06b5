//! Tests of the ejection of a task that fails while its sibling succeeds.

use ingress_routes::{Target, Upstream};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::{LOCALHOST, Pair, assert_contains};

/// Enough requests for a verdict on one of two tasks.
const TRIAL: usize = 120;

/// Starts a server that fails each request whose head contains `broken`, and returns its port.
async fn server(broken: &'static str) -> u16 {
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > "\r\n".len() {}

            let status = if head.contains(broken) { "500 Error" } else { "200 OK" };
            let response = format!("HTTP/1.0 {status}\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    port
}

impl Pair {
    /// Makes the tasks `a` and `b` each fail the requests that contain a text.
    async fn breaking(broken: [&'static str; 2]) -> Self {
        let mut pair = Self::new().await;
        let ports = [server(broken[0]).await, server(broken[1]).await];
        for task in pair.worker.table.tasks.values_mut() {
            task.ports.extend(ports);
        }
        pair.worker.apply();

        pair.edit(|entry| {
            if let Target::Tasks { backends, .. } = &mut entry.routes[0].target {
                for (backend, port) in backends.iter_mut().zip(ports) {
                    backend.upstream = Some(Upstream { port, ..Upstream::default() });
                }
            }
        });
        pair
    }

    /// Sends requests, and returns how many of them failed.
    async fn failures(&self, count: usize, line: &str, headers: &str) -> usize {
        let mut failures = 0;
        for _ in 0..count {
            failures += usize::from(!self.ask(line, headers).await.contains(" 200 "));
        }
        failures
    }

    /// Returns the header with the cookie that a new visitor gets.
    async fn new_cookie(&self) -> String {
        let answer = self.ask("GET /", "").await;
        let (_, rest) = answer.split_once("set-cookie: ").unwrap();
        format!("Cookie: {}\r\n", rest.split_once(';').unwrap().0)
    }
}

#[tokio::test]
async fn a_failing_task_is_ejected_until_no_other_is_left() {
    let mut pair = Pair::breaking(["GET", "/broken"]).await;
    assert!(pair.failures(TRIAL, "GET /", "").await >= 16);

    let metrics = crate::take_metrics(pair.entry.dir.path()).remove(0).routes.remove(0);
    assert!(metrics.counts.ejections > 0);
    assert_eq!(Vec::from_iter(metrics.ejected_tasks), ["a"]);

    // The ejection outlives a new table. If it ends meanwhile, a few requests fail before the next.
    pair.edit(|entry| entry.has_access_log = true);
    assert!(pair.failures(100, "GET /", "").await < 15);

    pair.edit(|entry| {
        if let Target::Tasks { backends, .. } = &mut entry.routes[0].target {
            backends.truncate(1);
        }
    });
    assert_contains(&pair.ask("GET /", "").await, " 500 ");
}

#[tokio::test]
async fn a_visitor_with_a_cookie_cannot_eject_a_task_with_a_broken_page() {
    let mut pair = Pair::breaking(["/broken"; 2]).await;
    pair.edit(|entry| entry.routes[0].owner.is_sticky = true);
    let own = pair.new_cookie().await;
    let mut other = own.clone();
    for _ in 0..64 {
        if other == own {
            other = pair.new_cookie().await;
        }
    }
    assert_ne!(own, other);

    for _ in 0..40 {
        assert_eq!(pair.failures(1, "GET /broken", &own).await, 1);
        assert_eq!(pair.failures(1, "GET /broken", "").await, 1);
        assert_eq!(pair.failures(1, "GET /", &other).await, 0);
    }

    // A visitor whose task is ejected would get a new cookie.
    let answer = pair.ask("GET /", &own).await;
    assert!(answer.contains(" 200 ") && !answer.contains("set-cookie"), "{answer}");
}

#[tokio::test]
async fn an_update_with_an_error_limit_sees_all_errors_of_its_canary() {
    let mut pair = Pair::breaking(["GET", "/broken"]).await;
    pair.edit(|entry| {
        entry.routes[0].owner.is_updating = true;
        entry.routes[0].owner.has_error_limit = true;
    });

    let failures = pair.failures(2 * TRIAL, "GET /", "").await as u64;
    assert!(failures > 70, "{failures}");
    let counted = crate::take_metrics(pair.entry.dir.path()).remove(0).tasks;
    assert!(counted.contains(&("a".to_owned(), failures, failures)), "{counted:?}");
}

#[tokio::test]
async fn a_task_that_fails_fast_does_not_attract_the_requests_of_a_busy_one() {
    let mut pair = Pair::breaking(["GET", "/broken"]).await;
    let never_answers = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    let port = never_answers.local_addr().unwrap().port();
    pair.worker.table.tasks.get_mut("b").unwrap().ports.insert(port);
    pair.worker.apply();
    pair.edit(|entry| {
        // This rules out an ejection, so only the choice of a task is tested.
        entry.routes[0].owner.is_updating = true;
        entry.routes[0].owner.has_error_limit = true;

        let mut backends = Vec::new();
        if let Target::Tasks { backends: both, .. } = &entry.routes[1].target {
            backends.push(both[1].clone());
        }
        entry.routes[1].target = Target::Tasks { port, h2c: false, backends };
    });

    let _keeps_b_busy = pair.begin("GET /grpc/slow", "").await;
    let limit = std::time::Duration::from_secs(30);
    let _connection = tokio::time::timeout(limit, never_answers.accept()).await.unwrap();
    let failures = pair.failures(100, "GET /", "").await;
    assert!(failures < 80, "{failures}");
}
