//! What the executor said of the node last, and for how long it has said nothing. Outlives
//! sessions.

use executor::Executor;
use tokio::sync::watch;
use tokio::time::Instant;
use types::node::NodeDescription;

use crate::limits::{DESCRIBE_PERIOD, DESCRIBE_TIMEOUT, EXECUTOR_ABSENCE_MAX};
use crate::session::{amended, described};

/// What is known of the node.
pub(crate) struct Known {
    pub(crate) description: watch::Sender<NodeDescription>,
    /// When the executor said so.
    at: Instant,
    /// The first look since then that failed.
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

    /// Whether it is time for another look.
    pub(crate) fn is_due(&self) -> bool {
        self.at.elapsed() > DESCRIBE_PERIOD
    }

    /// Whether the executor has been silent for too long: a node that can run nothing must not be
    /// given tasks.
    pub(crate) fn is_stale(&self) -> bool {
        let silent = self.silent_since.map(|since| since.elapsed());
        silent.is_some_and(|time| time > EXECUTOR_ABSENCE_MAX)
    }

    /// Asks the executor what the node is and has.
    ///
    /// # Errors
    ///
    /// Why it does not say.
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
