//! No task starts beside one that it conflicts with, and every task that may start does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use types::TaskState::*;
use types::assignment::{CoWriter, Order};
use types::claim::{EXCLUSIVE_LABEL, MULTI_WRITER_LABEL};
use types::container::{Mount, MountKind, VolumeOptions};
use types::{ServiceId, Task, TaskId};

use super::history::{self, Op};
use super::rig::*;
use crate::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
    Exclusive,
}
use Access::{Exclusive, Read, Write};

fn slot_task(n: u128, service: u128, slot: u64, volumes: &[(&str, Access)]) -> Task {
    let mut task = task(task_id(n), &[]);
    (task.service_id, task.slot) = (ServiceId::from_u128(service + 1), slot);
    let mount = |(name, access): &(&str, Access)| Mount {
        kind: MountKind::Volume,
        source: (*name).to_owned(),
        readonly: *access == Read,
        volume: Some(VolumeOptions {
            labels: [(EXCLUSIVE_LABEL.into(), (*access != Write).to_string())].into(),
            ..VolumeOptions::default()
        }),
        ..Mount::default()
    };
    let spec = Arc::make_mut(&mut task.service_spec);
    spec.annotations.name = format!("s{service}");
    spec.task.container_mut().unwrap().mounts = volumes.iter().map(mount).collect();
    task
}

const OLD: u128 = 1;
const NEW: u128 = 2;

/// A node on which `old` runs.
fn running(old: Task) -> Rig {
    let mut rig = Rig::new();
    rig.adopts = true;
    rig.connect();
    rig.assign(old);
    rig.settle();
    rig
}

/// Advances the new task. Returns why it waits, or an empty string if it is running.
fn try_new(rig: &mut Rig) -> String {
    while rig.finish(task_id(NEW)) {}
    let status = rig.status(task_id(NEW));
    assert_eq!(status.state == Running, status.err.is_empty(), "{status:?}");
    status.err.into()
}

#[test]
fn a_task_waits_for_a_stopping_task_of_its_slot_or_volume_and_for_no_other() {
    let old = slot_task(OLD, 0, 1, &[("data-1", Write), ("shared", Read)]);
    let name = types::naming::task_name(&old);
    let slot = format!("waiting for task {name}, which has the same slot, to stop");
    let volume = format!("waiting for task {name}, which writes to volume \"data-1\", to stop");
    for (new, expected) in [
        (slot_task(NEW, 0, 1, &[]), &*slot),
        (slot_task(NEW, 1, 1, &[("data-1", Write)]), &volume),
        (slot_task(NEW, 1, 1, &[("data-{{.Task.Slot}}", Write)]), &volume),
        (slot_task(NEW, 0, 2, &[("data-{{.Task.Slot}}", Write)]), ""),
        (slot_task(NEW, 1, 1, &[("data-1", Read)]), ""),
        (slot_task(NEW, 1, 1, &[("shared", Write), ("", Write)]), ""),
    ] {
        for is_removed in [false, true] {
            let mut rig = running(old.clone());
            if is_removed {
                rig.remove(task_id(OLD))
            } else {
                rig.desire(task_id(OLD), Shutdown)
            }
            rig.assign(new.clone());
            assert_eq!(try_new(&mut rig), expected);
            rig.finish(task_id(OLD));
            assert_eq!(try_new(&mut rig), "");
        }
    }
}

/// Returns whether `new` starts while `old` is stopping.
fn starts_beside(old: Task, new: Task) -> bool {
    let mut rig = running(old);
    rig.desire(task_id(OLD), Shutdown);
    rig.assign(new);
    try_new(&mut rig).is_empty()
}

#[test]
fn a_task_does_not_wait_for_a_service_that_shares_the_volume_on_purpose() {
    let worker = |access| slot_task(OLD, 0, 1, &[("uploads", access)]);
    let web = |access, mount_index, service| {
        let mut task = Arc::new(slot_task(NEW, 1, 1, &[("logs", Write), ("uploads", access)]));
        Order::WriteBeside(&[CoWriter { mount_index, service }]).add_to(&mut task);
        Task::clone(&task)
    };

    assert!(starts_beside(worker(Write), web(Write, 1, "s0")));
    assert!(!starts_beside(worker(Write), web(Write, 1, "renamed")));
    assert!(!starts_beside(worker(Write), web(Write, 0, "s0")));
    assert!(!starts_beside(worker(Write), web(Exclusive, 1, "s0")));
    assert!(!starts_beside(worker(Exclusive), web(Write, 1, "s0")));
}

#[test]
fn a_multi_writer_volume_leaves_only_the_wait_for_the_slot_and_for_an_exclusive_writer() {
    let old = |access| slot_task(OLD, 0, 1, &[("uploads", access)]);
    let new = |slot, access| {
        let mut task = slot_task(NEW, 0, slot, &[("uploads", access)]);
        let container = Arc::make_mut(&mut task.service_spec).task.container_mut().unwrap();
        let volume = container.mounts[0].volume.as_mut().unwrap();
        volume.labels.insert(MULTI_WRITER_LABEL.into(), "true".into());
        task
    };

    assert!(starts_beside(old(Write), new(2, Write)));
    assert!(!starts_beside(old(Write), new(1, Write)));
    assert!(!starts_beside(old(Exclusive), new(2, Write)));
    assert!(!starts_beside(old(Write), new(2, Exclusive)));
}

#[test]
fn expands_host_name_in_volume_templates() {
    let mut rig = running(slot_task(OLD, 0, 1, &[("on-{{.Node.Hostname}}", Write)]));
    rig.input(Input::Described { hostname: "n1".into(), platform: Default::default() });
    rig.remove(task_id(OLD));
    rig.assign(slot_task(NEW, 1, 1, &[("on-n1", Write)]));
    assert!(try_new(&mut rig).contains("volume \"on-n1\""));
}

#[test]
fn a_start_first_update_overlaps_unless_its_volume_is_exclusive() {
    for volumes in [&[][..], &[("data", Write)], &[("data", Read)]] {
        let mut rig = running(slot_task(OLD, 0, 1, &[("data", Write)]));
        rig.assign(slot_task(NEW, 0, 1, volumes));
        assert_eq!(try_new(&mut rig), "");
        assert_eq!(rig.running().len(), 2);
    }
    let mut rig = running(slot_task(OLD, 0, 1, &[("data", Write)]));
    rig.assign(slot_task(NEW, 1, 1, &[("data", Exclusive)]));
    assert!(try_new(&mut rig).starts_with("waiting for exclusive volume \"data\""));
    rig.exit(task_id(OLD), 0);
    rig.finish(task_id(OLD));
    assert_eq!(try_new(&mut rig), "");
}

#[test]
fn the_wait_outlasts_a_failed_stop_a_failed_kill_and_a_restart_of_the_agent() {
    let mut rig = running(slot_task(OLD, 0, 1, &[]));
    rig.remove(task_id(OLD));
    rig.assign(slot_task(NEW, 0, 1, &[]));
    rig.fail(task_id(OLD), Failure::Retry("no answer".into()));
    // Make the time an odd number of nanoseconds, at which the rig discards abandoned commands.
    rig.pass(Duration::from_nanos(1));
    rig.pass(Duration::from_secs(600));
    assert_eq!(rig.commands.last(), Some(&(task_id(OLD), "kill")));
    rig.fail(task_id(OLD), Failure::Retry("it does not die".into()));
    assert!(try_new(&mut rig).contains("same slot"));
    rig.crash(0, false);
    assert!(try_new(&mut rig).contains("same slot"));
    rig.finish(task_id(OLD));
    assert_eq!(try_new(&mut rig), "");
}

#[test]
fn a_start_that_is_retried_waits_for_a_task_that_began_to_stop_meanwhile() {
    let mut rig = running(slot_task(OLD, 0, 1, &[]));
    rig.assign(slot_task(NEW, 0, 1, &[]));
    rig.finish(task_id(NEW));
    rig.fail(task_id(NEW), Failure::Retry("no network yet".into()));
    rig.desire(task_id(OLD), Shutdown);
    rig.pass(Duration::from_secs(5));
    assert!(try_new(&mut rig).contains("same slot"));
    rig.finish(task_id(OLD));
    assert_eq!(try_new(&mut rig), "");
}

#[test]
fn a_found_task_without_a_record_holds_back_starts_until_it_stops_or_survives_a_kill() {
    for (volumes, starts_after_kill) in [(&[][..], true), (&[("data", Write)], false)] {
        let mut rig = running(slot_task(OLD, 0, 1, &[("data", Write)]));
        rig.crash(usize::MAX, false);
        rig.remove(task_id(OLD));
        rig.assign(slot_task(NEW, 1, 1, volumes));
        rig.connect();
        assert!(try_new(&mut rig).ends_with("found on this node, to stop"));
        rig.pass(Duration::from_nanos(1));
        rig.pass(Duration::from_secs(41));
        rig.fail(task_id(OLD), Failure::Retry("it does not die".into()));
        assert_eq!(try_new(&mut rig).is_empty(), starts_after_kill);
    }
}

#[test]
fn nothing_starts_before_the_executor_has_listed_what_runs() {
    let mut rig = Rig::new();
    rig.worker = Worker::default();
    rig.connect();
    rig.assign(slot_task(NEW, 0, 1, &[]));
    rig.settle();
    assert_eq!(rig.state(task_id(NEW)), Ready);
    rig.input(Input::Found(Vec::new()));
    assert_eq!(try_new(&mut rig), "");
}

#[test]
fn a_change_of_a_volume_label_ends_a_pause_and_leaves_a_running_task_alone() {
    let mut rig = running(slot_task(OLD, 0, 1, &[("data", Write)]));
    rig.assign(slot_task(NEW, 1, 1, &[("other", Write)]));
    rig.fail(task_id(NEW), Failure::Retry("the volume is missing".into()));
    rig.commands.clear();
    rig.assign(slot_task(OLD, 0, 1, &[("data", Exclusive)]));
    rig.assign(slot_task(NEW, 1, 1, &[("other", Exclusive)]));
    assert_eq!(rig.commands, [(task_id(NEW), "prepare")]);
}

/// A slot, and a volume with its access.
type Shape = (u64, usize, Access);

fn shape() -> impl Strategy<Value = Shape> {
    let access = prop_oneof![Just(Read), Just(Write), Just(Exclusive)];
    (0..3u64, 0..2usize, access)
}

/// The reference model of the interlock: whether a task of shape `own` must wait for `other`.
fn must_wait(own: Shape, other: Shape, is_stopping: bool) -> bool {
    let both_write = own.1 == other.1 && own.2 != Read && other.2 != Read;
    is_stopping && (own.0 == other.0 || both_write) || both_write && own.2 == Exclusive
}

/// A simulated node and the reference model that it is checked against.
struct Run {
    rig: Rig,
    shapes: BTreeMap<TaskId, Shape>,
    /// The tasks for which an agent has issued a stop command.
    stopping: BTreeSet<TaskId>,
}

impl Run {
    fn apply(&mut self, op: Op, shapes: &[Shape]) {
        if let Op::Assign(n, is_ready) = op {
            let shape = shapes[self.shapes.len() % shapes.len()];
            let id = (self.shapes.len() as u128 + 1) * 6 + n;
            let mut task = slot_task(id, 0, shape.0, &[(["a", "b"][shape.1], shape.2)]);
            task.desired_state = if is_ready { Ready } else { Running };
            self.shapes.insert(task.id, shape);
            self.rig.assign(task);
        } else {
            if matches!(op, Op::Crash(..) | Op::LoseDatabase) {
                // A failure that was neither stored nor reported is forgotten, and its stop too.
                let tasks = &self.rig.tasks;
                let is_runnable =
                    |id: &TaskId| tasks.get(id).is_some_and(|task| task.is_runnable());
                self.stopping.retain(|id| !is_runnable(id));
            }
            history::run(&mut self.rig, &mut 0, op);
        }
        self.check_starts();
    }

    fn check_starts(&mut self) {
        let stops = self.rig.commands.drain(..).filter(|(_, c)| *c == "stop");
        self.stopping.extend(stops.map(|(id, _)| id));
        for (id, running) in self.rig.ran_at_start.drain(..) {
            for other in running {
                let is_stopping = self.stopping.contains(&other);
                let (own, theirs) = (self.shapes[&id], self.shapes[&other]);
                assert!(!must_wait(own, theirs, is_stopping), "{id} beside {other}");
            }
        }
    }

    /// Checks that only a running writer blocks a task indefinitely.
    fn check_progress(&self) {
        let running = self.rig.running();
        for (task, status) in self.rig.worker.tasks() {
            if task.desired_state == Running && status.state < Running {
                let own = self.shapes[&task.id];
                let blocks = |other| must_wait(own, self.shapes[other], false);
                assert!(running.iter().any(blocks), "{} is stuck: {status:?}", task.id);
                assert!(status.err.contains("exclusive volume"), "{status:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    #[test]
    fn no_history_starts_a_second_writer_or_leaves_a_task_stuck(
        shapes in proptest::collection::vec(shape(), 1..8),
        ops in proptest::collection::vec(history::op(), 1..250),
    ) {
        let mut rig = Rig::new();
        rig.adopts = true;
        rig.connect();
        let mut run = Run { rig, shapes: BTreeMap::new(), stopping: BTreeSet::new() };
        for op in ops {
            run.apply(op, &shapes);
        }
        // Each writer that ends must let the next one in, until none is left.
        for _ in 0..=run.shapes.len() {
            run.rig.connect();
            run.rig.settle();
            run.check_starts();
            run.check_progress();
            for id in run.rig.running() {
                run.rig.exit(id, 0);
            }
        }
        history::check_end(&run.rig);
    }
}
