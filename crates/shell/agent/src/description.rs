//! Queries the executor about the node. Caches the description across sessions, and tracks how
//! long the executor has been failing.

use std::time::Duration;

use executor::{ExecError, Executor};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use types::node::NodeDescription;
use types::{EngineLabel, NodeId};

use crate::limits::{ADOPT_TIMEOUT, DESCRIBE_PERIOD, DESCRIBE_TIMEOUT, EXECUTOR_OUTAGE_MAX};

/// How long the executor may fail before its node is impaired. A restart of the engine takes less.
const IMPAIRED_AFTER: Duration = Duration::from_secs(10);

/// The latest node description.
pub(crate) struct DescriptionCache {
    pub(crate) description: watch::Sender<NodeDescription>,
    /// The time of the last successful refresh.
    refreshed_at: Instant,
    /// The time of the first failure since then.
    failing_since: Option<Instant>,
}

impl DescriptionCache {
    pub(crate) fn new(description: NodeDescription) -> Self {
        Self {
            description: watch::Sender::new(description),
            refreshed_at: Instant::now(),
            failing_since: None,
        }
    }

    /// Whether a refresh is due.
    pub(crate) fn is_due(&self) -> bool {
        self.refreshed_at.elapsed() > DESCRIBE_PERIOD
    }

    /// Whether the executor has been failing for too long. A node that cannot run tasks must not be
    /// assigned any.
    pub(crate) fn is_stale(&self) -> bool {
        self.failing_since.is_some_and(|since| since.elapsed() > EXECUTOR_OUTAGE_MAX)
    }

    /// Gets a new description from the executor.
    ///
    /// # Errors
    ///
    /// If the executor fails or times out.
    pub(crate) async fn refresh(
        &mut self,
        executor: &dyn Executor,
        amend: &(dyn Fn(&mut NodeDescription) + Send + Sync),
    ) -> Result<(), String> {
        match describe_node(executor, DESCRIBE_TIMEOUT).await {
            Ok(description) => {
                self.refreshed_at = Instant::now();
                self.failing_since = None;

                let description = amended(description, amend);
                self.description.send_if_modified(|last| {
                    let differs = *last != description;
                    *last = description;
                    differs
                });
                Ok(())
            }
            Err(reason) => {
                self.record_failure(&reason);
                Err(reason)
            }
        }
    }

    fn record_failure(&mut self, reason: &str) {
        let failing_since = *self.failing_since.get_or_insert_with(|| {
            tracing::warn!(reason, "the executor cannot describe the node");
            Instant::now()
        });

        if failing_since.elapsed() >= IMPAIRED_AFTER {
            self.mark_impaired();
        }
    }

    /// Adds to the last description what a silent executor cannot report itself.
    fn mark_impaired(&self) {
        self.description.send_if_modified(|last| {
            let is_news = last.engine.conditions().engine_impairment().is_none();
            if is_news {
                let reason = "its executor has stopped answering";
                EngineLabel::ImpairedEngine.set(&mut last.engine.labels, reason);
            }
            is_news
        });
    }
}

/// Calls [`Executor::describe`] with a timeout.
pub(crate) async fn describe_node(
    executor: &dyn Executor,
    limit: Duration,
) -> Result<NodeDescription, String> {
    with_timeout(executor.name(), limit, executor.describe()).await
}

/// Calls [`Executor::adopt`] with a timeout.
pub(crate) async fn existing_tasks(
    executor: &dyn Executor,
    node: NodeId,
) -> Result<Vec<executor::FoundTask>, String> {
    with_timeout(executor.name(), ADOPT_TIMEOUT, executor.adopt(node)).await
}

async fn with_timeout<T>(
    name: &str,
    limit: Duration,
    answer: impl Future<Output = Result<T, ExecError>>,
) -> Result<T, String> {
    match timeout(limit, answer).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err(format!("the {name} executor does not answer within {} s", limit.as_secs())),
    }
}

/// Adds the agent's version label and the node's amendments to the executor's description.
pub(crate) fn amended(
    mut description: NodeDescription,
    amend: &(dyn Fn(&mut NodeDescription) + Send + Sync),
) -> NodeDescription {
    EngineLabel::Agent.set(&mut description.engine.labels, env!("CARGO_PKG_VERSION"));
    amend(&mut description);
    description
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn times_out_a_hanging_executor() {
        let never = std::future::pending::<Result<(), ExecError>>();
        let reason = with_timeout("docker", ADOPT_TIMEOUT, never).await.unwrap_err();
        assert_eq!(reason, "the docker executor does not answer within 60 s");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_executor_impairs_its_node_until_it_answers() {
        let is_impaired = |cache: &DescriptionCache| {
            cache.description.borrow().engine.conditions().engine_impairment().is_some()
        };
        let mut cache = DescriptionCache::new(NodeDescription::default());

        cache.record_failure("it is restarting");
        assert!(!is_impaired(&cache));

        tokio::time::sleep(IMPAIRED_AFTER).await;
        cache.record_failure("it hangs");
        assert!(is_impaired(&cache));

        let executor = executor_sim::SimExecutor::new(executor_sim::SimConfig::default());
        cache.refresh(&executor, &|_: &mut NodeDescription| {}).await.unwrap();
        assert!(!is_impaired(&cache));
    }
}
