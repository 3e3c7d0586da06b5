//! Decides whether a node that cannot pull a [pinned tag](types::pinned_tag) may use its own copy.

use std::sync::Arc;

use cluster_state::State;
use types::assignment::Order;
use types::{ServiceId, SlotKey, Task, TaskState, pinned_tag};
use volume_claims::upgrades::image_of;

/// Allows the fallback, except in a failover, which must keep the image, and for the services of
/// deployers, who were authorized only for the digest.
pub(crate) fn mark_image_fallback(view: &State, assignment: &mut Arc<Task>) {
    let Some(service) = assignment.service_id else {
        return;
    };
    if assignment.status.state >= TaskState::Running
        || pinned_tag::of(&assignment.service_spec).is_none()
    {
        return;
    }

    let has_deployers = view.stacks().iter().any(|stack| stack.owned.services.contains(&service));
    if !has_deployers && !may_have_moved(view, service, assignment) {
        Order::AllowLocalImage.add_to(assignment);
    }
}

/// Whether the slot has run this image on another node. Task records expire, so existing data
/// counts as moved unless the slot's last container is known to have been on this node.
fn may_have_moved(view: &State, service: ServiceId, task: &Task) -> bool {
    let earlier_runs = || {
        view.tasks().of_slot(service, task.slot).filter(|earlier| {
            SlotKey::of(earlier) == SlotKey::of(task) && earlier.status.container.is_some()
        })
    };
    let ran_elsewhere = earlier_runs().any(|earlier| {
        earlier.node_id != task.node_id
            && image_of(&earlier.service_spec) == image_of(&task.service_spec)
    });

    let last_run = earlier_runs().max_by_key(|earlier| earlier.meta.created_at);
    let has_data = volume_claims::uses(view, task)
        .iter()
        .any(|used| used.claim(view).is_some_and(|claim| claim.created));
    ran_elsewhere || (has_data && last_run.is_none_or(|last| last.node_id != task.node_id))
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Draft, Step};
    use types::container::{Mount, MountKind};
    use types::{
        Claim, ClaimId, Cluster, ClusterId, ClusterSpec, NodeId, ServiceSpec, TaskId, Timestamp,
    };

    use super::*;

    fn task(id: TaskId, node: NodeId, digest: &str) -> Task {
        let image = format!("app:1@{digest}");
        let mut spec = ServiceSpec::default();
        spec.annotations.labels.insert(pinned_tag::LABEL.to_owned(), image.clone());
        spec.task.container_mut().unwrap().image = image;
        Task {
            service_id: Some(ServiceId::MIN),
            slot: 1,
            node_id: Some(node),
            ..Task::new(id, spec)
        }
    }

    #[test]
    fn data_whose_tasks_are_forgotten_gets_no_fallback() {
        let mut cluster = Cluster::new(ClusterId::MIN, ClusterSpec::default());
        cluster.feature_level = types::level::NEWEST;
        let mut claim = Claim::new(ClaimId::MIN, "db", volume_claims::FIRST_COPY, NodeId::MIN);
        claim.created = true;

        let mut moved = task(TaskId::MAX, NodeId::MIN, "new");
        let spec = Arc::make_mut(&mut moved.service_spec);
        spec.mode = types::ServiceMode::Replicated { replicas: 1 };
        let mount = Mount { kind: MountKind::Volume, source: "db".to_owned(), ..Mount::default() };
        spec.task.container_mut().unwrap().mounts.push(mount);

        let service = types::Service::new(ServiceId::MIN, spec.clone());
        let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
        for object in [cluster.into(), claim.into(), service.into()] {
            draft.add(Step::unguarded(Action::Create(object))).unwrap();
        }

        let mut assignment = Arc::new(moved);
        mark_image_fallback(draft.state(), &mut assignment);
        assert_eq!(pinned_tag::fallback(&assignment), None);
    }

    #[test]
    fn a_restart_and_an_update_may_fall_back_but_a_failover_may_not() {
        let mut earlier = task(TaskId::MIN, NodeId::MIN, "old");
        earlier.status.container = Some(Box::default());
        let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
        draft.add(Step::unguarded(Action::Create(earlier.into()))).unwrap();

        let may_fall_back = |node, digest| {
            let mut assignment = Arc::new(task(TaskId::MAX, node, digest));
            mark_image_fallback(draft.state(), &mut assignment);
            pinned_tag::fallback(&assignment).is_some()
        };
        assert!(may_fall_back(NodeId::MIN, "old"));
        assert!(may_fall_back(NodeId::MAX, "new"));
        assert!(!may_fall_back(NodeId::MAX, "old"));
    }
}
