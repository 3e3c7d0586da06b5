//! The leader's controller that appoints the log keepers.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, Draft, State};
use monitoring::history::keepers::{KeeperChoice, appoint};
use monitoring::history::settings;
use raft_store::ReplicatedStore;
use raft_store::quorum::Quorum;
use tokio::time::Instant;

use crate::controller::{Controller, Next};

const CHECK_PERIOD: Duration = Duration::from_secs(5);

pub(crate) struct LogKeepers {
    quorum: Arc<dyn Quorum>,
    choice: KeeperChoice,
    began: Instant,
}

impl LogKeepers {
    pub(crate) fn new(quorum: Arc<dyn Quorum>) -> Self {
        Self { quorum, choice: KeeperChoice::default(), began: Instant::now() }
    }
}

impl Controller for LogKeepers {
    const NAME: &'static str = "choice of log keepers";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        let settings = settings(&state);
        if !settings.is_enabled() {
            return Next::IDLE.or_change(|change| matches!(change, Change::Cluster(_)));
        }

        let members = leadership::witness::full_managers(&state, self.quorum.members());
        let is_reachable =
            members.iter().map(|member| (member.node_id, member.reachable)).collect();
        let chosen = self.choice.choose(&settings.keepers, &is_reachable, self.began.elapsed());
        if chosen != settings.keepers {
            let _retried_in_next_pass =
                store.write(|draft: &mut Draft| appoint(draft, chosen)).await;
        }
        Next::after(CHECK_PERIOD)
    }
}
