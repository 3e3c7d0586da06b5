//! Asks backup targets what they have under the names of new volumes.

use std::time::Duration;

use deploy_plan::{NewVolume, Search, TargetVolumes};
use futures_util::StreamExt;
use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::operation::{Patience, list_snapshots};
use manager_client::target_volumes;
use tokio::time::timeout;
use types::message::NO_REPOSITORY;
use wire::swarm::v1::{ListTargetsRequest, OperationStatus};

/// How long one search may hold up a deploy.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of concurrent searches.
const SEARCHES_MAX: usize = 4;

pub(crate) async fn default_target(client: &Client) -> Option<String> {
    let listed = client.backups().list_targets(ListTargetsRequest {}).await.ok()?;
    let mut targets = listed.into_inner().targets.into_iter();
    targets.find(|target| target.default_since_ns > 0).map(|target| target.name)
}

pub(crate) async fn volumes_on(client: &Client, target: &str) -> Search<TargetVolumes> {
    let listing = async {
        let contents = target_volumes::list(client, target, Patience::Full).await?;
        let names = contents.volumes.into_iter().map(|volume| volume.name).collect();
        Ok(TargetVolumes { names, gap: contents.gap })
    };
    ask(target, Box::pin(listing)).await
}

/// Returns the backups under the name of each volume, in order.
pub(crate) async fn search(client: &Client, volumes: &[NewVolume]) -> Vec<Search<OperationStatus>> {
    let searches = volumes.iter().map(|NewVolume { name, target }| async move {
        match ask(target, Box::pin(list_snapshots(client, target, name, Patience::Full))).await {
            Search::Failed(why) if why.contains(NO_REPOSITORY) => {
                Search::Found(OperationStatus::default())
            }
            answer => answer,
        }
    });
    futures_util::stream::iter(searches).buffered(SEARCHES_MAX).collect().await
}

async fn ask<T>(target: &str, listing: impl Future<Output = Result<T>>) -> Search<T> {
    match timeout(SEARCH_TIMEOUT, listing).await {
        Ok(Ok(found)) => Search::Found(found),
        Ok(Err(error)) if error.is_forbidden() || error.is_not_found() => Search::Denied,
        Ok(Err(error)) => Search::Failed(error.to_string()),
        Err(_) => Search::Failed(format!("target {target} does not answer")),
    }
}
