//! The nodes, names and volumes of members.

use types::backup::label as backup;
use types::operation::OperationKind;
use types::{Meta, NodeState, Operation, Target, TargetId};
use wire::swarm::v1::OperationPhase;

use super::*;
use crate::node_loss::{recover, what_if};

impl World {
    fn start_move(&mut self, to: NodeId) -> Result<Arc<Operation>, String> {
        let claim = self.state().claims().iter().find(|claim| claim.node == self.homes[0]).unwrap();
        let request = pb::StartOperationRequest {
            kind: pb::start_operation_request::Kind::Move.into(),
            volume: claim.volume.clone(),
            slot: claim.slot,
            node_id: to.to_string(),
            ..pb::StartOperationRequest::default()
        };
        let started =
            self.cluster.write(|draft, rng| crate::volume::backup::start(draft, &request, rng));
        let id = started.map_err(|error| error.to_string())?.id;
        Ok(self.state().operations().get(id.parse().unwrap()).unwrap().clone())
    }

    pub(super) fn spare_node(&self) -> NodeId {
        self.state().nodes().iter().map(|node| node.id).find(|id| !self.homes.contains(id)).unwrap()
    }

    pub(super) fn warnings(&self) -> String {
        let services = self.state().services().iter();
        services.flat_map(|s| crate::member_sets::check::warnings(self.state(), s)).collect()
    }
}

#[test]
fn a_member_waits_for_a_node_of_its_own() {
    let mut stateless = spec("db", 5, "true");
    stateless.task.container_mut().unwrap().mounts.clear();
    let services = ["a", "b", "c", "d", "e"].map(|name| spec(name, 1, "db"));

    for mut world in
        [World::with([spec("db", 5, "true")]), World::with([stateless]), World::with(services)]
    {
        assert_eq!((world.nodes().len(), world.distinct_nodes()), (4, 4));
        let errors: String = world.state().tasks().iter().map(|task| &*task.status.err).collect();
        assert_has(errors, "each member of db needs its own node");
        assert_has(world.warnings(), "only 4 can run them");

        world.join(5);
        world.run();
        assert_eq!((world.distinct_nodes(), world.warnings()), (5, String::new()));
    }
}

#[test]
fn a_member_that_returns_to_the_node_of_its_successor_gets_a_warning() {
    let scale_d = |world: &mut World, replicas| {
        let old = world.state().services().by_name("d").next().unwrap().clone();
        world.send(ServiceUpdate::to(&old, spec("d", replicas, "db"))).unwrap();
        world.run();
    };
    let mut world = World::with(["a", "b", "c", "d"].map(|name| spec(name, 1, "db")));

    scale_d(&mut world, 0);
    world.create(spec("e", 1, "db")).unwrap();
    world.run();
    assert!(!world.warnings().contains("fail together"));

    world.join(5);
    scale_d(&mut world, 1);
    assert_eq!((world.nodes().len(), world.distinct_nodes()), (5, 4));
    assert_has(world.warnings(), "d and e both have their data on node");
}

#[test]
fn a_member_knows_its_number_and_peers_and_an_explicit_hostname_wins() {
    for (given, hostname, peers) in [
        ("", "db-2", "db-1,db-2,db-3"),
        ("pg{{.Task.Slot}}", "pg{{.Task.Slot}}", "pg1,pg2,pg3"),
        ("same", "same", "db-1,db-2,db-3"),
        ("{{.Node.Hostname}}", "{{.Node.Hostname}}", "db-1,db-2,db-3"),
    ] {
        let mut spec = spec("db", 3, "true");
        spec.task.container_mut().unwrap().hostname = given.to_owned();
        let world = World::with([spec]);

        let mut task = running(world.state()).remove(1);
        members::add_identity(world.state(), &mut task);
        let container = task.spec().container().unwrap();
        assert_eq!(container.hostname, hostname);
        assert_eq!(container.env, ["SWARM_MEMBER=2".to_owned(), format!("SWARM_MEMBERS={peers}")]);
    }
}

#[test]
fn adding_and_removing_the_key_keeps_every_copy() {
    let mut world = World::with([spec("db", 1, "")]);
    world.update(|old| *old = spec("db", 3, "true")).unwrap();
    world.run();
    assert_eq!((world.distinct_nodes(), world.nodes()[0]), (3, world.homes[0]));

    for mut world in both_forms().into_iter().chain([world]) {
        let homes = world.nodes();
        // The second deploy of the same file restarts nothing.
        for (members, fewest) in [("", 2), ("", 3), ("db", 2)] {
            let replicas = |old: &ServiceSpec| *types::members::slots(old).end();
            world.update(|old| *old = spec(&old.annotations.name, replicas(old), members)).unwrap();
            assert_eq!((world.run(), world.nodes()), (fewest, homes.clone()), "{members:?}");
        }
    }
}

#[test]
fn a_change_that_would_start_a_member_empty_is_refused() {
    let mut sharing = World::with([spec("db", 3, "")]);
    assert_has(sharing.update(|old| *old = spec("db", 3, "true")).unwrap_err(), "start empty");

    let edits: [fn(&mut ServiceSpec); 3] = [
        |spec| mount(spec).source.push('2'),
        |spec| mount(spec).source.push_str("{{.Task.Slot}}"),
        |spec| spec.task.container_mut().unwrap().mounts.clear(),
    ];
    for mut world in both_forms() {
        for edit in edits {
            assert_has(world.update(edit).unwrap_err(), "would start without its data");
        }
        assert_eq!(world.run(), 3);
    }
}

#[test]
fn bad_sets_are_refused_or_reported() {
    let mut world = World::with([spec("db", 2, "true"), spec("web", 1, "")]);
    assert_has(world.warnings(), "only two members");

    let global = ServiceSpec { mode: ServiceMode::Global, ..spec("new", 1, "true") };
    assert_has(world.create(global).unwrap_err(), "the mode is global");
    assert_has(world.create(spec("new", 51, "true")).unwrap_err(), "at most 50");

    for (members, volume, why) in [
        ("", "db-data", "service db also mounts"),
        ("db", "db-data", "service db also mounts"),
        ("true", "web-data", "service web also mounts"),
        ("true", "", "anonymous volume"),
    ] {
        let mut new = spec("new", 1, members);
        mount(&mut new).source = volume.to_owned();
        assert_has(world.create(new).unwrap_err(), why);
    }
}

#[test]
fn a_move_avoids_other_members_and_waits_for_one_that_is_away() {
    for mut world in both_forms() {
        assert_has(world.start_move(world.homes[1]).unwrap_err(), "hint: select");
        world.set(3, Availability::Drain);
        world.run();

        let started = world.start_move(world.spare_node()).unwrap();
        let copied =
            Operation { phase: types::operation::Phase::Stopping, ..Operation::clone(&started) };
        world.cluster.update(copied).unwrap();
        assert_eq!(world.run(), 2);
        let status =
            |world: &World| crate::volume::backup::status_of(world.state(), started.id).unwrap();
        assert_has(status(&world).outcome.unwrap().message, "waits to stop db-1, because db-3");

        world.set(3, Availability::Active);
        assert_eq!((world.run(), status(&world).phase()), (2, OperationPhase::Swapping));
    }
}

#[test]
fn snapshots_take_turns_and_continue_while_a_member_is_away() {
    for mut world in both_forms() {
        world.set(3, Availability::Drain);
        world.run();
        world.cluster.act(Action::Create(target().into())).unwrap();
        let label = (backup::TARGET.to_owned(), "offsite".to_owned());
        world
            .update(|spec| mount(spec).volume.as_mut().unwrap().labels.extend([label.clone()]))
            .unwrap();

        let mut paused = BTreeSet::new();
        for _ in 0..2 {
            world.cluster.settle().unwrap();
            let mut active: Vec<_> = world.state().operations().iter().cloned().collect();
            active.retain(|one| one.is_active() && world.nodes().contains(&one.node));
            active.retain(|one| matches!(one.work, OperationKind::Backup { .. }));
            assert_eq!(active.len(), 1);

            paused.insert(active[0].node);
            let done =
                Operation { phase: types::operation::Phase::Done, ..Operation::clone(&active[0]) };
            world.cluster.update(done).unwrap();
        }
        assert_eq!(paused.len(), 2);
    }
}

pub(super) fn target() -> Target {
    Target {
        id: TargetId::MIN,
        meta: Meta::default(),
        annotations: Annotations::named("offsite"),
        location: "/backups".to_owned(),
        credentials: Default::default(),
        password: Default::default(),
        cron: "@yearly".to_owned(),
        check_cron: String::new(),
        floor: None,
        time_zone: String::new(),
        retention: types::backup::Retention::default(),
        has_cluster_state: false,
        is_confirmed: true,
        is_read_only: false,
        default_since: types::Timestamp::ZERO,
    }
}

#[test]
fn what_if_and_a_recovery_speak_of_the_set() {
    for mut world in both_forms() {
        let predict = |world: &World| {
            let request = pb::WhatIfRequest {
                node_id: world.homes[0].to_string(),
                ..pb::WhatIfRequest::default()
            };
            let managers = what_if::Managers::default();
            what_if::predict(world.state(), &managers, &request, world.cluster.now)
                .unwrap()
                .nodes
                .remove(0)
        };
        let impact = predict(&world);
        assert_has(&impact.summary, "db keeps 2 of 3 members");
        assert!(
            !impact.summary.contains("waits") && !impact.remedy.contains("x-pin"),
            "{impact:?}"
        );

        world.edit_home(3, |node| node.status.state = NodeState::Down);
        world.run();
        assert_has(predict(&world).summary, "db loses its majority");

        let mut request = pb::RecoveryRequest {
            node_id: world.homes[2].to_string(),
            allow_empty: true,
            ..pb::RecoveryRequest::default()
        };
        let group = recover::plan(world.state(), &request).unwrap().groups.remove(0);
        assert_eq!(group.destination_id, world.spare_node().to_string());
        assert_has(group.set_note, "db keeps 2 of 3 members; db-3 can only start empty");

        request.destination_id = world.homes[0].to_string();
        assert_has(
            &recover::plan(world.state(), &request).unwrap().groups[0].problem,
            "already has db-1",
        );
    }
}

#[test]
fn a_service_keeps_the_number_in_its_name() {
    for (names, number) in [(["db2", "db3", "db10"], 10), (["a", "b", "c"], 1)] {
        let world = World::with(names.map(|name| spec(name, 1, "db")));
        let mut task = running(world.state()).remove(0);
        members::add_identity(world.state(), &mut task);

        let expected =
            [format!("SWARM_MEMBER={number}"), format!("SWARM_MEMBERS={}", names.join(","))];
        assert_eq!(task.spec().container().unwrap().env, expected);
    }
}

#[test]
fn a_member_keeps_its_node_until_scaling_down_has_removed_it() {
    let mut world = World::with([spec("db", 3, "true")]);
    let first = running(world.state()).remove(0);
    let is_third_node_taken = |world: &World| {
        members::occupied_nodes(world.state(), &first).contains_key(&world.homes[2])
    };

    world.update(|spec| spec.mode = ServiceMode::Replicated { replicas: 2 }).unwrap();
    assert!(is_third_node_taken(&world));

    world.run();
    assert!(!is_third_node_taken(&world));
}

#[test]
fn a_member_keeps_its_own_copy_until_scaling_down_has_removed_it() {
    for replicas in [0, 1] {
        let mut world = World::with([spec("db", 3, "true")]);
        let third = running(world.state()).remove(2);

        world.update(|spec| spec.mode = ServiceMode::Replicated { replicas }).unwrap();

        let binding = scheduler::pinning::binding(world.state(), &third).unwrap();
        assert_eq!(binding.required.unwrap().nodes, [world.homes[2]].into());
    }
}
