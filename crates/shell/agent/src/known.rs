//! Caches the node description across sessions, and tracks how long the executor has been failing.

use executor::Executor;
use tokio::sync::watch;
use tokio::time::Instant;
use types::node::NodeDescription;

use crate::limits::{DESCRIBE_PERIOD, DESCRIBE_TIMEOUT, EXECUTOR_ABSENCE_MAX};
use crate::session::{amended, described};

/// The latest node description.
pub(crate) struct Known {
    pub(crate) description: watch::Sender<NodeDescription>,
    /// The time of the last successful refresh.
    at: Instant,
    /// The time of the first failure since then.
    silent_since: Option<Instant>,
}

impl Known {
    pub(crate) fn new(description: NodeDescription) -> Self {
        Self {
            description: watch::Sender::new(description),
            at: Instant::now(),
            silent_since: None,
        }
    }

    /// Whether a refresh is due.
    pub(crate) fn is_due(&self) -> bool {
        self.at.elapsed() > DESCRIBE_PERIOD
    }

    /// Whether the executor has been failing for too long. A node that cannot run tasks must not be
    /// assigned any.
    pub(crate) fn is_stale(&self) -> bool {
        let silent = self.silent_since.map(|since| since.elapsed());
        silent.is_some_and(|time| time > EXECUTOR_ABSENCE_MAX)
    }

    /// Gets a new description from the executor.
    ///
    /// # Errors
    ///
    /// If the executor fails or times out.
    pub(crate) async fn look(
        &mut self,
        executor: &dyn Executor,
        amend: &(dyn Fn(&mut NodeDescription) + Send + Sync),
    ) -> Result<(), String> {
        match described(executor, DESCRIBE_TIMEOUT).await {
            Ok(description) => {
                (self.at, self.silent_since) = (Instant::now(), None);
                let description = amended(description, amend);
                self.description.send_if_modified(|last| {
                    let differs = *last != description;
                    *last = description;
                    differs
                });
                Ok(())
            }
            Err(reason) => {
                self.silent_since.get_or_insert_with(|| {
                    tracing::warn!(reason, "the executor cannot describe the node");
                    Instant::now()
                });
                Err(reason)
            }
        }
    }
}
