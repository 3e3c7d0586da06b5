//! Follows the health of a task that keeps running while its check fails.

use executor::Health;
use types::TaskId;

use super::{Lifecycle, OUTAGE_RECHECK_INTERVAL, RECHECK_INTERVAL, wait_for_change};
use crate::inspect::{self, Phase};

impl Lifecycle {
    /// Implements [`executor::EngineAccess::has_health_check`].
    pub(crate) async fn has_health_check(&self, task: TaskId) -> bool {
        let inspected = self.inspect_task(task).await;
        inspected.is_ok_and(|(_, container)| inspect::has_health_check(&container))
    }

    /// Implements [`executor::Executor::health_changed`].
    pub(crate) async fn health_changed(&self, task: TaskId, was_failing: bool) -> Health {
        let entry = self.tasks.entry(task);
        let mut changes = entry.subscribe();
        loop {
            changes.mark_unchanged();
            let Ok((_, container)) = self.inspect_task(task).await else {
                wait_for_change(&mut changes, OUTAGE_RECHECK_INTERVAL).await;
                continue;
            };

            let has_check = container.state.as_ref().is_some_and(|state| state.health.is_some());
            match Phase::of(&container) {
                Phase::Running(_) if was_failing => return Health::Passing,
                Phase::Unhealthy(..) if !was_failing => {
                    let output = container.state.as_ref().and_then(inspect::failed_check);
                    return Health::Failing(output.unwrap_or_default());
                }
                // A container without a check need not be inspected again.
                Phase::Running(_) if !has_check => return std::future::pending().await,
                _ => wait_for_change(&mut changes, RECHECK_INTERVAL).await,
            }
        }
    }
}
