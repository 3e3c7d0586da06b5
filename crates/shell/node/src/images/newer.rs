//! Carries out the lookups of [`control::image::newer`] through the leader's engine.

use std::sync::Arc;
use std::time::Duration;

use executor::Executor;
use manager::ReplicatedStore;
use manager::alerts::Alerts;
use tokio::time::{Instant, sleep};

const POLL_PERIOD: Duration = Duration::from_secs(10);

/// Runs as long as the manager does.
pub(crate) async fn check(
    alerts: Alerts,
    store: Arc<ReplicatedStore>,
    executor: Arc<dyn Executor>,
) {
    let started = Instant::now();
    loop {
        sleep(POLL_PERIOD).await;
        if store.leadership().is_none() {
            continue;
        }
        let Some(lookup) = alerts.image_checks().next(&store.state(), started.elapsed()) else {
            continue;
        };

        let answer = match executor.resolve(lookup.tag(), &lookup.login).await {
            Ok(Some(resolved)) => Ok(resolved.image),
            Ok(None) => Err("the leader has no Docker Engine".to_owned()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = &answer {
            tracing::info!(image = lookup.tag(), error, "cannot check for a newer image");
        }
        alerts.image_checks().record(lookup, &answer, started.elapsed());
    }
}
