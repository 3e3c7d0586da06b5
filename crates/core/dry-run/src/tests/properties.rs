//! A dry run predicts what the pipeline then does.
//!
//! The pipeline keeps the service's delay and monitor period, and its nodes take time for each
//! step. Its stages have also seen the cluster's whole history.

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use types::service::UpdateOrder;
use types::{Availability, NodeState, SlotKey, TaskId, TaskState};

use super::*;

/// A change of a spec.
#[derive(Debug, Clone, Copy)]
enum Edit {
    Replicas(u64),
    Image,
    Variable,
    Force,
    Label,
    Login,
    RestartPolicy,
    Port,
    Volume,
    Cpus(i64),
    Constraint(&'static str),
    OnePerNode,
    Priority,
    Members(&'static str),
    StartFirst,
    Parallelism(u64),
    Delay,
    Canary,
    StopOrStart,
}

impl Edit {
    fn any() -> impl Strategy<Value = Self> {
        use Edit::*;
        select(vec![
            Replicas(1),
            Replicas(2),
            Replicas(5),
            Image,
            Image,
            Variable,
            Force,
            Label,
            Login,
            RestartPolicy,
            Port,
            Volume,
            Cpus(1),
            Cpus(3),
            Constraint("node.hostname!=n1"),
            Constraint("node.hostname==n2"),
            OnePerNode,
            Priority,
            Members("true"),
            Members("pg"),
            StartFirst,
            Parallelism(0),
            Parallelism(2),
            Delay,
            Canary,
            StopOrStart,
        ])
    }

    fn apply(self, spec: &mut ServiceSpec) {
        let is_replicated = matches!(spec.mode, ServiceMode::Replicated { .. });
        match self {
            Self::Replicas(_) | Self::Members(_) | Self::Canary | Self::OnePerNode
                if !is_replicated => {}
            Self::Replicas(replicas) => spec.mode = ServiceMode::Replicated { replicas },
            Self::Image => container(spec).image.push('1'),
            Self::Variable => container(spec).env.push("A=1".to_owned()),
            Self::Force => spec.task.force_update += 1,
            Self::Label => spec.annotations.labels.extend([("a".into(), "b".into())]),
            Self::Login => container(spec).pull_options = Some(<_>::default()),
            Self::RestartPolicy => spec.task.restart = Some(<_>::default()),
            Self::Port => publish(spec),
            Self::Volume => mount(spec, "data{{.Task.Slot}}"),
            Self::Cpus(cpus) => reserve(spec, cpus),
            Self::Constraint(text) => constrain(spec, text),
            Self::OnePerNode => spec.task.placement.get_or_insert_default().max_replicas = 1,
            Self::Priority => spec.options.priority += 1,
            Self::Members(set) => spec.options.members = set.parse().ok(),
            Self::StartFirst => policy(spec).order = UpdateOrder::StartFirst,
            Self::Parallelism(count) => policy(spec).parallelism = count,
            Self::Delay => policy(spec).delay = 20 * SECOND,
            Self::Canary => spec.options.canary = 1,
            Self::StopOrStart => {
                spec.options.stopped = spec.options.stopped.is_none().then(<_>::default);
            }
        }
    }
}

/// What happens to the cluster before a change.
#[derive(Debug, Clone, Copy)]
enum Event {
    Nothing,
    Join,
    Set(u128, Availability),
    Down(u128),
}

impl Event {
    fn any() -> impl Strategy<Value = Self> {
        let availability = select(vec![Availability::Pause, Availability::Drain]);
        prop_oneof![
            4 => Just(Self::Nothing),
            1 => Just(Self::Join),
            2 => (1..=3u128, availability).prop_map(|(node, value)| Self::Set(node, value)),
            1 => (1..=3u128).prop_map(Self::Down),
        ]
    }

    fn apply(self, world: &mut World) {
        match self {
            Self::Nothing => {}
            Self::Join => world.join(world.state().nodes().len() as u128 + 1),
            Self::Set(node, value) => world.edit_node(node, |node| node.spec.availability = value),
            Self::Down(node) => world.edit_node(node, |node| node.status.state = NodeState::Down),
        }
        world.run();
    }
}

fn mode() -> impl Strategy<Value = ServiceMode> {
    prop_oneof![
        6 => Just(ServiceMode::Replicated { replicas: 3 }),
        2 => Just(ServiceMode::Global),
        1 => Just(ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 3 }),
    ]
}

/// Returns the slots whose task has no node, and is replaced only if it still has none when the
/// update reaches it. The speed of the nodes decides that race, so these slots count as kept.
fn racing_slots(world: &World, spec: &ServiceSpec) -> BTreeSet<SlotKey> {
    let mut tasks = world.tasks("app");
    tasks.retain(|task| {
        !task.is_active() && !orchestrator::replaces_tasks(&task.service_spec, spec)
    });
    tasks.iter().map(|task| SlotKey::of(task)).collect()
}

/// What a change has done, in the terms of a prediction.
#[derive(Debug, PartialEq, Eq)]
struct Effects {
    /// The slots with a new task that has a node.
    placed: BTreeMap<SlotKey, NodeId>,
    /// The earlier tasks in those slots.
    replaced: BTreeSet<TaskId>,
    /// The number of slots that still have their task, and do not wait for another.
    kept: u64,
    /// The number of slots that have lost their task.
    stopped: u64,
    preempted: Vec<TaskId>,
}

impl Effects {
    fn predicted(prediction: &Prediction, racing: &BTreeSet<SlotKey>) -> Self {
        let mut effects = Self {
            placed: BTreeMap::new(),
            replaced: BTreeSet::new(),
            kept: prediction.kept,
            stopped: prediction.stopped,
            preempted: prediction.preempted.clone(),
        };
        for task in &prediction.tasks {
            assert_ne!(task.outcome, Outcome::Unknown);
            if racing.contains(&task.slot) {
                effects.kept += 1;
            } else if let Outcome::Placed(node) = task.outcome {
                effects.placed.insert(task.slot, node);
                effects.replaced.extend(task.replaces);
            }
        }
        effects
    }

    /// Deploys a spec. `waiting` has the slots that are predicted to wait, with the reasons.
    fn observed(world: &mut World, spec: &ServiceSpec, waiting: &BTreeMap<SlotKey, &str>) -> Self {
        let old = world.tasks("app");
        let racing = racing_slots(world, spec);
        // A task on a node that is down stops once its replacement finds room, without preemption.
        let mut others = world.tasks("batch");
        others.retain(|task| !world.state().is_stranded(task));
        world.deploy(spec);
        let current = world.tasks("app");

        let has = |tasks: &[Arc<Task>], task: &Task| tasks.iter().any(|other| other.id == task.id);
        let slots = |tasks: &[Arc<Task>]| -> BTreeSet<SlotKey> {
            tasks.iter().map(|task| SlotKey::of(task)).collect()
        };
        let (raced, decided): (Vec<_>, Vec<_>) =
            current.iter().cloned().partition(|task| racing.contains(&SlotKey::of(task)));
        let (survivors, created): (Vec<_>, Vec<_>) =
            decided.into_iter().partition(|task| has(&old, task));
        let placed: BTreeMap<_, _> = (created.iter())
            .filter(|task| task.status.state >= TaskState::Assigned)
            .map(|task| (SlotKey::of(task), task.node_id.unwrap()))
            .collect();
        for task in created.iter().filter(|task| task.status.state < TaskState::Assigned) {
            let reason = waiting.get(&SlotKey::of(task)).expect("a pending task is predicted");
            assert!(
                spec.mode.is_job() || **reason == *task.status.err,
                "{reason}: {:?}",
                task.status.err
            );
        }

        let newest_old = |slot: &SlotKey| {
            let in_slot = old.iter().filter(|task| SlotKey::of(task) == *slot);
            in_slot.max_by_key(|task| task.meta.created_at).map(|task| task.id)
        };
        let untouched = slots(&survivors).into_iter().filter(|slot| !waiting.contains_key(slot));
        let remaining_others = world.tasks("batch");
        let preempted = others.iter().filter(|task| !has(&remaining_others, task));
        Self {
            replaced: placed.keys().filter_map(newest_old).collect(),
            placed,
            kept: (untouched.count() + slots(&raced).len()) as u64,
            stopped: slots(&old).difference(&slots(&current)).count() as u64,
            preempted: preempted.map(|task| task.id).collect::<BTreeSet<_>>().into_iter().collect(),
        }
    }
}

/// Three nodes, on which a service of the lowest priority uses some of the capacity.
fn shared_cluster(preempts: bool) -> World {
    let mut world = World::with_nodes(3);
    world.edit_cluster(|cluster| {
        cluster.spec.options.preemption = preempts;
    });

    let mut batch = spec("batch", 2);
    reserve(&mut batch, 2);
    world.deploy(&batch);
    world
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_dry_run_predicts_what_the_pipeline_then_does(
        mode in mode(),
        preempts in any::<bool>(),
        changes in vec((Event::any(), vec(Edit::any(), 1..4)), 2..5),
    ) {
        let mut world = shared_cluster(preempts);
        let mut app = ServiceSpec { mode, ..spec("app", 1) };

        for (event, edits) in changes {
            event.apply(&mut world);
            edits.iter().for_each(|edit| edit.apply(&mut app));

            let prediction = world.predict(&app);
            let waiting = (prediction.tasks.iter())
                .filter_map(|task| match &task.outcome {
                    Outcome::Waits(reason) => Some((task.slot, reason.as_str())),
                    _ => None,
                })
                .collect();
            let predicted = Effects::predicted(&prediction, &racing_slots(&world, &app));
            let observed = Effects::observed(&mut world, &app, &waiting);
            prop_assert_eq!(predicted, observed, "{:?}", prediction);
        }
    }
}
