//! Tracks pending tasks with named volumes, and the changes that can pin them to a different node.
//!
//! The scheduler caches the [`Review`] of each such task. A change to something that a review
//! depends on makes it *stale*, and the next plan repeats it.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Change, State};
use types::members::is_member;
use types::shared_network::Role;
use types::{NodeId, Task, TaskId, TaskState, image_volume};
use volume_claims::stock_engines::is_stock_engine;

/// What the latest review of a task depended on. A review decides to which node, if any, the task's
/// volumes pin it.
#[derive(Debug, Default)]
pub(crate) struct Review {
    /// Nodes whose availability or capacity may change the result.
    pub(crate) nodes: BTreeSet<NodeId>,
    /// Volumes whose claims may change the result.
    pub(crate) volumes: Vec<String>,
    /// The volume for which the task must wait for its node, if any.
    pub(crate) required: Option<volume_claims::RequiredNodes>,
}

/// Waiting tasks with named volumes.
#[derive(Debug, Default)]
pub(crate) struct PinnedTasks {
    reviews: BTreeMap<TaskId, Review>,
    by_node: BTreeSet<(NodeId, TaskId)>,
    by_volume: BTreeSet<(String, TaskId)>,
    stale: BTreeSet<TaskId>,
    stale_volumes: BTreeSet<String>,
    is_all_stale: bool,
    /// The claimed image volumes. No spec tells which tasks have one.
    image_volumes: BTreeSet<String>,
    /// Those that were claimed since the last plan. Their tasks may be waiting already.
    new_image_volumes: BTreeSet<String>,
    /// Whether a node is or was a stock engine.
    has_stock_engine: bool,
}

impl PinnedTasks {
    /// Creates the reviews without any task.
    pub(crate) fn new(view: &State) -> Self {
        let claimed = view.claims().iter().map(|claim| &claim.volume);
        let image_volumes = claimed.filter(|name| image_volume::parse(name).is_some());
        Self {
            image_volumes: image_volumes.cloned().collect(),
            has_stock_engine: view.nodes().iter().any(|node| is_stock_engine(node)),
            ..Self::default()
        }
    }

    /// Marks the waiting tasks whose image volumes were claimed since the last plan.
    pub(crate) fn mark_new_image_volumes(&mut self, view: &State) {
        for volume in std::mem::take(&mut self.new_image_volumes) {
            let Some(name) = image_volume::parse(&volume) else { continue };
            for service in view.services().by_name(name.service) {
                for task in view.tasks().of_slot(service.id, name.slot) {
                    if self.awaits_review(task) {
                        self.stale.insert(task.id);
                    }
                }
            }
        }
    }

    fn awaits_review(&self, task: &Task) -> bool {
        is_waiting(task) && (volume_claims::needs_review(task) || self.may_have_image_volume(task))
    }

    fn may_have_image_volume(&self, task: &Task) -> bool {
        if self.image_volumes.is_empty() || !image_volume::are_kept(&task.service_spec) {
            return false;
        }

        // A stock engine claims none, so only other services' volumes tell of an image's data.
        if self.has_stock_engine && task.service_id.is_some() && !task.service_spec.mode.is_global()
        {
            return true;
        }

        let prefix = image_volume::slot_prefix(&task.service_annotations().name, task.slot);
        let next = self.image_volumes.range(prefix.clone()..).next();
        next.is_some_and(|name| name.starts_with(&prefix))
    }

    /// Whether no task with named volumes waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.reviews.is_empty() && self.stale.is_empty()
    }

    /// Applies a change to any object other than a task.
    pub(crate) fn observe(&mut self, change: &Change) {
        if let Change::Claim(diff) = change
            && image_volume::parse(&diff.latest().volume).is_some()
        {
            let volume = &diff.latest().volume;
            if diff.new.is_none() {
                self.image_volumes.remove(volume);
            } else if self.image_volumes.insert(volume.clone()) {
                self.new_image_volumes.insert(volume.clone());
            }
        }
        if let Change::Node(diff) = change {
            self.has_stock_engine |= is_stock_engine(diff.latest());
        }
        if self.reviews.is_empty() {
            return;
        }

        match change {
            // No review knows of an image volume before it is claimed.
            Change::Claim(diff) if image_volume::parse(&diff.latest().volume).is_some() => {
                self.is_all_stale = true;
            }
            Change::Claim(diff) => {
                self.stale_volumes.insert(diff.latest().volume.clone());
            }
            Change::Operation(diff) => {
                let operation = diff.latest();
                let moved = operation.as_move().into_iter().flat_map(|transfer| transfer.volumes());
                let volumes = moved.chain([operation.volume.as_str()]);
                self.stale_volumes.extend(volumes.map(str::to_owned));

                // Its destination also matters to members that have other volumes.
                self.is_all_stale |= operation.work.replaces_data();
            }
            Change::Cluster(_) | Change::Inventory(_) | Change::ReplicationGroup(_) => {
                self.is_all_stale = true;
            }
            Change::Node(diff) => self.is_all_stale |= diff.old.is_none(),
            Change::Service(diff) => {
                let mut specs = diff.old.iter().chain(&diff.new).map(|service| &service.spec);
                self.is_all_stale |= specs.any(|spec| {
                    volume_claims::named_volumes(spec).next().is_some()
                        || Role::of(spec).is_some()
                        || image_volume::are_kept(spec)
                        || is_member(spec)
                });

                // The replica count decides which claims a task needs. A waiting task may have an
                // older spec, with volumes that neither of these specs mounts.
                if let Some(old) = &diff.old {
                    self.is_all_stale |=
                        diff.new.as_ref().is_none_or(|new| new.spec.mode != old.spec.mode);
                }
            }
            _ => {}
        }
    }

    /// Applies the creation, update or removal of a task.
    pub(crate) fn task_changed(&mut self, old: Option<&Task>, new: Option<&Task>) {
        // Where one member of a set is decides where the others may go.
        self.is_all_stale |= !self.reviews.is_empty()
            && old.or(new).is_some_and(|task| is_member(&task.service_spec));

        if let Some(task) = new
            && self.awaits_review(task)
        {
            self.stale.insert(task.id);
        } else if let Some(task) = old
            && !self.is_empty()
            && is_waiting(task)
        {
            self.stale.remove(&task.id);
            self.forget(task.id);
        }
    }

    /// Invalidates the reviews that depend on a node.
    pub(crate) fn node_changed(&mut self, node: NodeId) {
        if self.by_node.is_empty() {
            return;
        }
        let watching = self.by_node.range((node, TaskId::MIN)..=(node, TaskId::MAX));
        self.stale.extend(watching.map(|(_, task)| *task));
    }

    /// Marks a task for review in the next plan.
    pub(crate) fn set_stale(&mut self, task: TaskId) {
        self.stale.insert(task);
    }

    /// The tasks to review now.
    pub(crate) fn take_stale(&mut self) -> BTreeSet<TaskId> {
        let mut stale = std::mem::take(&mut self.stale);
        if std::mem::take(&mut self.is_all_stale) {
            stale.extend(self.reviews.keys());
        }
        for volume in std::mem::take(&mut self.stale_volumes) {
            let users = (volume.clone(), TaskId::MIN)..=(volume, TaskId::MAX);
            stale.extend(self.by_volume.range(users).map(|(_, task)| *task));
        }
        stale
    }

    /// Records the review of a task.
    pub(crate) fn put(&mut self, task: TaskId, review: Review) {
        self.forget(task);
        self.by_node.extend(review.nodes.iter().map(|node| (*node, task)));
        self.by_volume.extend(review.volumes.iter().map(|volume| (volume.clone(), task)));
        self.reviews.insert(task, review);
    }

    /// The volume for which a task must wait for its node, if any.
    pub(crate) fn required(&self, task: TaskId) -> Option<&volume_claims::RequiredNodes> {
        self.reviews.get(&task)?.required.as_ref()
    }

    fn forget(&mut self, task: TaskId) {
        let review = self.reviews.remove(&task).unwrap_or_default();
        for node in review.nodes {
            self.by_node.remove(&(node, task));
        }
        for volume in review.volumes {
            self.by_volume.remove(&(volume, task));
        }
    }
}

fn is_waiting(task: &Task) -> bool {
    task.status.state == TaskState::Pending && task.desired_state < TaskState::Shutdown
}
