//! Carries out what [`leadership::level`] decides.

use std::sync::Arc;
use std::time::Duration;

use control::{ControlError, crud};
use leadership::level::{GRACE, Rise};
use manager_store::ledger::Ledger;
use manager_store::quorum::Quorum;
use store::Draft;
use types::level::NEWEST;

use crate::level::support;

const LOOK_PERIOD: Duration = Duration::from_millis(500);

/// Raises the level when it is due. Runs on the leader until it is dropped.
pub(crate) async fn run(ledger: Arc<Ledger>, quorum: Arc<dyn Quorum>) {
    let mut rise = Rise::new(GRACE);
    while ledger.state().feature_level() < NEWEST {
        tokio::time::sleep(LOOK_PERIOD).await;
        let raise = |draft: &mut Draft| -> Result<_, ControlError> {
            // Asked while the head is held: see `leadership::level`.
            let mut members = support(&*quorum);
            // A report is seconds old, and its member may have been stopped since.
            for (support, member) in members.iter_mut().zip(quorum.members()) {
                support.level_max = support.level_max.filter(|_| member.reachable);
            }
            let due = rise.look(draft.state(), &members, draft.state().time());
            due.map(|raise| crud::run(draft, raise)).transpose()
        };
        // What was not written is due again, here or under the next leader.
        if let Ok(Some(_)) = ledger.write(raise).await {
            let level = ledger.state().feature_level();
            tracing::info!(level, "the feature level of the cluster has risen");
        }
    }
    std::future::pending().await
}
