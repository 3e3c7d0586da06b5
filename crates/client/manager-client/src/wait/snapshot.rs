//! Describes services as they are now, for a command that has let the cluster do the waiting.

use std::time::Duration;

use wire::swarm::v1::WatchServiceRequest;

use super::convergence::{Convergence, Verdict};
use super::{Target, view};
use crate::client::{Client, call};
use crate::resolve;

async fn read(client: &Client, name: &str) -> Option<Convergence> {
    let target = Target::of(&resolve::service(client, name).await.ok()?);
    let request =
        WatchServiceRequest { service_id: target.id.clone(), tasks_max: 1, until_settled: true };
    let mut cluster = client.cluster();
    let opened = call("look at the service", cluster.watch_service(request)).await;
    let progress = opened.ok()?.message().await.ok()??;
    // With version 0, the report is accepted whichever version it describes.
    let mut watched = Convergence::new(Target { version: 0, ..target });
    watched.take(progress, Duration::ZERO);
    Some(watched)
}

/// Returns why a service has failed and what to do about it, if its progress shows a failure.
pub async fn failure(client: &Client, name: &str) -> Option<String> {
    match read(client, name).await?.verdict? {
        Verdict::Failed(why) => Some(why),
        Verdict::Converged => None,
    }
}

/// Returns the error message for services that have not converged in time.
pub async fn timeout_message(client: &Client, names: &[&str], timeout: Duration) -> String {
    let mut all = Vec::new();
    for name in names {
        all.extend(read(client, name).await);
    }
    // The message lists only services without a verdict, and must name all of these.
    all.iter_mut().for_each(|watched| watched.verdict = None);
    view::timeout_message(&all, timeout)
}
