//! A volume that changes hands never has two writers.

use std::collections::BTreeSet;

use test_state::mounts::volume;
use types::claim::EXCLUSIVE_LABEL;
use volume_claims::continuity::mounts_of;

use super::*;

fn database(name: &str, image: &str) -> ServiceSpec {
    with_volume(spec(name, image), "data")
}

/// Returns a cluster on which tasks take long to stop.
fn slow_shop() -> Shop {
    let mut shop = Shop::new();
    shop.0.agents.timing.stop = 8 * SECOND;
    shop
}

fn writers(state: &State, volume: &str) -> BTreeSet<String> {
    state
        .tasks()
        .iter()
        .filter(|task| task.status.state == TaskState::Running)
        .filter(|task| task.spec().container().unwrap().mounts.iter().any(|m| m.source == volume))
        .map(|task| task.service_annotations().name.clone())
        .collect()
}

impl Shop {
    pub(super) fn start_and_remove(&mut self, specs: &[ServiceSpec], removed: &str) {
        let mut request = self.request(specs);
        request.remove.push(format!("shop_{removed}"));
        self.send(&ADMIN, &request).unwrap();
    }

    /// Like `finish`, but checks the writers after every round.
    fn finish_with_one_writer(&mut self) -> pb::Release {
        let is_over = |state: &State| {
            for volume in ["shop_data", "shop_other"] {
                let writers = writers(state, volume);
                assert!(writers.len() <= 1, "{writers:?} write to {volume}");
            }
            active(state, "shop").is_none()
        };
        self.0.run_until(is_over).unwrap();
        self.history().remove(0)
    }

    fn writer(&self) -> String {
        writers(&self.0.state, "shop_data").into_iter().collect()
    }
}

#[test]
fn a_renamed_database_stops_before_its_successor_starts_and_so_in_a_manual_rollback() {
    let mut shop = slow_shop();
    shop.deploy(&[database("db", "db:1")]);

    shop.start_and_remove(&[database("postgres", "db:1")], "db");
    assert_eq!(shop.finish_with_one_writer().outcome, "deployed");
    assert_eq!(shop.writer(), "shop_postgres");

    shop.roll_back(&ADMIN, 0).unwrap();
    assert_eq!(shop.finish_with_one_writer().outcome, "deployed");
    assert_eq!(shop.writer(), "shop_db");
}

#[test]
fn a_failed_rename_is_undone_under_any_change_of_leader() {
    for seconds in (0..40).step_by(3) {
        let mut shop = slow_shop();
        let web = |image, db| after(spec("web", image), db, DependencyCondition::Healthy);
        shop.deploy(&[database("db", "db:1"), web("app:1", "db")]);

        shop.start_and_remove(&[database("postgres", "db:1"), web("broken", "postgres")], "db");
        shop.0.run(seconds * SECOND).unwrap();
        shop.0.leader = AllStages::new(&shop.0.state, shop.0.now);

        assert_eq!(shop.finish_with_one_writer().outcome, "rolled back");
        assert_eq!([shop.writer(), shop.image("web")], ["shop_db", "app:1"]);
    }
}

#[test]
fn the_rename_of_a_superseded_release_is_undone_too() {
    for seconds in [1, 11] {
        let mut shop = slow_shop();
        shop.deploy(&[database("db", "db:1"), spec("web", "app:1")]);
        shop.start_and_remove(&[database("postgres", "db:1"), spec("web", "app:2")], "db");
        shop.0.run(seconds * SECOND).unwrap();

        shop.start(&[database("postgres", "db:1"), spec("web", "broken")]);
        assert_eq!(shop.finish_with_one_writer().outcome, "rolled back");
        assert_eq!(shop.writer(), "shop_db");
    }
}

#[test]
fn a_database_that_was_renamed_and_upgraded_stays_alone_and_the_release_says_so() {
    let mut shop = slow_shop();
    shop.deploy(&[database("db", "db:1"), spec("web", "app:1")]);
    let web = after(spec("web", "broken"), "postgres", DependencyCondition::Healthy);
    shop.start_and_remove(&[database("postgres", "db:2"), web], "db");

    let release = shop.finish_with_one_writer();
    assert_eq!([release.outcome, shop.writer()], ["failed", "shop_postgres"]);
    assert!(release.failure.contains("shop_postgres writes to shop_data"), "{}", release.failure);
}

#[test]
fn two_services_swap_their_volumes_and_get_them_back() {
    for (image, outcome, writer) in
        [("app:2", "deployed", "shop_b"), ("broken", "rolled back", "shop_a")]
    {
        let mut shop = slow_shop();
        let other = |name| with_volume(spec(name, "db:1"), "other");
        let web = |image| after(spec("web", image), "a", DependencyCondition::Healthy);
        shop.deploy(&[database("a", "db:1"), other("b"), web("app:1")]);

        shop.start(&[other("a"), database("b", "db:1"), web(image)]);
        assert_eq!(shop.finish_with_one_writer().outcome, outcome);
        assert_eq!(shop.writer(), writer);
    }
}

#[test]
fn a_writer_that_never_stops_ends_the_release_without_a_second_one() {
    let mut shop = Shop::new();
    shop.deploy(&[database("db", "db:1"), spec("web", "app:1")]);
    shop.0.agents.timing.stop = 100_000 * SECOND;
    shop.start_and_remove(&[database("postgres", "db:1")], "db");

    let release = shop.finish_with_one_writer();
    assert!(release.failure.contains("may still be writing"), "{}", release.failure);
    assert_eq!((shop.service("postgres"), shop.service("db")), (None, None));
}

#[test]
fn a_backup_container_joins_a_running_database_and_goes_with_its_release() {
    let mut shop = Shop::new();
    shop.deploy(&[database("db", "db:1"), spec("web", "app:1")]);

    let release = shop.deploy(&[database("backup", "tools"), spec("web", "broken")]);
    assert_eq!((&*release.outcome, shop.service("backup")), ("rolled back", None));

    assert_eq!(shop.deploy(&[database("backup", "tools")]).outcome, "deployed");
    assert_eq!(shop.runs_of("db"), 1);
}

#[test]
fn a_manual_rollback_is_refused_if_a_service_of_no_release_has_the_volume() {
    let mut shop = Shop::new();
    shop.deploy(&[database("db", "db:1"), spec("web", "app:1")]);
    shop.start_and_remove(&[], "db");
    shop.finish();
    let now = shop.0.now;
    let by_hand = database("postgres", "db:1");
    shop.0.write(|draft, entropy| service::create(draft, by_hand, now, entropy)).unwrap();

    let refused = shop.roll_back(&ADMIN, 1).unwrap_err().to_string();
    assert!(refused.contains("service shop_postgres writes to shop_data"), "{refused}");
}

/// Returns a cluster on which `db` was stopped by hand, and `postgres` has taken its volume.
fn shop_with_stopped_predecessor() -> Shop {
    let mut shop = slow_shop();
    let mut stopped = database("db", "db:1");
    stopped.options.stopped = Some(types::options::Stopped::default());
    shop.deploy(&[stopped]);
    assert_eq!(shop.deploy(&[database("postgres", "db:1")]).outcome, "deployed");
    shop
}

#[test]
fn a_stopped_predecessor_that_was_removed_returns_stopped() {
    let mut shop = shop_with_stopped_predecessor();
    shop.start_and_remove(&[], "db");
    shop.finish();

    shop.roll_back(&ADMIN, 2).unwrap();
    assert_eq!(shop.finish_with_one_writer().outcome, "deployed");
    assert_eq!(shop.writer(), "shop_postgres");
}

#[test]
fn a_stopped_predecessor_starts_again_only_after_its_successor_has_stopped() {
    let mut shop = shop_with_stopped_predecessor();
    shop.start_and_remove(&[database("db", "db:1")], "postgres");
    assert_eq!(shop.finish_with_one_writer().outcome, "deployed");
    assert_eq!(shop.writer(), "shop_db");
}

#[test]
fn a_failed_rename_keeps_the_protection_that_it_has_added() {
    let mut shop = slow_shop();
    shop.deploy(&[database("db", "db:1"), spec("web", "app:1")]);
    let mut postgres = spec("postgres", "db:1");
    postgres.task.container_mut().unwrap().mounts =
        vec![volume("shop_data", &[(EXCLUSIVE_LABEL, "true")])];
    let web = after(spec("web", "broken"), "postgres", DependencyCondition::Healthy);

    shop.start_and_remove(&[postgres, web], "db");
    assert_eq!(shop.finish_with_one_writer().outcome, "rolled back");
    assert!(volume_claims::is_exclusive(&mounts_of(&shop.service("db").unwrap().spec)[0]));
}

#[test]
fn a_service_that_became_a_reader_gets_its_volume_back() {
    for image in ["app:2", "broken"] {
        let mut shop = slow_shop();
        let web = |image| after(spec("web", image), "b", DependencyCondition::Healthy);
        shop.deploy(&[database("a", "db:1"), spec("b", "db:1"), web("app:1")]);
        let mut reader = database("a", "db:1");
        reader.task.container_mut().unwrap().mounts[0].readonly = true;

        shop.deploy(&[reader, database("b", "db:1"), web(image)]);
        shop.roll_back(&ADMIN, 0).unwrap();

        assert_ne!(shop.finish().outcome, "failed", "{image}");
        assert_eq!(shop.writer(), "shop_a", "{image}");
    }
}

#[test]
fn a_rename_is_not_repeated_beside_the_service_that_its_rollback_has_restored() {
    let mut shop = Shop::new();
    shop.deploy(&[database("db", "db:1"), spec("web", "app:1")]);
    shop.start_and_remove(&[database("postgres", "db:1"), spec("web", "broken")], "db");
    shop.finish();

    let corrected = [database("postgres", "db:1"), spec("web", "app:2")];
    let refused = shop.send(&ADMIN, &shop.request(&corrected)).unwrap_err().to_string();
    assert!(refused.contains("a rollback has restored service shop_db"), "{refused}");

    shop.start_and_remove(&corrected, "db");
    assert_eq!(shop.finish_with_one_writer().outcome, "deployed");
}

#[test]
fn a_volume_that_returns_to_another_service_stays_exclusive() {
    for (image, had_importer) in
        [("app:2", false), ("app:2", true), ("broken", false), ("broken", true)]
    {
        let mut shop = slow_shop();
        let mut importer = spec("importer", "tools");
        let mut first = vec![database("db", "db:1"), spec("web", "app:1")];
        first.extend(had_importer.then(|| importer.clone()));
        shop.deploy(&first);

        importer.task.container_mut().unwrap().mounts =
            vec![volume("shop_data", &[(EXCLUSIVE_LABEL, "true")])];
        let web = after(spec("web", image), "importer", DependencyCondition::Healthy);
        shop.deploy(&[with_volume(spec("db", "db:1"), "other"), importer, web]);
        shop.roll_back(&ADMIN, 0).unwrap();
        shop.finish_with_one_writer();

        assert_eq!(shop.writer(), "shop_db");
        let db = shop.service("db").unwrap();
        assert!(volume_claims::is_exclusive(&mounts_of(&db.spec)[0]), "{image}, {had_importer}");
    }
}

#[test]
fn a_deploy_may_prune_a_service_that_a_rollback_has_just_removed() {
    let shop = Shop::new();
    let mut checker = service::check::Checker::new(&shop.0.state, shop.0.now);
    let removal = pb::proposed_change::Change::RemoveServiceId(types::ServiceId::MAX.to_string());

    checker.check(pb::ProposedChange { change: Some(removal) }).unwrap();
    assert_eq!(checker.finish().refusals.concat(), "");
}

#[test]
fn an_undone_rename_leaves_no_data_behind() {
    let mut shop = slow_shop();
    shop.deploy(&[database("db", "db:1"), spec("web", "app:1")]);
    let web = after(spec("web", "broken"), "postgres", DependencyCondition::Healthy);
    shop.start_and_remove(&[database("postgres", "db:1"), web], "db");

    let notes = shop.finish().notes.concat();
    assert!(!notes.contains("stays behind"), "{notes}");
}

#[test]
fn a_rename_without_a_release_waits_for_the_removed_service() {
    let mut shop = slow_shop();
    shop.deploy(&[database("db", "db:1")]);
    let id = shop.service("db").unwrap().id.to_string();
    let now = shop.0.now;

    shop.0.write(|draft, _| service::remove(draft, &id)).unwrap();
    let renamed = database("postgres", "db:1");
    shop.0.write(|draft, entropy| service::create(draft, renamed, now, entropy)).unwrap();

    shop.0.run_until(|state| writers(state, "shop_data").contains("shop_postgres")).unwrap();
    assert_eq!(shop.writer(), "shop_postgres");
}

fn with_replicas(spec: ServiceSpec, replicas: u64) -> ServiceSpec {
    ServiceSpec { mode: ServiceMode::Replicated { replicas }, ..spec }
}

impl Shop {
    fn try_update(&mut self, name: &str, spec: ServiceSpec) -> std::result::Result<(), String> {
        let update = service::ServiceUpdate::to(&self.service(name).unwrap(), spec);
        let now = self.0.now;
        let updated = self.0.write(|draft, _| service::update(draft, update, now));
        updated.map(drop).map_err(|error| error.to_string())
    }
}

#[test]
fn no_command_adds_a_server_to_the_directory_of_a_database() {
    let mut shop = Shop::new();
    let db = database("db", "postgres:16");
    shop.deploy(std::slice::from_ref(&db));

    let mut autoscaled = db.clone();
    autoscaled.options.autoscale = Some("max=2,cpu=1".parse().unwrap());
    for spec in [with_replicas(db, 2), autoscaled] {
        let refused = shop.try_update("db", spec).unwrap_err();
        assert!(refused.contains("2 replicas can share one directory in shop_data"), "{refused}");
    }

    let renamed = [database("postgres", "postgres:17")];
    let refused = shop.send(&ADMIN, &shop.request(&renamed)).unwrap_err().to_string();
    assert!(refused.contains("service shop_db runs a database in shop_data too"), "{refused}");

    shop.start_and_remove(&renamed, "db");
    assert_eq!(shop.finish_with_one_writer().outcome, "deployed");
}

#[test]
fn a_stored_second_server_is_reported_and_can_be_removed_but_not_restored() {
    let mut shop = Shop::new();
    let db = |replicas| with_replicas(database("db", "postgres:16"), replicas);
    shop.deploy(&[db(1)]);
    let stored = Service { spec: db(3).into(), ..Service::clone(&shop.service("db").unwrap()) };
    let store = Action::Update(stored.into());
    shop.0.write(|draft, _| control_base::crud::run(draft, store)).unwrap();
    let reported = |shop: &Shop| control::volume::databases::second_servers(&shop.0.state).len();
    assert_eq!(reported(&shop), 1);

    assert!(shop.try_update("db", db(4)).is_err());
    for replicas in [3, 2, 1] {
        shop.try_update("db", db(replicas)).unwrap();
    }
    assert_eq!(reported(&shop), 0);

    let rollback = service::ServiceUpdate::roll_back(&shop.service("db").unwrap());
    let now = shop.0.now;
    assert!(shop.0.write(|draft, _| service::update(draft, rollback, now)).is_err());
}

#[test]
fn a_deploy_may_pass_a_database_to_a_service_that_comes_first_in_its_file() {
    let mut shop = Shop::new();
    shop.deploy(&[database("old", "postgres:16")]);

    for (replicas, refusals) in [(0, 0), (1, 1)] {
        let mut checker = service::check::Checker::new(&shop.0.state, shop.0.now);
        let old = with_replicas(database("old", "postgres:16"), replicas);
        for spec in [database("new", "postgres:16"), old] {
            let change = Some(pb::proposed_change::Change::Service((&spec).into()));
            checker.check(pb::ProposedChange { change }).unwrap();
        }
        assert_eq!(checker.finish().refusals.len(), refusals);
    }
}

#[test]
fn one_replica_stops_first_whatever_its_order_and_its_canary() {
    let mut shop = slow_shop();
    let db = |image, canary| {
        let mut db = database("db", image);
        let order = types::service::UpdateOrder::StartFirst;
        db.update = Some(types::service::UpdateConfig { order, ..Default::default() });
        db.options.canary = canary;
        db
    };
    shop.deploy(&[db("db:1", 0)]);

    for (image, canary) in [("db:2", 0), ("db:3", 1)] {
        shop.try_update("db", db(image, canary)).unwrap();
        let is_updated = |state: &State| {
            let tasks = state.tasks().iter().filter(|task| task.status.state == TaskState::Running);
            let images: Vec<_> =
                tasks.map(|task| task.spec().container().unwrap().image.as_str()).collect();
            assert!(images.len() <= 1, "{images:?} run at the same time");
            images == [image]
        };
        shop.0.run_until(is_updated).unwrap();
    }
}
