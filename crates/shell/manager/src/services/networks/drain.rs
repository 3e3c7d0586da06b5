//! Connection draining: lets a node wait until all nodes have taken a task out of load balancing.

use cluster_state::State;
use overlay::{Confirmations, Registry};
use tokio::sync::watch;
use types::TaskId;

/// Completes when no node sends new connections to a task. The caller limits the time.
pub(super) async fn wait_until_drained(
    state: &State,
    task: TaskId,
    mut registry: watch::Receiver<Registry>,
    mut confirmations: watch::Receiver<Confirmations>,
) -> Option<()> {
    let Some(task) = state.tasks().get(task).filter(|task| overlay::is_draining(state, task))
    else {
        return Some(());
    };

    // Wait for a version of the registry that has withdrawn the task.
    let mut withdrawal = None;
    let is_withdrawn = |current: &Registry| {
        withdrawal = current.senders(state, task).map(|senders| (current.version(), senders));
        withdrawal.is_some()
    };
    registry.wait_for(is_withdrawn).await.ok()?;

    // Then wait until each node that could send to the task has applied that version.
    let (version, senders) = withdrawal?;
    for node in senders {
        let has_applied = |current: &Confirmations| current.has_applied(node, version);
        confirmations.wait_for(has_applied).await.ok()?;
    }
    Some(())
}
