//! Carries out what [`leadership::level`] decides, and says what the level waits for.

use std::sync::Arc;
use std::time::Duration;

use control::{ControlError, crud};
use leadership::level::{GRACE, Outlook, Rise, Support, outlook};
use store::{Draft, State};
use types::level::{NEWEST, OLDEST};

use crate::ledger::Ledger;
use crate::quorum::Quorum;
use crate::survey;

/// Metadata of a request to join the log: the newest level that the caller knows.
const LEVEL_MAX: &str = "swarm-feature-level-max";

const LOOK_PERIOD: Duration = Duration::from_millis(500);

/// A request that says which levels this program knows.
pub(crate) fn announced<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert(LEVEL_MAX, NEWEST.into());
    request
}

/// The newest level that a caller knows.
pub(crate) fn known_to<T>(request: &tonic::Request<T>) -> u32 {
    let said = request.metadata().get(LEVEL_MAX);
    said.and_then(|said| said.to_str().ok()?.parse().ok())
        .unwrap_or(OLDEST)
}

fn support(quorum: &dyn Quorum) -> Vec<Support> {
    let reports = quorum.reports();
    let of = |member: &control::Member| Support {
        node: member.node_id,
        level_max: reports.get(&member.raft_id).map(|report| report.level_max),
    };
    quorum.members().iter().map(of).collect()
}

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

/// Why the level is not the newest; empty where it is.
pub(crate) fn waits_for(state: &State, quorum: &dyn Quorum) -> String {
    let next = state.feature_level() + 1;
    let behind = |member: &Support| {
        let name = survey::name(state, member.node);
        match member.level_max {
            Some(level) => format!("{name} (knows level {level}: upgrade it)"),
            None => format!("{name} (does not answer: start it, or `swarmctl node demote` it)"),
        }
    };
    match outlook(state, &support(quorum)) {
        Outlook::Newest => String::new(),
        Outlook::Held => {
            "held; `swarmctl cluster update --feature-level auto` lets it rise".to_owned()
        }
        Outlook::HeldBackBy(members) => {
            let members: Vec<_> = members.iter().map(behind).collect();
            format!("held back by {}", members.join(", "))
        }
        Outlook::AfterGrace => {
            let minutes = GRACE.as_secs() / 60;
            format!(
                "rises when all managers have known level {next} for {minutes} minutes; `swarmctl \
                 cluster update --feature-level hold` keeps a downgrade possible"
            )
        }
        Outlook::Now => format!("rises to {next} now"),
    }
}
