//! The feature levels that managers know, and what the level of the cluster waits for.

use leadership::level::{GRACE, Outlook, Support, outlook};
use manager_store::quorum::Quorum;
use manager_store::survey;
use store::State;
use types::level::{NEWEST, OLDEST};

/// Metadata of a request to join the log: the newest level that the caller knows.
const LEVEL_MAX: &str = "swarm-feature-level-max";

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

/// The newest level that each manager knows.
pub(crate) fn support(quorum: &dyn Quorum) -> Vec<Support> {
    let reports = quorum.reports();
    let of = |member: &control::Member| Support {
        node: member.node_id,
        level_max: reports.get(&member.raft_id).map(|report| report.level_max),
    };
    quorum.members().iter().map(of).collect()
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
