//! A cluster state with a clock, and its nodes, services and tasks.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Change, Draft, Key, Object, State, Step};
use test_cluster::{cluster_object, ready_node};
use types::entropy::SeededEntropy;
use types::node::NodeDescription;
use types::{
    Cluster, ClusterId, Node, NodeId, NodeState, Service, ServiceId, ServiceSpec, Task, TaskId,
    TaskState, Timestamp,
};

use crate::node_id;

const START_SECONDS: u64 = 1_800_000_000;

/// A cluster in which nothing happens unless the test does it: no stage runs, and no agent reports.
///
/// Each change is a transaction of its own, a millisecond after the previous one.
#[derive(Debug, Clone)]
pub struct World {
    /// The committed cluster state.
    pub state: State,
    /// The time of the next transaction.
    pub now: Timestamp,
    /// The source of IDs.
    pub entropy: SeededEntropy,
    /// What has changed since [`Self::take_changes`].
    changes: Vec<Change>,
}

/// Gives a test's own type, which has a field `world`, the fields and methods of that [`World`].
///
/// Such a type adds only what its tests need, such as the stage under test or a simulated disk.
#[macro_export]
macro_rules! extends_world {
    ($name:ty) => {
        impl std::ops::Deref for $name {
            type Target = $crate::World;

            fn deref(&self) -> &Self::Target {
                &self.world
            }
        }

        impl std::ops::DerefMut for $name {
            fn deref_mut(&mut self) -> &mut Self::Target {
                &mut self.world
            }
        }
    };
}

impl World {
    /// Creates a cluster at the newest feature level, with the nodes `n1`, `n2` and so on.
    pub fn with_nodes(count: u128) -> Self {
        Self::at_level(types::level::NEWEST, count)
    }

    /// Like [`Self::with_nodes`], at another feature level.
    pub fn at_level(feature_level: u32, nodes: u128) -> Self {
        Self::starting_at(Timestamp::from_secs(START_SECONDS), feature_level, nodes)
    }

    /// Like [`Self::at_level`], at another time.
    pub fn starting_at(now: Timestamp, feature_level: u32, nodes: u128) -> Self {
        let mut world = Self { now, ..Self::empty() };
        world.create(Cluster { feature_level, ..cluster_object(ClusterId::MIN) });

        for number in 1..=nodes {
            let facts = NodeDescription { hostname: format!("n{number}"), ..Default::default() };
            world.create(ready_node(node_id(number), facts));
        }
        world
    }

    /// Creates a world without any object, not even that of the cluster.
    pub fn empty() -> Self {
        Self {
            state: State::default(),
            now: Timestamp::from_secs(START_SECONDS),
            entropy: SeededEntropy::new(1),
            changes: Vec::new(),
        }
    }

    /// Advances the clock.
    pub fn wait(&mut self, time: Duration) {
        self.now = self.now.plus(time);
    }

    /// Commits what `edit` drafts, unless it fails.
    ///
    /// # Errors
    /// Returns the error of `edit`.
    pub fn write<T, E>(&mut self, edit: impl FnOnce(&mut Draft) -> Result<T, E>) -> Result<T, E> {
        let result = self.try_commit(|draft, _| edit(draft))?;
        self.wait(Duration::from_millis(1));
        Ok(result)
    }

    /// Like [`Self::write`], but offers a source of IDs, and leaves the clock as it is.
    ///
    /// # Errors
    /// Returns the error of `edit`.
    pub fn try_commit<T, E>(
        &mut self,
        edit: impl FnOnce(&mut Draft, &mut SeededEntropy) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut draft = Draft::new(&self.state, self.now);
        let result = edit(&mut draft, &mut self.entropy)?;

        let (_, commit, state) = draft.finish();
        self.state = state;
        self.changes.extend(commit.changes);
        Ok(result)
    }

    /// Commits the steps of a plan in one transaction, and leaves the clock as it is.
    #[track_caller]
    pub fn commit(&mut self, steps: impl IntoIterator<Item = Step>) {
        let commit = crate::commit(&mut self.state, self.now, steps);
        self.changes.extend(commit.changes);
    }

    /// Returns what has changed since the last call, for a stage to observe.
    pub fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    /// Commits a step.
    #[track_caller]
    pub fn apply(&mut self, step: Step) {
        self.write(|draft| draft.add(step)).expect("the step applies");
    }

    /// Creates an object.
    #[track_caller]
    pub fn create(&mut self, object: impl Into<Object>) {
        self.apply(Step::unguarded(Action::Create(object.into())));
    }

    /// Replaces an object.
    #[track_caller]
    pub fn update(&mut self, object: impl Into<Object>) {
        self.apply(Step::unguarded(Action::Update(object.into())));
    }

    /// Removes an object.
    #[track_caller]
    pub fn remove(&mut self, key: Key) {
        self.apply(Step::unguarded(Action::Remove(key)));
    }

    /// Stores an edited copy of an object.
    #[track_caller]
    pub fn edit<T: Clone + Into<Object>>(&mut self, object: &Arc<T>, edit: impl FnOnce(&mut T)) {
        let mut object = T::clone(object);
        edit(&mut object);
        self.update(object);
    }

    /// Returns the node with this number.
    #[track_caller]
    pub fn node(&self, number: u128) -> Arc<Node> {
        self.state.nodes().get(node_id(number)).expect("the node exists").clone()
    }

    /// Edits the node with this number.
    #[track_caller]
    pub fn edit_node(&mut self, number: u128, edit: impl FnOnce(&mut Node)) {
        self.edit(&self.node(number), edit);
    }

    /// Sets the state of the node with this number.
    #[track_caller]
    pub fn mark_node(&mut self, number: u128, state: NodeState) {
        self.edit_node(number, |node| node.status.state = state);
    }

    /// Edits the object of the cluster.
    #[track_caller]
    pub fn edit_cluster(&mut self, edit: impl FnOnce(&mut Cluster)) {
        let mut cluster = Cluster::clone(self.state.cluster().expect("the cluster exists"));
        edit(&mut cluster);
        self.update(cluster);
    }

    /// Returns the service with this name.
    #[track_caller]
    pub fn service(&self, name: &str) -> Arc<Service> {
        self.state.services().by_name(name).next().expect("the service exists").clone()
    }

    /// Stores a spec without any check: as a new service, or as the next version of its namesake.
    #[track_caller]
    pub fn deploy(&mut self, spec: ServiceSpec) -> ServiceId {
        let Some(old) = self.state.services().by_name(&spec.annotations.name).next().cloned()
        else {
            let id = ServiceId::random(&mut self.entropy);
            self.create(Service::new(id, spec));
            return id;
        };

        self.edit(&old, |service| {
            service.previous_spec = Some(std::mem::replace(&mut service.spec, Arc::new(spec)));
            service.previous_spec_version = Some(service.spec_version);
            service.spec_version += 1;
        });
        old.id
    }

    /// Returns a task as it is now.
    #[track_caller]
    pub fn task(&self, id: TaskId) -> Arc<Task> {
        self.state.tasks().get(id).expect("the task exists").clone()
    }

    /// Edits a task. Unlike a real one, it may move to any state.
    #[track_caller]
    pub fn edit_task(&mut self, id: TaskId, edit: impl FnOnce(&mut Task)) {
        self.edit(&self.task(id), edit);
    }

    /// Creates a task that has just begun to run the current spec of a service.
    #[track_caller]
    pub fn start_task(&mut self, service: &str, slot: u64, node: u128) -> TaskId {
        self.add_task(service, slot, Some(node_id(node)), TaskState::Running)
    }

    /// Creates a task that is meant to run the current spec of a service.
    #[track_caller]
    pub fn add_task(
        &mut self,
        service: &str,
        slot: u64,
        node_id: Option<NodeId>,
        state: TaskState,
    ) -> TaskId {
        let service = self.service(service);
        let id = TaskId::random(&mut self.entropy);
        let mut task = Task {
            service_id: Some(service.id),
            spec_version: Some(service.spec_version),
            slot,
            node_id,
            desired_state: TaskState::Running,
            ..Task::new(id, service.spec.clone())
        };
        task.status.state = state;
        task.status.timestamp = self.now;
        task.status.applied_at = self.now;

        self.create(task);
        id
    }

    /// Lets a task end in this state, and gives it up.
    #[track_caller]
    pub fn end_task(&mut self, id: TaskId, state: TaskState) {
        self.edit_task(id, |task| {
            task.desired_state = TaskState::Shutdown;
            task.status.state = state;
        });
    }
}
