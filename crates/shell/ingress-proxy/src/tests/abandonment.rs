//! Tests of requests whose clients leave before a silent task answers.

use std::time::Duration;

use ingress_routes::Target;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::{LOCALHOST, Pair};
use crate::abandonment::WAIT_MIN;
use crate::metrics::RequestCounts;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Abandons one request after a long wait. Returns the counts of its route, and checks that those
/// of the tasks, which decide rollbacks, stay empty.
async fn abandon(has_long_polls: bool) -> RequestCounts {
    let mut pair = Pair::new().await;
    let never_answers = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    let silent_port = never_answers.local_addr().unwrap().port();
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

    let visitor = pair.begin("GET /", "").await;
    let _connection = timeout(TIMEOUT, never_answers.accept()).await.unwrap().unwrap();
    sleep(WAIT_MIN).await;
    drop(visitor);

    let mut counts = RequestCounts::default();
    let counted = async {
        while counts.responses() == 0 {
            sleep(Duration::from_millis(20)).await;
            for metrics in crate::take_metrics(pair.entry.dir.path()) {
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

#[tokio::test]
#[ignore = "soak: waits until an abandoned request counts"]
async fn an_abandoned_request_fails_its_route_but_not_its_task() {
    let counts = Box::pin(abandon(false)).await;
    assert_eq!((counts.errors(), counts.ejections), (1, 0));
}

#[tokio::test]
#[ignore = "soak: waits until an abandoned request counts"]
async fn an_abandoned_long_poll_does_not_fail() {
    assert_eq!(Box::pin(abandon(true)).await.errors(), 0);
}
