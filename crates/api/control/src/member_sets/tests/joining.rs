//! Replicas keep their data when their service joins or leaves a set.

use types::members::AnonymousVolumes;
use types::options::Stopped;
use types::{NodeState, image_volume};

use super::*;

/// One replica without volumes, which scaling down has left in the second slot.
fn lone_replica_in_second_slot() -> World {
    let mut stateless = without_image_label(spec("db", 2, ""));
    stateless.task.container_mut().unwrap().mounts.clear();
    let mut world = World::with([stateless]);

    let first = running(world.state()).remove(0);
    let failure = status_report(&first, TaskState::Failed, Some("exit 1"), world.cluster.now);
    world.cluster.act(failure).unwrap();
    world.cluster.settle().unwrap();
    world.scale(1);

    assert_eq!(world.slots(), [2]);
    world
}

/// Removes the label for image volumes, which `service create` and `stack deploy` do not set.
fn without_image_label(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.container_mut().unwrap().labels.remove(image_volume::LABEL);
    spec
}

/// A set of one member, with the label that keeps the volumes of its image.
fn joining_spec(anonymous_volumes: Option<AnonymousVolumes>) -> ServiceSpec {
    let mut member = spec("db", 1, "true");
    member.options.anonymous_volumes = anonymous_volumes;
    member
}

impl World {
    fn slots(&self) -> Vec<u64> {
        running(self.state()).iter().map(|task| task.slot).collect()
    }

    fn deploy(&mut self, edit: impl Fn(&mut ServiceSpec)) {
        self.update(edit).unwrap();
        self.run();
    }

    fn scale(&mut self, replicas: u64) {
        self.deploy(|spec| spec.mode = ServiceMode::Replicated { replicas });
    }

    fn stop(&mut self) {
        self.deploy(|spec| spec.options.stopped = Some(Stopped { grace_period: None }));
    }

    fn start_as_set(&mut self) -> Result<(), String> {
        self.update(|spec| {
            spec.options.members = "true".parse().ok();
            spec.options.stopped = None;
        })?;
        self.run();
        Ok(())
    }

    fn add_volume_per_slot(&mut self) {
        let mut with_volume = spec("db", 1, "");
        mount(&mut with_volume).source.push_str("{{.Task.Slot}}");
        self.deploy(|spec| spec.task = with_volume.task.clone());
    }

    fn add_image_volume(&mut self) {
        self.deploy(|spec| keep_image_volumes(spec, true));

        let node = self.nodes()[0];
        let report = pb::ReportVolumesRequest {
            local: vec![image_volume::name("db", self.slots()[0], "/data")],
            ..pb::ReportVolumesRequest::default()
        };
        self.cluster.write(|draft, _| crate::volume::report(draft, node, report)).unwrap();
        self.run();
    }
}

#[test]
fn a_replica_with_data_joins_only_after_the_gap_below_its_slot_is_filled() {
    for add_volume in [World::add_volume_per_slot, World::add_image_volume] {
        for is_stopped in [false, true] {
            let mut world = lone_replica_in_second_slot();
            add_volume(&mut world);
            let home = world.nodes()[0];
            if is_stopped {
                world.stop();
            }

            assert_has(world.start_as_set().unwrap_err(), "the slots of the replicas have gaps");

            world.scale(2);
            world.start_as_set().unwrap();
            assert_eq!(world.slots(), [1, 2]);
            assert_eq!(world.nodes()[1], home);
        }
    }
}

#[test]
fn a_gap_is_refused_before_a_deploy_adopts_anonymous_volumes() {
    let mut world = lone_replica_in_second_slot();
    let mut join = |adopts_volumes| {
        world.update(|spec| {
            spec.options.members = "true".parse().ok();
            keep_image_volumes(spec, adopts_volumes);
        })
    };

    assert_has(join(true).unwrap_err(), "the slots of the replicas have gaps");
    join(false).unwrap();
}

#[test]
fn a_named_volume_does_not_show_that_a_replica_has_no_anonymous_one() {
    let mut world = World::with([without_image_label(spec("db", 1, ""))]);

    assert_has(world.start_as_set().unwrap_err(), "may have data in anonymous volumes");

    world.deploy(|old| *old = joining_spec(Some(AnonymousVolumes::Checked)));
    assert_eq!(world.nodes(), world.homes);
}

#[test]
fn the_label_that_keeps_image_volumes_does_not_give_up_anonymous_ones() {
    let mut opted_out = spec("db", 1, "");
    keep_image_volumes(&mut opted_out, false);

    for running in [without_image_label(spec("db", 1, "")), opted_out] {
        let mut world = World::with([running]);

        let refusal = world.update(|old| *old = joining_spec(None)).unwrap_err();
        assert_has(refusal, "--label-add swarm.update.anonymous-volumes=allow-loss");

        world.update(|old| *old = joining_spec(Some(AnonymousVolumes::AllowLoss))).unwrap();
    }
}

#[test]
fn a_mistyped_label_does_not_give_up_anonymous_volumes() {
    let mut world = World::with([without_image_label(spec("db", 1, ""))]);
    let mut mistyped = joining_spec(None);
    let labels = &mut mistyped.task.container_mut().unwrap().labels;
    labels.insert(image_volume::LABEL.to_owned(), "True".to_owned());

    let refusal = world.update(|old| *old = mistyped.clone()).unwrap_err();

    assert_has(refusal, "to true or false");
}

#[test]
fn a_task_that_an_update_has_not_replaced_may_have_anonymous_volumes() {
    let mut world = World::with([without_image_label(spec("db", 1, ""))]);
    world.update(|spec| keep_image_volumes(spec, true)).unwrap();

    assert_has(world.start_as_set().unwrap_err(), "may have data in anonymous volumes");

    world.run();
    world.start_as_set().unwrap();
}

#[test]
fn a_mount_without_a_name_is_an_anonymous_volume_despite_the_label() {
    let mut unnamed = spec("db", 1, "");
    let scratch = Mount { kind: MountKind::Volume, target: "/rows".to_owned(), ..Mount::default() };
    unnamed.task.container_mut().unwrap().mounts.push(scratch);
    let mut world = World::with([unnamed]);

    let refusal = world.update(|old| *old = joining_spec(None)).unwrap_err();

    assert_has(refusal, "may have data in anonymous volumes");
}

#[test]
fn a_replica_on_a_stock_engine_may_have_anonymous_volumes_too() {
    let mut world = World::with([]);
    let node = world.join_without_report("28.0.0", None);
    let mut plain = without_image_label(spec("db", 1, ""));
    plain.task.placement.get_or_insert_default().constraints = vec![format!("node.id=={node}")];
    world.create(plain).unwrap();
    world.run();

    assert_has(world.start_as_set().unwrap_err(), "may have data in anonymous volumes");
}

#[test]
fn a_stopped_replica_with_the_only_copy_becomes_the_first_member() {
    let mut world = lone_replica_in_second_slot();
    world.deploy(|old| *old = spec("db", 1, ""));
    let homes = world.nodes();
    world.stop();

    world.start_as_set().unwrap();

    assert_eq!(world.slots(), [1]);
    assert_eq!(world.nodes(), homes);
}

#[test]
fn scaling_a_stopped_service_down_leaves_no_gap() {
    let mut per_slot = spec("db", 3, "");
    mount(&mut per_slot).source.push_str("{{.Task.Slot}}");
    let mut world = World::with([per_slot]);
    world.stop();
    world.scale(2);

    world.start_as_set().unwrap();

    assert_eq!(world.nodes(), world.homes[..2]);
}

#[test]
fn a_set_that_becomes_one_replica_waits_for_the_data_of_its_first_member() {
    let mut world = World::with([spec("db", 3, "true")]);
    world.edit_home(1, |node| node.status.state = NodeState::Down);
    world.run();

    world.deploy(|old| *old = spec("db", 1, ""));
    assert_eq!(world.nodes(), []);

    world.edit_home(1, |node| node.status.state = NodeState::Ready);
    world.run();
    assert_eq!(world.slots(), [1]);
    assert_eq!(world.nodes(), world.homes[..1]);
}
