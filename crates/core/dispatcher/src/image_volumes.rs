//! Lets a task keep the volumes of its image, although its spec does not ask for that.

use std::sync::Arc;

use cluster_state::State;
use types::assignment::Order;
use types::level::WAITING_TASKS;
use types::{Task, TaskState, image_volume};

/// Gives the order to a task that has yet to start on a Docker Engine. A leader of the last release
/// would not keep the task with its volumes, so the order needs the feature level.
pub(crate) fn keep_by_default(view: &State, assignment: &mut Arc<Task>) {
    if assignment.status.state >= TaskState::Running || view.feature_level() < WAITING_TASKS {
        return;
    }

    let spec = &assignment.service_spec;
    let node = assignment.node_id.and_then(|id| view.nodes().get(id));
    if node.is_some_and(|node| node.has_docker_engine())
        && image_volume::are_kept(spec)
        && !image_volume::are_asked_for(spec)
    {
        Order::KeepImageVolumes.add_to(assignment);
    }
}

#[cfg(test)]
mod tests {
    use test_state::World;
    use types::assignment::keeps_image_volumes;
    use types::level::PREVIOUS;
    use types::{ServiceMode, ServiceSpec};

    use super::*;

    fn are_kept(level: u32, spec: ServiceSpec) -> bool {
        let mut world = World::at_level(level, 1);
        world.edit_node(1, |node| {
            let description = Arc::make_mut(node.description.get_or_insert_default());
            description.engine.version = "29.0.0".to_owned();
        });
        world.deploy(spec);

        let slot = u64::from(!world.service("db").spec.mode.is_global());
        let id = world.add_task("db", slot, Some(test_state::node_id(1)), TaskState::Assigned);
        let mut sent = world.task(id);
        keep_by_default(&world.state, &mut sent);
        keeps_image_volumes(&sent)
    }

    #[test]
    fn a_replicated_service_keeps_its_image_volumes_once_the_level_has_risen() {
        let db = || test_state::specs::service("db");
        assert!(are_kept(WAITING_TASKS, db()));
        assert!(!are_kept(PREVIOUS, db()));
        assert!(!are_kept(WAITING_TASKS, ServiceSpec { mode: ServiceMode::Global, ..db() }));
    }
}
