//! Recoveries of node `n2`.

use cluster_state::Key;
use types::claim::PIN_LABEL;

use super::*;
use crate::node_loss::recover::{abandon, advance, plan};

fn request(allow_empty: bool) -> pb::RecoveryRequest {
    pb::RecoveryRequest { node_id: id(2).to_string(), allow_empty, ..<_>::default() }
}

fn names(group: &pb::RecoveryGroup) -> Vec<String> {
    let volumes = group.volumes.iter().flat_map(|one| &one.volume);
    volumes.map(|volume| volume.name.clone()).collect()
}

impl World {
    /// `app` and `worker` share `files`, and only `cache` has no backup. `redis` stands alone.
    fn with_lost_node() -> Self {
        let mut world = Self::new();
        world.deploy_on(2, service("app", &["cache", "db", "files"]));
        world.deploy_on(2, service("worker", &["files"]));
        world.deploy_on(2, service("redis", &["sessions"]));
        for volume in ["db", "files", "sessions"] {
            world.back_up(volume, 1);
        }
        world.set(2, NodeState::Down);
        world
    }

    fn groups(&self, request: &pb::RecoveryRequest) -> Vec<pb::RecoveryGroup> {
        plan(&self.state, request).unwrap().groups
    }

    fn step(
        &mut self,
        request: &pb::RecoveryRequest,
        group: &pb::RecoveryGroup,
    ) -> Result<Vec<String>, ControlError> {
        let request = pb::RecoveryRequest {
            destination_id: group.destination_id.clone(),
            volumes: names(group),
            ..request.clone()
        };
        let progress = self.edit(|draft, rng| advance(draft, &request, rng))?;
        Ok(progress.operations.into_iter().map(|one| one.id).collect())
    }

    fn finish(&mut self, restores: &[String]) {
        use OperationPhase::{Done, Running, Stopping};
        for phase in [Running, Stopping, Done] {
            restores.iter().for_each(|id| self.report(id, &[phase]));
        }
    }

    fn recover(&mut self, request: &pb::RecoveryRequest) {
        for group in self.groups(request) {
            let restores = self.step(request, &group).unwrap();
            self.finish(&restores);
            assert!(self.step(request, &group).unwrap().is_empty());
        }
        assert_eq!(self.groups(request), []);
    }

    fn hint(&self, volume: &str) -> String {
        let request = pb::ListLocalVolumesRequest { name: volume.to_owned(), problems_only: true };
        let mut problems = volume::list(&self.state, &request).remove(0).problems;
        problems.remove(0).hint
    }
}

#[test]
fn a_volume_without_a_backup_blocks_only_its_own_group_until_it_may_start_empty() {
    let mut world = World::with_lost_node();
    let groups = world.groups(&request(false));
    assert_eq!(names(&groups[0]), ["cache", "db", "files"]);
    assert!(groups[0].problem.starts_with("volume cache has no backup"));
    assert!(world.step(&request(false), &groups[0]).is_err());
    let restores = world.step(&request(false), &groups[1]).unwrap();
    world.finish(&restores);
    assert_eq!(world.places("redis"), ["n1"]);
    assert!(world.places("app").is_empty());

    world.recover(&request(true));
    assert_eq!([world.places("app"), world.places("worker")], [["n3"]; 2]);
}

#[test]
fn an_interrupted_or_repeated_recovery_starts_nothing_twice_and_gives_up_nothing_by_itself() {
    let mut world = World::with_lost_node();
    let group = world.groups(&request(true)).remove(0);
    let mut restores = world.step(&request(true), &group).unwrap();
    assert!(world.groups(&request(true))[0].is_active);
    restores.sort();
    assert_eq!(world.step(&request(true), &group).unwrap(), restores);
    world.finish(&restores);
    assert_eq!(world.state.claim("cache", 1).unwrap().node, id(2));
    assert!(world.places("app").is_empty());
    assert!(world.hint("db").contains("`swarmctl node recover n2`"));

    world.recover(&request(true));
    assert_eq!(world.places("app"), [group.destination]);
}

#[test]
fn a_node_that_returns_between_the_steps_keeps_what_has_no_backup() {
    let mut world = World::with_lost_node();
    let group = world.groups(&request(true)).remove(0);
    let restores = world.step(&request(true), &group).unwrap();
    world.finish(&restores);
    world.set(2, NodeState::Ready);
    let refusal = world.step(&request(true), &group).unwrap_err().to_string();
    assert!(refusal.contains("keeps volume \"cache\""), "{refusal}");
    assert_eq!(world.state.claim("cache", 1).unwrap().node, id(2));
    assert!(world.hint("db").contains("`swarmctl volume move "));
}

#[test]
fn a_part_of_a_group_and_a_node_that_is_up_are_refused() {
    let mut world = World::with_lost_node();
    let mut group = world.groups(&request(true)).remove(0);
    group.volumes.remove(0);
    let refusal = world.step(&request(true), &group).unwrap_err().to_string();
    assert!(refusal.contains("\"cache\" must be recovered together"));
    world.set(2, NodeState::Disconnected);
    let refusal = plan(&world.state, &request(true)).unwrap_err().to_string();
    assert!(refusal.contains("is not down"), "{refusal}");
}

#[test]
fn replicas_that_shared_a_copy_share_the_restored_one() {
    let mut world = World::new();
    let mut web = service("web", &["uploads"]);
    web.mode = ServiceMode::Replicated { replicas: 2 };
    let mount = &mut web.task.container_mut().unwrap().mounts[0];
    let labels = &mut mount.volume.get_or_insert_default().labels;
    labels.insert(PIN_LABEL.to_owned(), "true".to_owned());
    world.deploy_on(2, web);
    world.back_up("uploads", 2);
    world.set(2, NodeState::Down);
    world.recover(&request(false));
    assert_eq!(world.places("web"), ["n1", "n1"]);
}

#[test]
fn groups_go_where_they_fit_and_a_constraint_for_the_lost_node_is_named() {
    let mut world = World::new();
    world.deploy_on(1, reserving(service("big", &[]), 3));
    world.deploy_on(3, service("other", &["x", "y"]));
    world.deploy_on(2, reserving(service("db", &["a"]), 2));
    world.deploy(constrained(service("bound", &["b"]), "node.hostname == n2"));
    world.set(2, NodeState::Down);
    let groups = world.groups(&request(true));
    assert_eq!((&*groups[0].destination, &*groups[0].warning), ("n3", ""));
    let remove = "--constraint-rm 'node.hostname == n2' bound`";
    assert!(groups[1].problem.contains(remove), "{groups:?}");
    let to_full = pb::RecoveryRequest { destination_id: id(1).to_string(), ..request(true) };
    assert!(world.groups(&to_full)[0].warning.contains("service db"));
}

#[test]
fn a_backup_without_a_record_counts_unless_it_is_older_than_the_volume_or_a_dump() {
    let world = World::with_lost_node();
    let now = world.state.time().0;
    for (time_ns, dump, counts) in [(now, false, true), (1, false, false), (now, true, false)] {
        let mut request = request(false);
        request.found_backups.push(pb::VolumeBackup {
            volume: "cache".to_owned(),
            slot: 1,
            target: "offsite".to_owned(),
            time_ns,
            dump,
            ..<_>::default()
        });
        assert_eq!(world.groups(&request)[0].problem.is_empty(), counts);
    }
}

#[test]
fn a_removed_node_and_one_that_the_leader_still_awaits_are_recovered() {
    let mut world = World::with_lost_node();
    world.run(Action::Remove(Key::Node(id(2))));
    assert!(world.hint("sessions").contains(&format!("recover {}`", id(2))));
    world.recover(&request(true));
    assert_eq!(world.places("redis").len(), 1);

    let mut world = World::with_lost_node();
    world.set(2, NodeState::Unknown);
    assert!(plan(&world.state, &request(true)).unwrap().is_awaited);
    for node in [1, 2] {
        let abandoned = world.edit(|draft, _| abandon(draft, &id(node).to_string()));
        abandoned.unwrap();
    }
    assert!(!world.state.is_node_lost(id(1)));
    world.recover(&request(true));
    assert_eq!(world.places("redis").len(), 1);
}

#[test]
fn a_backup_does_not_replace_the_copy_of_a_machine_that_has_joined_again() {
    let mut world = World::with_lost_node();
    world.join(4, "n2", &["sessions"]);
    let pin = format!("`swarmctl volume pin sessions {}`", id(4));
    assert!(world.groups(&request(true))[1].problem.contains(&pin));
    assert!(world.hint("sessions").contains(&pin));
}

/// A service whose volumes have these options of the local driver.
fn with_options(volumes: &[(&str, &[(&str, &str)])]) -> ServiceSpec {
    let names: Vec<_> = volumes.iter().map(|(name, _)| *name).collect();
    let mut spec = service("app", &names);
    let mounts = spec.task.container_mut().unwrap().mounts.iter_mut();
    for (mount, (_, options)) in mounts.zip(volumes) {
        let volume = mount.volume.get_or_insert_default();
        let labels = &mut volume.labels;
        labels.insert(PIN_LABEL.to_owned(), "true".to_owned());
        let options = options.iter();
        volume.driver = Some(types::Driver {
            name: "local".to_owned(),
            options: (options.map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))).collect(),
        });
    }
    spec
}

#[test]
fn a_tmpfs_needs_no_backup_and_a_nested_path_gets_the_newest_one_that_contains_it() {
    for (order, steps) in [(["db", "srv"], 1), (["srv", "db"], 2)] {
        let mut world = World::new();
        let spec = with_options(&[
            ("srv", &[("o", "bind"), ("device", "/srv")]),
            ("db", &[("o", "bind"), ("device", "/srv/db")]),
            ("logs", &[("o", "bind"), ("device", "/srv/logs")]),
            ("scratch", &[("type", "tmpfs"), ("device", "tmpfs")]),
        ]);
        world.deploy_on(2, spec);
        order.iter().for_each(|volume| world.back_up(volume, 1));
        world.set(2, NodeState::Down);
        let group = world.groups(&request(false)).remove(0);
        assert_eq!(group.problem, "");
        for volume in &["srv", "db"][..steps] {
            let restores = world.step(&request(false), &group).unwrap();
            let operation = |id: &String| crud::find(world.state.operations(), id).unwrap();
            let restored: Vec<_> = restores.iter().map(|id| &operation(id).volume).collect();
            assert_eq!(restored, [volume]);
            world.finish(&restores);
            assert!(world.places("app").is_empty());
        }
        assert!(world.step(&request(false), &group).unwrap().is_empty());
        assert_eq!(world.places("app"), [group.destination]);
    }
}

#[test]
fn files_are_copied_to_a_stopped_container_only_while_it_has_the_current_data() {
    let mut world = World::new();
    world.deploy_on(2, service("db", &["data"]));
    world.back_up("data", 1);
    world.update("db", stop).unwrap();
    let stopped = world.tasks("db").remove(0);
    let check = |world: &World| crate::task_files::check_current(&world.state, &stopped);
    check(&world).unwrap();

    world.set(2, NodeState::Down);
    let group = world.groups(&request(false)).remove(0);
    let restores = world.step(&request(false), &group).unwrap();
    assert!(check(&world).unwrap_err().to_string().contains("being moved or restored"));

    world.finish(&restores);
    world.set(2, NodeState::Ready);
    assert!(check(&world).unwrap_err().to_string().contains("is now on node n1"));
}

impl World {
    /// `db` has a backup, and the one-off command `charge` runs on its volume.
    fn with_one_off() -> Self {
        let mut world = Self::new();
        world.deploy_on(2, service("db", &["data"]));
        world.back_up("data", 1);

        let mut job = constrained(service("charge", &["data"]), &format!("node.id=={}", id(2)));
        job.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        job.task.restart.get_or_insert_default().condition = types::task::RestartCondition::None;
        let labels = &mut job.task.container_mut().unwrap().labels;
        labels.insert(types::one_off::LABEL.to_owned(), "kept".to_owned());
        world.edit(|draft, rng| crate::service::create(draft, job, NOW, rng)).unwrap();
        assert_eq!(world.places("charge"), ["n2"]);
        world
    }

    fn complete(&mut self, service: &str) {
        let task = self.tasks(service).remove(0);
        let status = types::TaskStatus { state: TaskState::Complete, ..task.status.clone() };
        self.run(Action::Report { task: task.id, status: status.into() });
    }
}

#[test]
fn a_one_off_command_neither_blocks_a_recovery_nor_runs_again() {
    for has_ended in [true, false] {
        let mut world = World::with_one_off();
        if has_ended {
            world.complete("charge");
        }
        world.set(2, NodeState::Down);
        world.recover(&request(false));
        assert_eq!(world.places("db"), ["n1"]);

        let refusal = world.update("charge", |spec| spec.task.placement = None).unwrap_err();
        assert!(refusal.to_string().contains("would run it again"), "{refusal}");
        world.update("charge", stop).unwrap();
        assert!(world.update("charge", |spec| spec.options.stopped = None).is_err());
        assert_eq!(world.tasks("charge").len(), 1);
    }
}

#[test]
fn a_one_off_command_blocks_a_move_only_while_it_runs() {
    let mut world = World::with_one_off();
    let request = volume_operations::MoveRequest { volume: "data".to_owned(), ..<_>::default() };
    let start = |world: &World| {
        volume_operations::start_move(&world.state, types::OperationId::MIN, &request)
    };
    assert_eq!(start(&world).unwrap_err().cause, "one-off command charge is using the data");

    world.complete("charge");
    start(&world).unwrap();
}

#[test]
fn services_that_depend_on_each_other_stay_together_even_after_an_interruption() {
    let mut world = World::new();
    world.deploy_on(2, service("db", &["a"]));
    world.deploy_on(2, depending(service("api", &[]), "db"));
    world.deploy_on(2, depending(service("web", &["b"]), "api"));
    world.deploy_on(2, service("other", &["c"]));
    for volume in ["a", "b", "c"] {
        world.back_up(volume, 1);
    }
    world.set(2, NodeState::Down);
    let groups = world.groups(&request(false));
    let destinations: Vec<_> = groups.iter().map(|group| &group.destination).collect();
    assert_eq!(destinations, ["n1", "n1", "n3"]);

    let restores = world.step(&request(false), &groups[1]).unwrap();
    world.finish(&restores);
    world.recover(&request(false));
    assert_eq!([world.places("db"), world.places("web")], [["n1"]; 2]);
}

#[test]
fn a_recovery_does_not_join_a_dependent_that_ran_on_another_node() {
    let mut world = World::new();
    world.deploy_on(2, service("primary", &["a"]));
    world.deploy_on(1, depending(service("standby", &["b"]), "primary"));
    world.set(2, NodeState::Down);
    assert_eq!(world.groups(&request(true))[0].destination, "n3");
}

fn depending(mut spec: ServiceSpec, service: &str) -> ServiceSpec {
    let condition = types::options::DependencyCondition::Started;
    let dependency = types::options::Dependency { service: service.to_owned(), condition };
    spec.options.depends_on.push(dependency);
    spec
}
