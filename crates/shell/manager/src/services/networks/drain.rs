//! Connection draining: lets a node wait until all nodes have taken a task out of load balancing.

use cluster_state::State;
use overlay::{Confirmations, Registry};
use tokio::sync::watch;
use types::TaskId;

/// Completes when no node sends new connections to a task. The caller limits the time.
pub(super) async fn drained(
    state: &State,
    task: TaskId,
    mut registry: watch::Receiver<Registry>,
    mut receipts: watch::Receiver<Confirmations>,
) -> Option<()> {
    let task = state.tasks().get(task);
    let Some(task) = task.filter(|task| overlay::is_draining(state, task)) else {
        return Some(());
    };
    let mut found = None;
    let is_withdrawn = |known: &Registry| {
        found = known.senders(state, task).map(|all| (known.version(), all));
        found.is_some()
    };
    registry.wait_for(is_withdrawn).await.ok()?;
    let (version, senders) = found?;
    for node in senders {
        let has_applied = |known: &Confirmations| known.has_applied(node, version);
        receipts.wait_for(has_applied).await.ok()?;
    }
    Some(())
}
