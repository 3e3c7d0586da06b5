//! The feature levels that managers support, and why the cluster's level has not risen.

use cluster_state::State;
use leadership::level::{GRACE, LevelStatus, MemberLevel, level_status};
use raft_store::peer_status;
use raft_store::quorum::Quorum;
use types::level::{NEWEST, PREVIOUS};

/// The metadata key of a join request for the newest level that the caller supports.
const LEVEL_MAX: &str = "swarm-feature-level-max";

/// Creates a request that announces this release's newest level.
pub(crate) fn request_with_level<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert(LEVEL_MAX, NEWEST.into());
    request
}

/// Returns the newest level that a caller supports.
pub(crate) fn caller_level<T>(request: &tonic::Request<T>) -> u32 {
    let value = request.metadata().get(LEVEL_MAX);
    value.and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or_default()
}

/// Returns the newest level that each manager supports.
pub(crate) fn member_levels(quorum: &dyn Quorum) -> Vec<MemberLevel> {
    let reports = quorum.reports();
    let level_of = |member: &control::Member| MemberLevel {
        node: member.node_id,
        level_max: reports.get(&member.raft_id).map(|report| report.level_max),
    };
    quorum.members().iter().map(level_of).collect()
}

/// Explains why the cluster is not at the newest level. Returns an empty string if it is.
pub(crate) fn waits_for(state: &State, quorum: &dyn Quorum) -> String {
    if state.awaits_migration() {
        return format!(
            "rises to {PREVIOUS} once a manager of this version leads, most managers run {} or \
             later, and the leader has room for a backup of the cluster state",
            types::previous::RELEASE
        );
    }

    let next = state.feature_level() + 1;
    let describe_member = |member: &MemberLevel| {
        let name = peer_status::name(state, member.node);
        match member.level_max {
            Some(_) => format!("{name} (does not know level {next}: upgrade it)"),
            None => format!("{name} (does not answer: start it, or `swarmctl node demote` it)"),
        }
    };

    match level_status(state, &member_levels(quorum)) {
        LevelStatus::Newest => String::new(),
        LevelStatus::Held => {
            "held; `swarmctl cluster update --feature-level auto` lets it rise".to_owned()
        }
        LevelStatus::HeldBackBy(members) => {
            let members: Vec<_> = members.iter().map(describe_member).collect();
            format!("held back by {}", members.join(", "))
        }
        LevelStatus::AfterGrace => {
            let minutes = GRACE.as_secs() / 60;
            format!(
                "rises when all managers have known level {next} for {minutes} minutes; `swarmctl \
                 cluster update --feature-level hold` keeps a downgrade possible"
            )
        }
        LevelStatus::Now => format!("rises to {next} now"),
    }
}
