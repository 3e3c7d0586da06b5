//! `x-snapshot: required`: no other image starts without a snapshot.

use super::last_writers::command_of;
use super::*;

fn strict(spec: ServiceSpec) -> ServiceSpec {
    let mut spec = with_key(spec, true);
    spec.options.requires_snapshot = true;
    spec
}

fn is_captured(operation: &Operation) -> bool {
    operation.as_snapshot().is_some_and(|work| work.captured_at.is_some())
}

impl Shop {
    /// Returns the error with which a client would end its wait for a service.
    fn failure_of(&self, name: &str) -> String {
        let id = self.service(name).unwrap().id;
        let state = Arc::new(self.0.state.clone());
        service::progress::Progress::new(id).message(&state, 0).failure
    }
}

#[test]
fn a_snapshot_that_fails_before_the_capture_leaves_the_old_task_running() {
    let mut shop = Shop::with_data(&[strict(db(1))]);
    let mut request = shop.request(&[strict(db(2))]);
    request.policy.as_mut().unwrap().rolls_back = false;
    shop.send(&ADMIN, &request).unwrap();

    let release = shop.finish_work(|operation| operation.phase == Phase::Running);

    assert_eq!(release.outcome, "rolled back");
    assert!(release.failure.contains("its required snapshot has failed: no room"), "{release:?}");
    assert_eq!((shop.image("db"), shop.runs_of("db")), ("db:1".to_owned(), 1));
}

#[test]
fn a_capture_that_fails_keeps_the_new_task_waiting_until_the_old_image_returns() {
    let mut shop = Shop::with_data(&[strict(db(1))]);
    shop.0.agents.set_behaviour("slow", Behaviour::Slow);
    shop.start(&[strict(with_volume(spec("db", "slow"), "data"))]);
    for _ in 0..3 {
        shop.work(&|_| false);
    }
    shop.report_slow_tasks(TaskState::Starting, types::message::WAITS_FOR_SNAPSHOT);
    shop.work_until_swapping();
    let new_task = shop.0.state.tasks().iter().find(|task| image_of(&task.service_spec) == "slow");
    let new_task = new_task.unwrap().id.to_string();

    let id = shop.history()[0].snapshots[0].id.clone();
    shop.edit(&ADMIN, |draft, _| backup::cancel(draft, &id)).unwrap();
    assert!(control::volume::generations::awaits_snapshot(&shop.0.state, &new_task));

    assert_eq!(shop.finish().outcome, "rolled back");
    assert_eq!(shop.image("db"), "db:1");
    assert_eq!(shop.writers_of_data(), ["db:1"]);
}

#[test]
fn a_deploy_is_refused_if_its_snapshot_cannot_begin() {
    let mut shop = Shop::with_data(&[strict(spec("web", "web:1"))]);

    let error = shop.send(&ADMIN, &shop.request(&[strict(spec("web", "web:2"))])).unwrap_err();

    assert!(error.to_string().contains("service shop_web requires a snapshot"), "{error}");
}

#[test]
fn neither_a_command_nor_an_update_by_hand_starts_without_it() {
    for is_command in [true, false] {
        let mut shop = Shop::with_data(&[strict(db(1))]);
        if is_command {
            shop.create_by_hand(command_of(db(2)));
        } else {
            shop.update_by_hand("db", strict(db(2)));
        }

        shop.finish_work(|_| true);

        assert_eq!(shop.active_images(), ["db:1"]);
        let mut tasks = shop.0.state.tasks().iter();
        assert!(tasks.any(|task| task.status.err.contains("required snapshot has failed")));
    }
}

#[test]
fn an_update_by_hand_fails_at_once_and_the_next_one_gets_another_snapshot() {
    let mut shop = Shop::with_data(&[strict(db(1))]);
    shop.update_by_hand("db", strict(db(2)));
    shop.finish_work(|_| true);
    assert_eq!(shop.failure_of("db"), "its required snapshot has failed: no room");

    let mut forced = strict(db(2));
    forced.task.force_update = 1;
    shop.update_by_hand("db", forced);
    assert_eq!(shop.failure_of("db"), "");

    assert!(shop.finish_work(|_| false).snapshots[1].is_ready);
    assert_eq!(shop.image("db"), "db:2");
}

#[test]
fn an_update_by_hand_to_the_image_of_a_failed_release_gets_another_snapshot() {
    let mut shop = Shop::with_data(&[strict(db(1))]);
    shop.start(&[strict(db(2))]);
    shop.finish_work(|_| true);

    shop.update_by_hand("db", strict(db(2)));

    assert!(shop.finish_work(|_| false).snapshots[1].is_ready);
    assert_eq!(shop.image("db"), "db:2");
}

#[test]
fn a_command_waits_until_the_capture_has_become_a_complete_snapshot() {
    let mut shop = Shop::with_data(&[strict(db(1))]);
    shop.create_by_hand(command_of(db(2)));

    shop.finish_work(is_captured);

    assert_eq!(shop.active_images(), ["db:1"]);
    assert_eq!(shop.writers_of_data(), ["db:1"]);
}

#[test]
fn a_snapshot_that_fails_after_its_capture_fails_the_release_before_its_migration() {
    let migrate = |image| strict(after(migration(image), "db", DependencyCondition::Healthy));
    let mut shop = Shop::with_data(&[db(1), migrate("schema:1")]);
    shop.start(&[migrate("schema:2")]);

    let release = shop.finish_work(is_captured);

    assert!(release.failure.contains("its required snapshot has failed"), "{release:?}");
    assert_eq!(shop.runs_of("migrate"), 1);
}

#[test]
fn a_job_that_is_updated_by_hand_does_not_run_without_it() {
    let migrate = |image| strict(after(migration(image), "db", DependencyCondition::Healthy));
    let mut shop = Shop::with_data(&[db(1), migrate("schema:1")]);
    shop.update_by_hand("migrate", migrate("schema:2"));

    shop.finish_work(|_| true);

    assert_eq!(shop.failure_of("migrate"), "its required snapshot has failed: no room");
    assert!(!shop.writers_of_data().contains(&"schema:2"));
}

#[test]
fn a_command_without_volumes_waits_for_the_snapshot_of_a_release() {
    let web = |image| strict(after(spec("web", image), "db", DependencyCondition::Healthy));
    let mut shop = Shop::with_data(&[db(1), web("web:1")]);
    shop.start(&[web("web:2")]);
    shop.create_by_hand(command_of(web("web:2")));

    shop.finish_work(|_| true);

    assert_eq!(shop.active_images(), ["db:1", "web:1"]);
}

#[test]
fn a_command_or_an_update_is_refused_if_no_snapshot_can_begin() {
    let mut shop = Shop::with_data(&[strict(db(1)), strict(spec("web", "web:1"))]);
    let now = shop.0.now;
    let refusal_of = |shop: &mut Shop, job: ServiceSpec| {
        let created = shop.0.write(|draft, entropy| service::create(draft, job, now, entropy));
        created.unwrap_err().to_string()
    };

    let refusal = refusal_of(&mut shop, command_of(spec("web", "web:2")));
    assert!(refusal.contains("have a local volume"), "{refusal}");

    shop.remove_by_hand("db");
    shop.remove_by_hand("web");
    for next in [command_of(strict(db(2))), strict(db(2))] {
        let refusal = refusal_of(&mut shop, next);
        assert!(refusal.contains("no project with a release"), "{refusal}");
    }

    // The image that has written the data needs no snapshot.
    assert_eq!(shop.deploy(&[strict(db(1))]).outcome, "deployed");
}

#[test]
fn no_rollback_and_no_return_by_hand_starts_an_earlier_image_without_it() {
    let ways: [fn(&mut Shop); 3] = [
        |shop| drop(shop.roll_back(&ADMIN, 0).unwrap()),
        |shop| {
            let (back, now) = (ServiceUpdate::roll_back(&shop.service("db").unwrap()), shop.0.now);
            shop.0.write(|draft, _| service::update(draft, back, now)).unwrap();
        },
        |shop| {
            shop.update_by_hand("db", strict(db(3)));
            shop.finish_work(|_| false);
            shop.update_by_hand("db", strict(db(2)));
        },
    ];

    for (go_back, running) in ways.into_iter().zip(["db:2", "db:2", "db:3"]) {
        let mut shop = Shop::with_data(&[strict(db(1))]);
        shop.upgrade_to(&[strict(db(2))]);
        go_back(&mut shop);

        shop.finish_work(|operation| operation.phase == Phase::Swapping);

        assert_eq!(shop.active_images(), [running]);
    }
}

#[test]
fn the_last_working_image_returns_without_a_snapshot() {
    let mut shop = Shop::with_data(&[strict(db(1))]);
    shop.0.agents.set_behaviour("slow", Behaviour::Slow);
    shop.start(&[strict(with_volume(spec("db", "slow"), "data"))]);
    for _ in 0..3 {
        shop.work(&|_| false);
    }
    shop.report_slow_tasks(TaskState::Starting, "");
    for _ in 0..5 {
        shop.work(&|_| false);
    }
    assert_eq!(shop.writers_of_data(), ["db:1", "slow"]);

    shop.roll_back(&ADMIN, 1).unwrap();

    assert_eq!(shop.finish_work(|_| true).outcome, "deployed");
    assert_eq!(shop.image("db"), "db:1");
}

#[test]
fn an_undo_needs_no_further_snapshot() {
    let mut shop = Shop::with_data(&[strict(db(1))]);
    shop.upgrade_to(&[strict(db(2))]);

    shop.undo(0);

    assert_eq!(shop.image("db"), "db:1");
}
