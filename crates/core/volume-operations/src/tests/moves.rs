//! Moves from node 2 to node 3.

use types::Capability;

use super::*;

impl World {
    fn move_to(&mut self, to: Option<u128>) -> Result<OperationId, Refusal> {
        let request = MoveRequest {
            volume: "data".to_owned(),
            to: to.map(node),
            avoided: [node(1)].into(),
            ..<_>::default()
        };
        let id = OperationId::random(&mut self.entropy);
        self.write(vec![start_move(&self.state, id, &request)?]);
        Ok(id)
    }

    /// Takes a move from `Assigned` to a later phase.
    fn advance_to(&mut self, id: OperationId, phase: Phase) {
        if phase >= Phase::Running {
            self.reports(id, &[Phase::Running]);
        }
        if phase >= Phase::Stopping {
            self.source_reports(id, Phase::Stopping);
        }
        if phase >= Phase::Swapping {
            self.end_task();
        }
        assert_eq!(self.get(id).phase, phase);
    }

    fn source_reports(&mut self, id: OperationId, phase: Phase) {
        let (operation, progress) = (self.get(id).clone(), (phase, OperationOutcome::default()));
        let actions =
            report(&self.state.clone(), (&operation, node(2)), progress, &mut self.entropy);
        self.write(actions);
    }

    fn edit_service(&mut self, edit: impl FnOnce(&mut ServiceSpec)) {
        let mut service = Service::clone(self.state.services().get(ServiceId::MIN).unwrap());
        edit(std::sync::Arc::make_mut(&mut service.spec));
        self.write(vec![Action::Update(service.into())]);
    }

    pub(super) fn add_second_volume(&mut self) {
        let source = "wal".to_owned();
        let second = Mount { source, ..mount(&[]) };
        self.edit_service(|spec| spec.task.container_mut().unwrap().mounts.push(second));
        let claim = Claim::new(ClaimId::MAX, "wal", 1, node(2));
        self.write(vec![Action::Create(claim.into())]);
    }

    fn forbid_node_3(&mut self) {
        let placement = types::task::Placement {
            constraints: vec![format!("node.id != {}", node(3))],
            ..<_>::default()
        };
        self.edit_service(|spec| spec.task.placement = Some(placement));
    }
}

#[test]
fn the_volumes_of_a_task_move_in_one_commit_that_only_the_destination_can_ask_for() {
    let mut world = World::new(&[], false);
    world.add_second_volume();
    let id = world.move_to(None).unwrap();
    assert!(world.ask(RequestKind::Backup(None)).is_err(), "one at a time");
    world.reports(id, &[Phase::Running, Phase::Stopping, Phase::Done]);
    assert!(world.task().is_runnable(), "the source has not copied yet");
    world.advance_to(id, Phase::Swapping);
    assert!(world.state.operation_holding("wal").is_some());
    world.source_reports(id, Phase::Done);
    assert_eq!(world.home(), node(2));
    world.reports(id, &[Phase::Done]);
    let wal = world.state.claim("wal", 1).unwrap();
    assert_eq!((world.home(), wal.node), (node(3), node(3)));
    assert!(world.state.operation_holding("wal").is_none());
}

#[test]
fn every_failure_in_every_phase_leaves_the_claim_where_it_was() {
    let faults: [fn(&mut World, OperationId); 8] = [
        |world, _| world.set(2, NodeState::Down),
        |world, _| world.set(3, NodeState::Down),
        |world, _| world.forbid_node_3(),
        |world, _| world.add_second_volume(),
        // A node returns with a newer copy.
        |world, _| world.report_copy(1, 7, 1),
        |world, id| world.source_reports(id, Phase::Failed),
        |world, id| world.reports(id, &[Phase::Failed]),
        |world, id| world.write(vec![cancel(&world.state, world.get(id)).unwrap()]),
    ];
    for phase in [Phase::Assigned, Phase::Running, Phase::Stopping, Phase::Swapping] {
        for (number, fault) in faults.iter().enumerate() {
            let mut world = World::new(&[], false);
            let id = world.move_to(Some(3)).unwrap();
            world.advance_to(id, phase);
            fault(&mut world, id);
            world.wait(2 * MINUTE);
            world.reports(id, &[Phase::Done]);
            let found = (world.get(id).phase, world.home());
            assert_eq!(found, (Phase::Failed, node(2)), "{phase:?}, {number}");
            assert!(world.state.operation_holding("data").is_none());
            assert!(!world.get(id).outcome.message.contains("did not respond"));
        }
    }
}

#[test]
fn the_commit_of_a_move_does_not_outrank_a_newer_copy() {
    let mut world = World::new(&[], false);
    let id = world.move_to(Some(3)).unwrap();
    world.advance_to(id, Phase::Swapping);

    world.report_copy(1, 7, 1);
    world.reports(id, &[Phase::Done]);

    assert_eq!((world.get(id).phase, world.home()), (Phase::Failed, node(2)));
    let claim = world.state.claim("data", 1).unwrap();
    assert_eq!(volume_claims::superseding_node(&world.state, claim), Some(node(1)));
}

#[test]
fn neither_a_move_nor_a_restore_goes_to_a_node_that_the_constraints_exclude() {
    let mut world = World::new(&[], false);
    assert!(world.move_to(Some(2)).unwrap_err().cause.contains("already"));
    world.forbid_node_3();
    for refused in [world.move_to(Some(3)), world.move_to(None), world.restore(3, None)] {
        let cause = refused.unwrap_err().cause;
        assert!(cause.contains("does not satisfy constraint"), "{cause}");
    }
    assert!(world.restore(1, None).is_ok());
}

#[test]
fn a_host_path_is_not_given_to_a_node_that_would_take_it_for_an_ordinary_volume() {
    let mut world = World::new(&[], false);
    let options = types::host_path::driver_options("/srv/db");
    world.edit_service(|spec| {
        let mount = &mut spec.task.container_mut().unwrap().mounts[0];
        let (name, options) = (String::new(), options.clone());
        mount.volume.as_mut().unwrap().driver = Some(types::Driver { name, options });
    });
    assert_eq!(host_paths::definition(&world.state, "data"), Some(&options));
    for upgraded in [2, 3] {
        for refused in [world.move_to(Some(3)), world.restore(3, None)] {
            assert!(refused.unwrap_err().hint.contains("with a Docker Engine"));
        }
        let mut next = Node::clone(world.state.nodes().get(node(upgraded)).unwrap());
        let mut description = types::node::NodeDescription::default();
        description.engine.plugins.push(Capability::HostPaths);
        next.description = Some(description.into());
        world.write(vec![Action::Update(next.into())]);
    }
    world.move_to(Some(3)).unwrap();
}

#[test]
fn nested_host_paths_of_different_services_move_together() {
    let bound = |source: &str, path: &str| {
        let mut mount = mount(&[]);
        source.clone_into(&mut mount.source);
        let volume = mount.volume.as_mut().unwrap();
        let (name, options) = (String::new(), types::host_path::driver_options(path));
        volume.driver = Some(types::Driver { name, options });
        volume.labels = [(types::claim::COPIES_LABEL.to_owned(), "one".to_owned())].into();
        vec![mount]
    };
    for (path, claims) in [("/srv/db/wal", 2), ("/srv", 2), ("/srv/db2", 1)] {
        let mut world = World::new(&[], false);
        let mut other = ServiceSpec::default();
        world.edit_service(|spec| {
            spec.task.container_mut().unwrap().mounts = bound("data", "/srv/db");
            other = spec.clone();
        });
        other.annotations = Annotations::named("other");
        other.task.container_mut().unwrap().mounts = bound("second", path);
        let claim = Claim::new(ClaimId::MAX, "second", 1, node(2));
        let objects = [Service::new(ServiceId::MAX, other).into(), claim.into()];
        world.write(objects.map(Action::Create).into());
        let group = crate::moves::group(&world.state, &("data".to_owned(), 1), node(2));
        assert_eq!(group.len(), claims, "{path}");
    }
}
