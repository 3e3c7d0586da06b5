//! Snapshots before upgrades, and rollbacks with data. The tests report for the node.

mod attempts;
mod due;
mod last_writers;
mod required;
mod retakes;

use control::volume::backup;
use types::local_snapshot::LIFETIME;
use types::operation::Phase;
use types::{Capability, Claim, Node, Operation};

use super::*;

fn db(version: u32) -> ServiceSpec {
    with_volume(spec("db", &format!("db:{version}")), "data")
}

fn app(image: &str) -> ServiceSpec {
    after(with_volume(spec("app", image), "files"), "db", DependencyCondition::Healthy)
}

fn with_key(mut spec: ServiceSpec, is_on: bool) -> ServiceSpec {
    spec.options.snapshot = Some(is_on);
    spec
}

fn volumes_of(release: &pb::Release) -> Vec<String> {
    release.snapshots.iter().map(|snapshot| snapshot.volumes.join("+")).collect()
}

impl Shop {
    fn with_data(specs: &[ServiceSpec]) -> Self {
        let mut shop = Self::new();
        shop.deploy(specs);
        shop.support_snapshots();
        shop
    }

    fn support_snapshots(&mut self) {
        let mut node = Node::clone(self.0.state.nodes().get(NodeId::MIN).unwrap());
        let description = Arc::make_mut(node.description.as_mut().unwrap());
        description.engine.plugins.push(Capability::LocalSnapshots);
        self.0.update(node).unwrap();

        // No node knows a plain bind mount as a volume.
        let state = &self.0.state;
        let known =
            state.claims().iter().filter(|claim| !volume_claims::is_plain_bind(state, claim));
        let local = known.map(|claim| claim.volume.clone()).collect();
        let request = pb::ReportVolumesRequest { local, ..pb::ReportVolumesRequest::default() };
        self.0.write(|draft, _| control::volume::report(draft, NodeId::MIN, request)).unwrap();
    }

    /// Lets the node report one phase for each operation, and then lets a second pass.
    fn work(&mut self, fails: &impl Fn(&Operation) -> bool) {
        for operation in self.0.state.clone().operations().iter() {
            let is_uncaptured =
                operation.as_snapshot().is_some_and(|work| work.captured_at.is_none());
            let phase = match operation.phase {
                Phase::Stopping | Phase::Done | Phase::Failed => continue,
                _ if fails(operation) => Phase::Failed,
                Phase::Assigned => Phase::Running,
                Phase::Running => Phase::Stopping,
                Phase::Swapping if is_uncaptured => Phase::Swapping,
                Phase::Swapping => Phase::Done,
            };

            let message = if phase == Phase::Failed { "no room" } else { "" }.to_owned();
            let request = pb::ReportOperationRequest {
                id: operation.id.to_string(),
                phase: pb::OperationPhase::from(phase).into(),
                outcome: Some(pb::OperationOutcome { message, ..pb::OperationOutcome::default() }),
            };
            self.0
                .write(|draft, entropy| backup::report(draft, NodeId::MIN, request, entropy))
                .unwrap();

            // Every step must survive a change of the leader.
            self.0.leader = AllStages::new(&self.0.state, self.0.now);
        }
        self.0.run(SECOND).unwrap();
    }

    fn work_until_swapping(&mut self) {
        for _ in 0..60 {
            self.work(&|_| false);
            if self.0.state.operations().iter().any(|operation| operation.phase == Phase::Swapping)
            {
                return;
            }
        }
        panic!("nothing is captured or replaced: {:?}", self.history()[0]);
    }

    fn finish_work(&mut self, fails: impl Fn(&Operation) -> bool) -> pb::Release {
        for _ in 0..30 {
            self.work(&fails);
        }
        self.finish()
    }

    fn upgrade_to(&mut self, specs: &[ServiceSpec]) -> pb::Release {
        self.start(specs);
        self.finish_work(|_| false)
    }

    fn undo_as(&mut self, who: &Principal, number: u64) -> Result<pb::RollbackReleaseResponse> {
        let request = pb::RollbackReleaseRequest {
            stack: "shop".to_owned(),
            number,
            with_data: true,
            accepts_harms: true,
            ..pb::RollbackReleaseRequest::default()
        };
        let caller = Caller { name: "bob".to_owned(), principal: who.clone() };
        self.edit(who, |draft, entropy| roll_back(draft, &request, &caller, entropy))
    }

    fn undo(&mut self, number: u64) -> pb::Release {
        self.undo_as(&ADMIN, number).unwrap();
        let release = self.finish_work(|_| false);
        assert_eq!(release.outcome, "deployed", "{release:?}");
        release
    }

    #[track_caller]
    fn assert_undo_refused(&mut self, number: u64, expected: &str) {
        let error = self.undo_as(&ADMIN, number).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    fn active_images(&self) -> Vec<&str> {
        let tasks = self.0.state.tasks().iter().filter(|task| task.is_active());
        let mut images: Vec<_> = tasks.map(|task| image_of(&task.service_spec)).collect();
        images.sort_unstable();
        images
    }
}

#[test]
fn the_data_is_captured_after_the_old_task_and_before_any_other_change() {
    let mut shop = Shop::with_data(&[db(1), app("app:1")]);
    assert_eq!(volumes_of(&shop.start(&[app("app:2"), db(2)])), ["shop_data+shop_files"]);
    shop.0.run(30 * SECOND).unwrap();
    assert_eq!(shop.active_images(), ["app:1", "db:1"]);

    shop.work_until_swapping();
    assert_eq!(shop.active_images(), ["app:1", "db:2"]);
    let new_task = shop.0.state.tasks().iter().find(|task| image_of(&task.service_spec) == "db:2");
    let new_task = new_task.unwrap().id.to_string();
    assert!(control::volume::generations::awaits_snapshot(&shop.0.state, &new_task));

    shop.work(&|_| false);
    assert!(!control::volume::generations::awaits_snapshot(&shop.0.state, &new_task));
    assert!(shop.finish_work(|_| false).snapshots[0].is_ready);
}

#[test]
fn a_task_that_waits_for_the_capture_has_not_converted_the_data() {
    for (is_captured, restore_point) in [(false, "db:1"), (true, "slow")] {
        let mut shop = Shop::with_data(&[db(1)]);
        shop.0.agents.set_behaviour("slow", Behaviour::Slow);
        shop.start(&[with_volume(spec("db", "slow"), "data")]);
        for _ in 0..3 {
            shop.work(&|_| false);
        }
        shop.report_slow_tasks(TaskState::Starting, "waiting for the snapshot of its volumes");
        shop.work_until_swapping();
        if is_captured {
            // The new image starts only once its snapshot is complete.
            shop.work(&|_| false);
            shop.work(&|_| false);
        }
        assert_eq!(shop.0.state.tasks().count(TaskState::Starting), 1);

        shop.start(&[db(3)]);

        let release = shop.0.state.releases_of("shop").remove(0);
        let before = release.member("shop_db").unwrap().before.as_ref().unwrap();
        assert_eq!(image_of(before), restore_point);
    }
}

#[test]
fn a_migration_runs_after_the_capture_and_not_in_the_undo() {
    let mut shop = Shop::with_data(&[db(1), migration("schema:1"), migrated(app("app:1"))]);
    shop.start(&[migration("schema:2"), migrated(app("app:2"))]);
    shop.work_until_swapping();
    assert_eq!(shop.runs_of("migrate"), 1);

    shop.finish_work(|_| false);
    assert_eq!(shop.undo(0).restored_volumes.len(), 2);
    assert_eq!((shop.runs_of("migrate"), shop.active_images()), (2, vec!["app:1", "db:1"]));
}

#[test]
fn the_image_and_the_key_decide_what_gets_a_snapshot() {
    let mut shop = Shop::with_data(&[db(1), app("app:1")]);
    let built = [shop.push("app:first", 1), shop.push("app:second", 2)];

    for (change, expected) in [
        (db(1), &[][..]),
        (db(2), &["shop_data"]),
        (app(&built[0]), &[]),
        (with_key(app(&built[1]), true), &["shop_data+shop_files"]),
        (with_key(db(3), false), &[]),
        (app("app:2"), &["shop_files"]),
    ] {
        assert_eq!(volumes_of(&shop.upgrade_to(&[change])), expected);
    }
}

#[test]
fn an_undo_stops_the_newer_clients_too_and_names_the_data_that_stays() {
    let mut shop = Shop::with_data(&[db(1), app("app:1"), spec("web", "web:1")]);
    shop.upgrade_to(&[db(2), spec("web", "web:2")]);

    let warnings = shop.undo_as(&ADMIN, 0).unwrap().warnings;
    assert_eq!(warnings, ["these volumes do not return, and keep their current data: shop_files"]);
    shop.work_until_swapping();
    assert_eq!(shop.active_images(), ["app:1"]);
    let rival = shop.send(&ADMIN, &shop.request(&[db(3)])).unwrap_err().to_string();
    assert!(rival.contains("release 3 is restoring"), "{rival}");

    shop.finish_work(|_| false);
    assert_eq!(shop.active_images(), ["app:1", "db:1", "web:1"]);
}

#[test]
fn a_waived_snapshot_delays_no_deploy_and_no_older_one_replaces_it() {
    for phase in [Phase::Assigned, Phase::Running, Phase::Swapping] {
        let mut shop = Shop::with_data(&[db(1)]);
        let failed = shop.upgrade_to(&[with_volume(spec("db", "broken"), "data")]);
        assert_eq!(failed.outcome, "rolled back");
        assert!(failed.snapshots[0].is_ready && failed.restored_volumes.is_empty());
        assert!(failed.notes.concat().contains("--with-data"));

        shop.start(&[db(2)]);
        shop.finish_work(|_| true);
        shop.start(&[db(2)]);
        assert_eq!(shop.finish_work(|operation| operation.phase == phase).outcome, "deployed");
        shop.assert_undo_refused(0, "before release 4 is missing: no room");
    }
}

#[test]
fn a_silent_node_and_an_expired_snapshot_are_named() {
    let mut shop = Shop::with_data(&[db(1)]);
    assert_eq!(shop.deploy(&[db(2)]).outcome, "rolled back");
    assert_eq!(shop.deploy(&[db(2)]).outcome, "deployed");
    shop.assert_undo_refused(0, "did not respond");

    shop.upgrade_to(&[db(3)]);
    assert_eq!(backup::orders(&shop.0.state, NodeId::MIN).kept_snapshots.len(), 1);
    shop.0.run(LIFETIME).unwrap();
    assert!(backup::orders(&shop.0.state, NodeId::MIN).kept_snapshots.is_empty());
    shop.assert_undo_refused(0, "it has expired");
}

#[test]
fn a_copy_that_never_ends_holds_the_deploy_back_for_ten_minutes() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.start(&[db(2)]);
    shop.work(&|_| false);
    shop.0.run(590 * SECOND).unwrap();
    assert_eq!(shop.active_images(), ["db:1"]);

    shop.0.run(60 * SECOND).unwrap();
    let release = shop.finish();
    assert!(release.failure.contains("did not respond"), "{release:?}");
    assert_eq!(shop.image("db"), "db:1");
}

#[test]
fn a_second_undo_does_not_disturb_one_that_is_under_way() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.upgrade_to(&[db(2)]);
    shop.undo_as(&ADMIN, 0).unwrap();
    shop.assert_undo_refused(0, "already active");

    shop.work_until_swapping();
    assert!(shop.undo_as(&ADMIN, 0).is_err());

    let release = shop.finish_work(|_| false);
    assert_eq!((release.number, &*release.outcome), (3, "deployed"));
    assert_eq!(shop.active_images(), ["db:1"]);
}

#[test]
fn each_undo_goes_one_upgrade_back_and_no_snapshot_returns_twice() {
    let mut shop = Shop::with_data(&[db(1), app("app:1")]);
    shop.upgrade_to(&[db(2)]);
    shop.upgrade_to(&[app("app:2")]);
    shop.assert_undo_refused(1, "service shop_app has no snapshot of its data from release 1");

    assert_eq!(shop.undo(0).restored_volumes.len(), 2);
    shop.assert_undo_refused(2, "left to restore");
    assert_eq!(shop.undo(0).restored_volumes.len(), 1);
    assert_eq!(shop.active_images(), ["app:1", "db:1"]);
}

#[test]
fn the_snapshot_of_a_failed_upgrade_does_not_return_with_a_later_release() {
    let mut shop = Shop::with_data(&[db(1), spec("web", "web:1")]);
    shop.upgrade_to(&[with_volume(spec("db", "broken"), "data")]);
    shop.upgrade_to(&[spec("web", "web:2")]);
    shop.assert_undo_refused(0, "left to restore");

    shop.upgrade_to(&[spec("web", "broken")]);
    shop.assert_undo_refused(0, "left to restore");
}

#[test]
fn an_undo_names_a_later_release_only_if_that_began_before_the_capture() {
    for is_captured in [false, true] {
        let mut shop = Shop::with_data(&[db(1), spec("web", "web:1")]);
        shop.start(&[db(2)]);
        shop.work_until_swapping();
        if is_captured {
            shop.work(&|_| false);
        }
        shop.upgrade_to(&[spec("web", "web:2")]);

        let warnings = shop.undo_as(&ADMIN, 1).unwrap().warnings.concat();

        assert_eq!(warnings.contains("after release 3 had begun"), !is_captured, "{warnings}");
    }
}

#[test]
fn a_failed_undo_starts_no_version_on_mixed_data_and_can_be_repeated() {
    let mut shop = Shop::with_data(&[db(1), app("app:1")]);
    shop.upgrade_to(&[db(2), app("app:2")]);

    for (phase, failing, expected) in [
        (Phase::Swapping, "shop_", &["app:2", "db:2"][..]),
        (Phase::Running, "shop_files", &["app:2", "db:2"]),
        (Phase::Swapping, "shop_files", &[]),
        (Phase::Running, "shop_files", &[]),
    ] {
        shop.undo_as(&ADMIN, 0).unwrap();
        let release = shop
            .finish_work(|restore| restore.phase == phase && restore.volume.starts_with(failing));
        assert!(release.failure.ends_with("was not restored: no room"), "{release:?}");
        assert_eq!(shop.active_images(), expected);
        assert!(!release.notes.concat().contains("left as they were"), "{release:?}");
    }

    shop.undo(0);
    assert_eq!(shop.active_images(), ["app:1", "db:1"]);
}

#[test]
fn a_renamed_upgrade_returns_under_its_old_name() {
    let mut shop = Shop::with_data(&[db(1)]);
    let mut request = shop.request(&[with_volume(spec("postgres", "db:2"), "data")]);
    request.remove = vec!["shop_db".to_owned()];
    shop.send(&ADMIN, &request).unwrap();
    shop.finish_work(|_| false);

    shop.undo(0);
    assert_eq!(shop.active_images(), ["db:1"]);
}

#[test]
fn an_undo_is_refused_after_a_move() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.upgrade_to(&[db(2)]);

    let claim = Claim::clone(shop.0.state.claim("shop_data", 1).unwrap());
    shop.0.update(Claim { node: NodeId::MAX, ..claim }).unwrap();
    shop.assert_undo_refused(0, "but its snapshot is on node");
}

#[test]
fn a_database_that_replicates_itself_is_neither_paused_nor_restored() {
    let mut member = db(1);
    member.options.members = Some(types::members::Members::Replicas);
    let mut shop = Shop::with_data(&[member, app("app:1")]);

    assert!(shop.upgrade_to(&[app("app:2")]).snapshots[0].error.contains("replicates"));
    shop.assert_undo_refused(0, "service shop_db replicates its own data");
}

#[test]
fn an_undo_does_not_stop_a_set_whose_data_stays() {
    let queue = |image| {
        let mut spec = spec("queue", image);
        spec.options.members = Some(types::members::Members::Replicas);
        spec
    };
    let mut shop = Shop::with_data(&[db(1), queue("queue:1")]);
    shop.upgrade_to(&[db(2), queue("queue:2")]);

    shop.undo_as(&ADMIN, 0).unwrap();
    shop.work_until_swapping();
    assert_eq!(shop.active_images(), ["queue:2"]);
}

#[test]
fn a_replica_without_the_key_prevents_an_undo_but_a_backup_container_does_not() {
    for (path, is_replica) in [("/data", true), ("/backups", false)] {
        let mut other = with_volume(spec("other", "db:1"), "copy");
        let container = other.task.container_mut().unwrap();
        container.args = vec!["--host=shop_db".to_owned()];
        container.mounts[0].target = path.to_owned();

        let mut shop = Shop::with_data(&[db(1), other]);
        shop.upgrade_to(&[db(2)]);
        assert_eq!(shop.undo_as(&ADMIN, 0).is_err(), is_replica);
    }
}

#[test]
fn the_snapshot_of_a_dependency_does_not_stand_for_data_on_shared_storage() {
    let on_host = |image| {
        let mut spec = app(image);
        let mount = &mut spec.task.container_mut().unwrap().mounts[0];
        mount.kind = MountKind::Bind;
        mount.source = "/mnt/nfs/files".to_owned();
        spec
    };
    let mut shop = Shop::with_data(&[db(1), on_host("app:1")]);
    shop.upgrade_to(&[on_host("app:2")]);
    shop.assert_undo_refused(0, "service shop_app has no snapshot");
}

#[test]
fn the_files_of_a_snapshot_outlive_the_project_until_they_expire() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.upgrade_to(&[db(2)]);

    let id = shop.service("db").unwrap().id.to_string();
    shop.0.write(|draft, _| service::remove(draft, &id)).unwrap();
    shop.0.run(LIFETIME / 2).unwrap();
    assert!(shop.history().is_empty());
    assert_eq!(backup::orders(&shop.0.state, NodeId::MIN).kept_snapshots.len(), 1);

    shop.0.run(LIFETIME).unwrap();
    assert!(shop.0.state.operations().is_empty());
    assert!(shop.deploy(&[db(3)]).snapshots[0].error.contains("no earlier release"));
}

#[test]
fn a_deployer_undoes_an_upgrade_and_owns_the_newer_data() {
    let deployer = Principal::Confined(["shop".to_owned()].into());
    let mut shop = Shop::new();
    shop.add_deployer();
    shop.deploy_as_deployer(&[db(1)]).unwrap();
    shop.support_snapshots();
    shop.send(&deployer, &shop.request(&[db(2)])).unwrap();
    let id = shop.finish_work(|_| false).snapshots.remove(0).id;

    let stranger = Principal::Confined(["blog".to_owned()].into());
    assert!(shop.edit(&stranger, |draft, _| backup::cancel(draft, &id)).is_err());
    assert!(shop.undo_as(&stranger, 0).is_err());

    shop.undo_as(&deployer, 0).unwrap();
    assert_eq!(shop.finish_work(|_| false).outcome, "deployed");
    let owned = &shop.0.state.stack("shop").unwrap().owned.volumes;
    assert!(owned.iter().any(|name| name.starts_with("shop_data.before-")));
}
