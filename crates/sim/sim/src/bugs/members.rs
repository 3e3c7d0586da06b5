//! A bug that takes a second member of a set away.

use cluster_state::{Action, Guard, Plan, State};

/// Drops the guards on the other members, so that one plan can stop several.
pub(super) fn forget_peers(plan: &mut Plan, head: &State) {
    for step in &mut plan.steps {
        let stopped = step.actions.iter().find_map(|action| match action {
            Action::Desire { task, .. } => head.tasks().get(*task),
            _ => None,
        });
        if let Some(member) = stopped.filter(|task| types::members::is_member(&task.service_spec)) {
            step.guards
                .retain(|guard| !matches!(guard, Guard::Task { id, .. } if *id != member.id));
        }
    }
}
