//! Tests of requests whose clients leave before a silent task answers.

use std::time::Duration;

use ingress_routes::Target;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::{LOCALHOST, Pair};
use crate::abandonment::WAIT_MIN;
use crate::metrics::RequestCounts;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Leaves the proxy time to forward a body.
const LONG_WAIT: Duration = WAIT_MIN.saturating_add(Duration::from_secs(5));

const FIRST_CHUNK: &str = "4\r\nfile\r\n";
const ALL_CHUNKS: &str = "4\r\nfile\r\n0\r\n\r\n";

/// A route to a server that accepts connections, and never answers.
struct SilentSite {
    pair: Pair,
    server: TcpListener,
}

impl SilentSite {
    async fn with_task(has_long_polls: bool) -> Self {
        let mut pair = Pair::new().await;
        let server = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
        let silent_port = server.local_addr().unwrap().port();
        for task in pair.worker.table.tasks.values_mut() {
            task.ports.insert(silent_port);
        }
        pair.worker.apply();
        pair.edit(|entry| {
            let route = &mut entry.routes[0];
            route.owner.has_long_polls = has_long_polls;
            if let Target::Tasks { port, .. } = &mut route.target {
                *port = silent_port;
            }
        });
        Self { pair, server }
    }

    async fn with_url() -> Self {
        let server = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
        let url = format!("url=http://{}", server.local_addr().unwrap());
        Self { pair: Pair::with(&url).await, server }
    }

    /// Abandons one request, which has a streamed body if there are `chunks`. Returns the counts of
    /// its route, and checks that those of the tasks, which decide rollbacks, stay empty.
    async fn abandon(self, chunks: Option<&str>, wait: Duration) -> RequestCounts {
        let headers = if chunks.is_some() { "Transfer-Encoding: chunked\r\n" } else { "" };
        let mut visitor = self.pair.begin("POST /", headers).await;
        visitor.write_all(chunks.unwrap_or_default().as_bytes()).await.unwrap();
        visitor.flush().await.unwrap();

        let _connection = timeout(TIMEOUT, self.server.accept()).await.unwrap().unwrap();
        sleep(wait).await;
        drop(visitor);

        let mut counts = RequestCounts::default();
        let counted = async {
            while counts.responses() == 0 {
                sleep(Duration::from_millis(20)).await;
                for metrics in crate::take_metrics(self.pair.entry.dir.path()) {
                    assert!(metrics.tasks.is_empty(), "{:?}", metrics.tasks);
                    for route in &metrics.routes {
                        counts.add(&route.counts);
                    }
                }
            }
        };
        timeout(TIMEOUT, counted).await.unwrap();
        counts
    }
}

#[tokio::test]
async fn a_visitor_who_leaves_at_once_is_no_failure() {
    let site = Box::pin(SilentSite::with_task(false)).await;
    assert_eq!(Box::pin(site.abandon(None, Duration::ZERO)).await.errors(), 0);
}

#[tokio::test]
async fn a_cancelled_upload_is_no_failure_on_any_route() {
    for site in
        [Box::pin(SilentSite::with_task(false)).await, Box::pin(SilentSite::with_url()).await]
    {
        assert_eq!(Box::pin(site.abandon(Some(FIRST_CHUNK), Duration::ZERO)).await.errors(), 0);
    }
}

#[tokio::test]
#[ignore = "soak: waits until an abandoned request counts"]
async fn an_abandoned_request_fails_its_route_but_not_its_task() {
    let site = Box::pin(SilentSite::with_task(false)).await;
    let counts = Box::pin(site.abandon(None, WAIT_MIN)).await;
    assert_eq!((counts.errors(), counts.ejections), (1, 0));
}

#[tokio::test]
#[ignore = "soak: waits until an abandoned request counts"]
async fn an_abandoned_long_poll_does_not_fail() {
    let site = Box::pin(SilentSite::with_task(true)).await;
    assert_eq!(Box::pin(site.abandon(None, WAIT_MIN)).await.errors(), 0);
}

#[tokio::test]
#[ignore = "soak: waits until an abandoned request counts"]
async fn an_abandoned_request_to_a_url_fails_its_route() {
    let site = Box::pin(SilentSite::with_url()).await;
    assert_eq!(Box::pin(site.abandon(None, WAIT_MIN)).await.errors(), 1);
}

#[tokio::test]
#[ignore = "soak: waits until two abandoned requests count"]
async fn an_abandoned_upload_fails_only_if_the_client_had_sent_it_all() {
    for (chunks, errors) in [(ALL_CHUNKS, 1), (FIRST_CHUNK, 0)] {
        let site = Box::pin(SilentSite::with_task(false)).await;
        assert_eq!(Box::pin(site.abandon(Some(chunks), LONG_WAIT)).await.errors(), errors);
    }
}
