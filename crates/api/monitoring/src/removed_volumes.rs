//! Reports the removal of volumes that somebody has cared to protect, for as long as it can be
//! undone, and the removed volumes that have gone before their time.

use cluster_state::State;
use types::Operation;
use types::removal::{Removal, SpareState};
use wire::swarm::v1::Problem;

use super::problem::problem;

/// Returns the problems. Of several with one key, the first is that of the newest removal.
pub(super) fn problems(state: &State) -> Vec<Problem> {
    let mut removed: Vec<_> = state.removed_volumes().collect();
    removed.sort_by_key(|(_, removal)| std::cmp::Reverse(removal.removed_at));

    let problem_of = |(record, removal): (&Operation, &Removal)| match removal.spare {
        SpareState::Kept if removal.was_protected => Some(removed_problem(state, record, removal)),
        SpareState::Lost => Some(lost_problem(state, record)),
        _ => None,
    };
    removed.into_iter().filter_map(problem_of).collect()
}

fn removed_problem(state: &State, record: &Operation, removal: &Removal) -> Problem {
    let volume = &record.volume;
    let size = match record.outcome.total_bytes {
        0 => String::new(),
        bytes => format!(" ({} MiB)", bytes.div_ceil(1 << 20)),
    };
    let user = match removal.user.as_str() {
        "" => "an admin".to_owned(),
        name => format!("user {name}"),
    };

    let until = state.wall_time(removal.kept_until()).to_string();
    let text = format!(
        "{user} has removed volume {volume}{size}, which had backups or replication; its data is \
         kept until {until:.16}Z\nhint: if that was a mistake, run `swarmctl volume undelete \
         {volume} --id {:.12}`",
        record.id
    );
    problem("volume-removed", false, ("volume", volume), &text)
}

fn lost_problem(state: &State, record: &Operation) -> Problem {
    let text = format!(
        "removed volume {} on node {} can no longer be undeleted: {}\nhint: if you need its data, \
         restore a backup",
        record.volume,
        state.node_name(record.node),
        record.outcome.message
    );
    problem("volume-undo-lost", false, ("volume", &record.volume), &text)
}
